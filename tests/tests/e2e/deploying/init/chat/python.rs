//! The behaviour of `examples/chat-http`. A test posts a list itself if it must choose the list's items.

mod both_backends;
mod reloads;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::programs::chat_python;
use ciqadamq_tests::{Account, eventually, unix_millis};
use serde_json::{Value, json};

use super::trial::Trial;
use super::{Operator, link_example, link_python};

const PAGE_TEXTS: usize = 50;
const HOUR_MS: u64 = 3_600_000;
/// Holds the database's write lock until its input ends. It first empties SQLite's log, whose space later writes would reuse.
const LOCK: &str = "import sqlite3, sys; db = sqlite3.connect(sys.argv[1], timeout=60); \
    db.execute('PRAGMA wal_checkpoint(TRUNCATE)').fetchall(); db.execute('BEGIN IMMEDIATE'); \
    print(flush=True); sys.stdin.read()";

#[test]
fn the_released_examples_work_unchanged_without_batches() {
    for release in Release::V2_7.and_later() {
        chat_without_batches(&operator_with_released_example(release), "");
    }
}

#[test]
fn the_released_examples_work_unchanged_with_the_preset() {
    for release in Release::V2_8.and_later() {
        let operator = operator_with_released_example(release);
        let mut trial = Trial::start(&operator, "--preset chat");
        trial.start_app("");
        chat(&trial);
    }
}

#[test]
fn the_example_works_without_batches() {
    chat_without_batches(&operator_with_example(), "--demo");
}

#[test]
fn the_demonstrations_passwords_are_random_and_outlast_a_restart() {
    let operator = operator_with_example();
    let mut trial = Trial::start(&operator, "--preset chat");
    let mut login_after_a_start = || {
        trial.start_app("--demo");
        let card = trial.get("/devices", None).json()["devices"][0].take();
        let [username, userid, password] =
            ["username", "userid", "password"].map(|key| card[key].as_str().unwrap().into());
        let account = Account { username, userid, password };
        trial.disconnect(trial.device_of(&account));
        account
    };
    let first = login_after_a_start();
    assert_eq!(login_after_a_start(), first);
    operator.write("site/backend.env", &format!("{}CHAT_DATABASE=other.db\n", operator.read("site/backend.env")));
    assert_ne!(login_after_a_start().password, first.password);
}

#[test]
fn the_history_has_only_the_texts_of_the_login_and_outlasts_a_restart() {
    let operator = operator_with_example();
    let mut trial = start(&operator, &json!({"others": ["u1", "u3"]}));
    let mut sender = trial.device("u1");
    let ids: Vec<_> = (0..=PAGE_TEXTS).map(|number| format!("m{number}")).collect();
    let items: Vec<_> = ids.iter().map(|id| item("u1", &to_room("lobby", id))).collect();
    assert_eq!(trial.post_list(&items), json!(ids));
    trial.wait_for_line(&format!("published {} messages", ids.len()));
    for id in &ids {
        sender.expect("room", id);
    }
    sender.send(&to_room("others", "hidden"));
    sender.send(&to_person("u2", "private"));
    sender.expect("room", "hidden");
    let mut private = sender.expect("sent", "private");
    trial.start_gunicorn(&json!({}));

    let password = trial.password_of("u2-phone");
    let login = format!("u2-phone:{password}");
    let first = trial.get("/history?userid=u1", Some(&login)).json();
    let second = trial.get(&format!("/history?before={}", first["next"]), Some(&login)).json();
    let expected: Vec<_> = ids.iter().map(String::as_str).chain(["private"]).rev().collect();
    assert_eq!(ids_in(&first), expected[..PAGE_TEXTS]);
    assert_eq!(ids_in(&second), expected[PAGE_TEXTS..]);
    assert_eq!(second["next"], Value::Null);
    private["position"] = first["texts"][0]["position"].clone();
    assert_eq!(first["texts"][0], private);
    let of_sender = trial.get("/history", Some(&format!("u1-laptop:{}", trial.password_of("u1-laptop")))).json();
    assert_eq!(ids_in(&of_sender)[..2], ["private", "hidden"]);

    for wrong in [None, Some("u1-phone:"), Some("u1-phone:é"), Some(format!("u1-phone:{password}").as_str())] {
        assert_eq!(trial.get("/history", wrong).status, 401, "{wrong:?}");
    }
    for before in ["", "x", "-1", "99999999999999999999"] {
        assert_eq!(trial.get(&format!("/history?before={before}"), Some(&login)).status, 400, "{before}");
    }
    assert_eq!(trial.get("/devices", None).status, 404, "a proxy could reach the page's passwords");
}

