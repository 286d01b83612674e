//! What the example and the backend that `docs/chat-backend.md` prints must both do.

use std::fs;

use ciqadamq_tests::{SmallDisk, WAIT, eventually, eventually_within, request, unix_millis};
use serde_json::{Value, json};

use super::{item, lock_database, operator_with_example, push_event};
use crate::deploying::init::Operator;
use crate::deploying::init::chat::trial::Trial;

/// The directory of the database.
const DATABASE: &str = "database";
const FAILED: &str = "/api/v1/groups/http%2Bbackend%2Fchatsync%2F%2B/failed";
/// The push service of the tests waits for this many calls.
const PUSHES: usize = 20;
/// Gives the guide's backend the push service of `chat_gunicorn.py`.
const GUIDE_PUSH_SERVICE: &str = r#"
import threading

together = threading.Barrier(20)
printed_push = push


def push(event):
    if event["userid"].startswith("together"):
        together.wait(timeout=5)
    printed_push(event)
"#;

#[derive(Clone, Copy)]
enum Backend {
    Example,
    Guide,
}

#[test]
fn a_full_disk_is_an_outage_of_the_example() {
    texts_wait_for_free_space(Backend::Example);
}

#[test]
fn a_full_disk_is_an_outage_of_the_guides_backend() {
    texts_wait_for_free_space(Backend::Guide);
}

#[test]
fn the_example_pushes_a_whole_list_at_once() {
    pushes_run_together(Backend::Example);
}

#[test]
fn the_guides_backend_pushes_a_whole_list_at_once() {
    pushes_run_together(Backend::Guide);
}

#[test]
fn the_example_splits_a_large_room() {
    large_room_gets_each_text_once(Backend::Example, 1001, "short");
}

#[test]
fn the_guides_backend_splits_a_large_room() {
    large_room_gets_each_text_once(Backend::Guide, 1001, "short");
}

/// Each of the eight lists has the payload of 700 kB, and one call of the API may have 4 MiB.
#[test]
#[ignore = "causes 14,000 push events"]
fn the_example_splits_a_room_that_exceeds_one_call() {
    large_room_gets_each_text_once(Backend::Example, 7001, &"\u{1f600}".repeat(50_000));
}

fn texts_wait_for_free_space(backend: Backend) {
    let operator = operator_with_example();
    let disk = SmallDisk::mount_at(operator.path(DATABASE), "size=16m");
    let trial = backend.start(&operator, &json!({}));
    let mut sender = trial.device("u1");
    let mut recipient = trial.device("u2");
    sender.send(&text("lobby", "before", "short"));
    recipient.expect(backend.level(), "before");

    // Each queue begins with a probe, which must not write while the free space is measured.
    let mut lock = lock_database(&operator.path(DATABASE).join("chat.db"));
    // The remaining space is enough for a write of one page, but not for these texts.
    disk.fill_but(24 << 10);
    assert!(lock.wait().unwrap().success());
    let ids = ["first", "second"];
    for id in ids {
        sender.send(&text("lobby", id, &"\u{e9}".repeat(10_000)));
    }
    let problem = eventually("status names the outage", || {
        let problem = trial.broker.rest.wait_for_problem("bridge", "HTTP group backend");
        problem["cause"].as_str()?.contains("the backend responded with 503").then_some(problem)
    });
    assert_eq!(problem["severity"], "critical", "{problem}");
    assert_eq!(trial.post(&json!({"type": "batch", "items": []})).status, 503);
    for state in ["failing", "parked"] {
        let failed = trial.broker.rest.get(&format!("{FAILED}?state={state}")).json();
        assert_eq!(failed["total"], 0, "{failed}");
    }

    disk.empty();
    for id in ids {
        recipient.expect(backend.level(), id);
    }
}

/// The push service responds to no call before it has all of them.
fn pushes_run_together(backend: Backend) {
    let operator = operator_with_example();
    let trial = backend.start(&operator, &json!({}));
    let userids: Vec<_> = (0..PUSHES).map(|number| format!("together{number}")).collect();
    let event_for = |userid: &String| {
        let mut item = push_event(userid, unix_millis());
        item["event"]["topic"] = format!("chat/{userid}/{}", backend.level()).into();
        item
    };
    let events: Vec<_> = userids.iter().map(event_for).collect();
    assert_eq!(trial.post_list(&events), json!(userids));
    assert_eq!(trial.printed("push to together").len(), PUSHES);
}

fn large_room_gets_each_text_once(backend: Backend, size: usize, content: &str) {
    let operator = operator_with_example();
    // The room's order differs from that of the database, from which a retry takes the members.
    let userids: Vec<_> = (0..size).rev().map(|number| format!("m{number:04}")).collect();
    let trial = backend.start(&operator, &json!({"hall": userids}));
    let ends = [&userids[0], &userids[size - 1]];
    let mut devices = ends.map(|userid| trial.device(userid));

    let first = text("hall", "first", content);
    devices[0].send(&first);
    for device in &mut devices {
        device.expect(backend.level(), "first");
    }
    assert_eq!(trial.post_list(&[item(ends[0], &first)]), json!(["first"]));
    devices[0].send(&text("hall", "second", "short"));
    for device in &mut devices {
        device.expect(backend.level(), "second");
    }
}

impl Backend {
    fn start<'a>(self, operator: &'a Operator, rooms: &Value) -> Trial<'a> {
        let mut trial = Trial::start(operator, "--preset chat");
        match self {
            Self::Example => {
                let variables = operator.read("site/backend.env");
                operator.write("site/backend.env", &format!("{variables}CHAT_DATABASE={DATABASE}/chat.db\n"));
                fs::create_dir_all(operator.path(DATABASE)).unwrap();
                trial.start_gunicorn(rooms);
            }
            Self::Guide => trial.start_guide(DATABASE, &format!("ROOMS.update({rooms})\n{GUIDE_PUSH_SERVICE}")),
        }
        // gunicorn listens long before its workers have loaded the code.
        eventually_within(4 * WAIT, "a worker responds", || request(trial.backend_addr, "GET", "/", &[], None).ok());
        trial
    }

    /// The last level of the topic on which a room's text arrives.
    fn level(self) -> &'static str {
        match self {
            Self::Example => "room",
            Self::Guide => "text",
        }
    }
}

/// Only the guide's backend reads `kind`.
fn text(room: &str, id: &str, content: &str) -> Value {
    json!({"kind": "text", "room": room, "id": id, "text": content})
}