#[test]
fn only_the_sender_learns_of_a_refused_text() {
    let operator = operator_with_example();
    let trial = start(&operator, &json!({"others": ["u2", "u3"]}));
    let mut sender = trial.device("u1");
    let mut recipient = trial.device("u2");
    let refused = [
        (to_person("u3", "stranger"), "no contact"),
        (to_room("others", "outsider"), "no member"),
        (json!({"id": "long", "to": "u2", "text": "x".repeat(50_001)}), "at most 50000 characters"),
        (json!({"id": "nobody", "text": ""}), "no recipient"),
    ];
    for (body, reason) in refused {
        sender.send(&body);
        let notice = sender.expect("refused", body["id"].as_str().unwrap());
        assert!(notice["reason"].as_str().unwrap().contains(reason), "{notice}");
    }
    sender.send(&json!(["no id"]));
    sender.send(&to_person("u2", "valid"));
    sender.expect("sent", "valid");
    recipient.expect("inbox", "valid");
    let history = trial.get("/history", Some(&format!("u1-phone:{}", trial.password_of("u1-phone")))).json();
    assert_eq!(ids_in(&history), ["valid"]);
}

#[test]
fn a_retry_goes_to_the_stored_recipients() {
    let operator = operator_with_example();
    let mut trial = start(&operator, &json!({"team": ["u1", "u2"]}));
    let mut member = trial.device("u2");
    let mut newcomer = trial.device("u3");
    let first = item("u1", &to_room("team", "first"));
    assert_eq!(trial.post_list(std::slice::from_ref(&first)), json!(["first"]));
    member.expect("room", "first");

    trial.start_gunicorn(&json!({"team": ["u1", "u2", "u3"]}));
    assert_eq!(trial.post_list(&[first, item("u2", &to_room("team", "second"))]), json!(["first", "second"]));
    member.expect("room", "second");
    newcomer.expect("room", "second");
}

#[test]
fn a_bad_item_fails_alone() {
    let operator = operator_with_example();
    let trial = start(&operator, &json!({"broken": ["u1", "not a userid"]}));
    let mut member = trial.device("u3");
    let refused_by_api = item("u1", &to_room("broken", "refused"));
    let raising = json!({"type": "delivered", "id": "raising", "event": {}});
    let items =
        [item("u2", &to_room("lobby", "before")), refused_by_api, raising, item("u3", &to_room("lobby", "after"))];
    assert_eq!(trial.post_list(&items), json!(["before", "after"]));
    member.expect("room", "before");
    member.expect("room", "after");
    assert_eq!(items.map(|alone| trial.post(&alone).status), [200, 500, 500, 200]);
}

#[test]
fn the_senders_own_text_and_an_old_event_cause_no_push() {
    let operator = operator_with_example();
    let trial = start(&operator, &json!({}));
    // The push event has only the start of this payload.
    let long = json!({"id": "long", "room": "lobby", "text": "x".repeat(10_000)});
    assert_eq!(trial.post_list(&[item("u1", &long), item("u2", &to_person("u1", "reply"))]), json!(["long", "reply"]));
    trial.wait_for_line("push to u2 (no_session): u1 wrote a long text");
    // One user's push events are in order.
    let reply = trial.wait_for_line("push to u1 (no_session): u2 wrote \"reply\"");
    assert_eq!(trial.printed("push to u1"), [reply]);

    let events = [push_event("old", unix_millis() - HOUR_MS), push_event("new", unix_millis())];
    assert_eq!(trial.post_list(&events), json!(["old", "new"]));
    assert_eq!(trial.printed("push to new").len(), 1);
    assert_eq!(trial.printed("push to old").len(), 0);
}

#[test]
fn the_backend_gets_no_event_that_it_ignores_apart_from_a_rooms_sender() {
    let operator = operator_with_example();
    let trial = start(&operator, &json!({}));
    let mut sender = trial.device("u1");
    let account = trial.broker.user("u2");
    let mut recipient = trial.device_of(&account);
    sender.send(&to_person("u3", "stranger"));
    sender.expect("refused", "stranger");
    sender.send(&to_room("lobby", "public"));
    sender.expect("room", "public");
    recipient.expect("room", "public");
    sender.send(&to_person("u2", "private"));
    sender.expect("sent", "private");
    recipient.expect("inbox", "private");
    sender.expect("delivered", "private");
    trial.disconnect(sender);
    trial.disconnect(recipient);

    let missed = [to_person("u3", "refused"), to_room("lobby", "room"), to_person("u2", "inbox")];
    assert_eq!(trial.post_list(&missed.map(|body| item("u1", &body))), json!(["refused", "room", "inbox"]));
    let mut recipient = trial.device_of(&account);
    recipient.expect("room", "room");
    recipient.expect("inbox", "inbox");
    trial.disconnect(recipient);

    eventually("the backend has handled all events", || {
        let groups = trial.broker.rest.get("/api/v1/groups").json()["groups"].take();
        groups.as_array()?.iter().all(|group| group["backlog"] == 0).then_some(())
    });
    let mut events = trial.printed("event ");
    events.sort();
    let expected = [
        "event delivered chat/u2/inbox",
        "event delivered chat/u2/inbox",
        "event offline chat/u1/room",
        "event offline chat/u2/inbox",
        "event offline chat/u2/room",
        "event offline chat/u3/room",
        "event offline chat/u3/room",
    ];
    assert_eq!(events, expected);
}

#[test]
fn a_push_service_that_hangs_holds_no_text_and_no_other_push() {
    let operator = operator_with_example();
    let trial = start(&operator, &json!({}));
    let mut sender = trial.device("u1");
    operator.write("hang-u2", "");
    sender.send(&to_person("u2", "first"));
    trial.wait_for_line("the push service hangs for u2");
    sender.send(&to_person("u2", "second"));
    sender.expect("sent", "first");
    sender.expect("sent", "second");
    assert_eq!(trial.post_list(&[push_event("u2", unix_millis()), push_event("u3", unix_millis())]), json!(["u3"]));

    fs::remove_file(operator.path("hang-u2")).unwrap();
    trial.wait_for_line("push to u2 (no_session): u1 wrote \"second\"");
    assert_eq!(trial.printed("push to u2")[0], "push to u2 (no_session): u1 wrote \"first\"");
}

#[test]
fn texts_wait_while_the_database_is_down() {
    let operator = operator_with_example();
    let trial = start(&operator, &json!({}));
    let mut sender = trial.device("u1");
    let mut recipient = trial.device("u2");
    sender.send(&to_person("u2", "before"));
    recipient.expect("inbox", "before");
    let probe = json!({"type": "batch", "items": []});

    let mut lock = lock_database(&operator.path("site/chat.db"));
    sender.send(&to_person("u2", "first"));
    sender.send(&to_person("u2", "second"));
    assert_eq!(trial.post(&probe).status, 503);
    eventually("status names the outage", || {
        let problem = trial.broker.rest.wait_for_problem("bridge", "HTTP group backend");
        problem["cause"].as_str()?.contains("the backend responded with 503").then_some(())
    });
    let failing = trial.broker.rest.get("/api/v1/groups/http%2Bbackend%2Fchatsync%2F%2B/failed?state=failing").json();
    assert_eq!(failing["total"], 0, "{failing}");

    assert!(lock.wait().unwrap().success());
    recipient.expect("inbox", "first");
    recipient.expect("inbox", "second");
    assert_eq!(trial.post(&probe).json(), json!({"done": []}));
}

#[test]
fn a_probe_fails_while_the_api_refuses_the_token() {
    let operator = operator_with_example();
    let mut trial = Trial::start(&operator, "--preset chat");
    let outdated = operator.read("site/backend.env").replace(&operator.variable("API_TOKEN"), &"0".repeat(64));
    operator.write("site/backend.env", &outdated);
    trial.start_gunicorn(&json!({}));
    assert_eq!(trial.post(&json!({"type": "batch", "items": []})).status, 503);
}

fn chat_without_batches(operator: &Operator, flags: &str) {
    let mut trial = Trial::start_edited(operator, "", |file| file.replace("batches = true", "batches = false"));
    trial.start_app(flags);
    chat(&trial);
}

/// A presence event, a text, its tick, a room's text and a push event each make their way through the backend.
fn chat(trial: &Trial<'_>) {
    let mut recipient = trial.device("u2");
    recipient.client.subscribe(&["presence/u2/#"]);
    let mut sender = trial.device("u1");
    assert_eq!(recipient.client.message().topic, "presence/u2/u1");

    sender.send(&to_person("u2", "private"));
    sender.expect("sent", "private");
    assert_eq!(recipient.expect("inbox", "private")["from"], "u1");
    sender.expect("delivered", "private");

    sender.send(&json!(["invalid"]));
    sender.send(&to_room("lobby", "public"));
    sender.expect("room", "public");
    recipient.expect("room", "public");
    trial.wait_for_line("push to u3 (no_session): u1 wrote \"public\"");
}

/// Takes the database's write lock. Waiting for the result closes the program's input, which releases the lock.
fn lock_database(file: &Path) -> Child {
    let mut lock = chat_python();
    lock.args(["-c", LOCK]).arg(file).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut lock = lock.spawn().unwrap();
    BufReader::new(lock.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    lock
}

fn operator_with_example() -> Operator {
    let operator = Operator::new();
    link_example(&operator);
    operator
}

fn operator_with_released_example(release: Release) -> Operator {
    let operator = Operator::new();
    release.unpack("chat-http", &operator.path(""));
    link_python(&operator);
    operator
}

fn start<'a>(operator: &'a Operator, rooms: &Value) -> Trial<'a> {
    let mut trial = Trial::start(operator, "--preset chat");
    trial.start_gunicorn(rooms);
    trial
}

fn to_person(userid: &str, id: &str) -> Value {
    json!({"id": id, "to": userid, "text": id})
}

fn to_room(room: &str, id: &str) -> Value {
    json!({"id": id, "room": room, "text": id})
}

/// A user's message as the broker posts it, but with the text's own id.
fn item(sender: &str, body: &Value) -> Value {
    json!({
        "type": "message",
        "id": body["id"],
        "topic": format!("chatsync/{sender}"),
        "sender": sender,
        "payload": body.to_string(),
        "at": unix_millis(),
    })
}

/// The item's id is the userid.
fn push_event(userid: &str, at: u64) -> Value {
    let event = json!({
        "userid": userid,
        "topic": format!("chat/{userid}/inbox"),
        "at": at,
        "reason": "offline",
        "truncated": true,
        "user_properties": [["from", "u1"]],
    });
    json!({"type": "offline", "id": userid, "event": event})
}

fn ids_in(page: &Value) -> Vec<&str> {
    page["texts"].as_array().unwrap().iter().map(|text| text["id"].as_str().unwrap()).collect()
}
