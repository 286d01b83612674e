//! The programs that readers copy lose no message when they are killed, or when the broker refuses what they publish.
//! Those with a work queue also repeat and reorder none.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Client, Message, Outcome, eventually, eventually_within, free_addresses};
use serde_json::{Value, json};

use super::*;

/// Beside a full archive, another queue of the backend can take a sixteenth of these.
const STORE_MESSAGES: usize = 1600;
const REFUSALS: &str = "ciqadamq_session_store_refused_total";

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/chat");
const PUSH_RETRIES: &str = "/api/v1/groups/push-retries%2Fpush-retries%2Fbackend%2F%2B";

#[test]
fn mqtt_js_example_backend_runs_twice_and_routes_every_message_after_a_refusal() {
    let broker = Broker::start(small_store());
    let start_copy = || start_example_backend(&broker, Path::new(EXAMPLE));
    let [first, second] = [start_copy(), start_copy()];
    first.expect_line("the backend is ready");
    second.expect_line("the backend is ready");
    let mut inbox = Inbox::open(&broker, &broker.user("u2"), "chat/u2/inbox", id_in_json);
    let mut phone = broker.client(&broker.user("u1"), Version::V5, "phone");
    let letter = |id: usize| json!({"id": id.to_string(), "to": "u2", "text": "hello"}).to_string();

    // The longest message fits the broker's limit only until the backend adds its sender.
    let long = json!({"id": "long", "to": "u2", "text": "x".repeat((1 << 20) - 60)}).to_string();
    // In a User Property, this id would end the backend's connection.
    let bad_id = r#"{"id": "\u0000", "to": "u2", "text": ""}"#;
    for invalid in ["{", "null", "[]", r#"{"id": "stranger", "to": "u9", "text": ""}"#, bad_id, &long] {
        phone.publish_ok("chatsync/u1", invalid, 1);
    }
    wait_until_empty(&broker, "routers");

    let archive = FullArchive::of(&broker, "chat/#", "chat/nobody");
    let with_repeats = (0..30).chain(20..50);
    phone.publish_burst(with_repeats.map(|id| Publish::new("chatsync/u1", letter(id), 1)));
    // An attempt has two publishes, so each copy fails once.
    archive.delete_after(4);
    inbox.read(10);
    drop(first);
    let _third = start_copy();
    inbox.expect_once_in_order(0..50);
    wait_until_empty(&broker, "routers");
    phone.publish_ok("chatsync/u1", &letter(50), 0);
    inbox.expect_once_in_order(0..51);
}

#[test]
fn mqtt_js_example_backend_postpones_only_the_pushes_that_fail() {
    let broker = Broker::start(BrokerOptions::chat());
    let no_response = r#"require("node:timers/promises").setTimeout(1e9, OK, { signal: _signal })"#;
    let backend = start_with_failing_token(&broker, no_response);
    backend.expect_line("the backend is ready");
    let mut phone = broker.client(&broker.user("u1"), Version::V5, "phone");
    phone.publish_ok("chatsync/u1", &json!({"id": "1", "room": "lobby", "text": "first"}).to_string(), 1);

    // The other phone of u2 has its push, and so does the next member of the room.
    let push = |userid: &str| format!(r#"push to {userid} (no_session): u1 wrote "first""#);
    backend.expect_line(&push("u2"));
    backend.expect_line(&push("u3"));
    eventually("a retry has failed", || (broker.rest.get(PUSH_RETRIES).json()["work"]["failing"] == 1).then_some(()));
    fs::write(broker.dir().join("healed"), "").unwrap();
    backend.expect_line(&push("u2"));
    wait_until_empty(&broker, "push-retries");
}

#[test]
fn mqtt_js_example_backend_retries_a_push_behind_a_full_group_of_failing_ones() {
    let broker = Broker::start(small_store());
    assert_eq!(broker.rest.call("PUT", PUSH_RETRIES, Some(&json!({"work": {}}))).status, 201);
    let retry = |token: &str| {
        let body = json!({"userid": "u2", "token": token, "reason": "offline", "text": token});
        Publish::new(format!("push-retries/backend/{token}"), body.to_string(), 1)
    };
    let mut earlier = broker.client(&broker.superuser("earlier"), Version::V5, "earlier");
    earlier.publish_burst(vec![retry("u2-phone"); 200]);
    earlier.publish_burst([retry("u2-old-phone")]);
    assert!((0..STORE_MESSAGES).any(|_| earlier.publish(&retry("u2-phone")) == Outcome::Acked(0x97)));
    let backend = start_with_failing_token(&broker, "500");
    // The push can come before the backend has joined its last queue.
    let mut lines = [(); 2].map(|()| backend.lines.recv_timeout(2 * WAIT).unwrap());
    lines.sort();
    assert_eq!(lines, ["push to u2 (offline): u2-old-phone", "the backend is ready"]);
}

/// Until the file `healed` exists, the push service responds for `u2-phone` with this JavaScript expression.
fn start_with_failing_token(broker: &Broker, response: &str) -> Running {
    const STAND_IN: &str = r#"token === "u2-old-phone" ? GONE : OK"#;
    const FAILS: &str = r#"token === "u2-phone" && !require("node:fs").existsSync(`${__dirname}/healed`)"#;
    for name in ["backend.js", "broker.js", "failures.js", "history.js", "push.js"] {
        let source = fs::read_to_string(Path::new(EXAMPLE).join(name)).unwrap();
        let source = source.replace("REQUEST_MS = 20_000", "REQUEST_MS = 500");
        assert_eq!(source.contains(STAND_IN), name == "push.js");
        fs::write(broker.dir().join(name), source.replace(STAND_IN, &format!("{FAILS} ? {response} : OK"))).unwrap();
    }
    start_example_backend(broker, broker.dir())
}

#[test]
fn paho_example_worker_forwards_its_backlog_across_crashes() {
    const BACKLOG: usize = 300;
    let broker = Broker::start(BrokerOptions::chat());
    let backend = broker.superuser("backend");
    let (mut phone, mut inbox) = open_room(&broker);
    phone.publish_burst(room_letters("u2", 0..BACKLOG));
    for count in [50, 125, 200] {
        let _worker = Running::start(python_example(&broker, &backend, "worker-1"));
        inbox.read(count);
    }
    let _worker = Running::start(python_example(&broker, &backend, "worker-1"));
    inbox.expect_once_in_order(0..BACKLOG);
}

#[test]
fn paho_example_worker_forwards_every_valid_message_after_a_refusal() {
    let broker = Broker::start(small_store());
    let (mut phone, mut inbox) = open_room(&broker);
    let archive = FullArchive::of(&broker, "chat/#", "chat/nobody");
    phone.publish_burst(room_letters("u2", 0..50));
    let _worker = Running::start(python_example(&broker, &broker.superuser("backend"), "worker-1"));
    archive.delete_after(1);
    inbox.expect_once_in_order(0..50);

    // This one fits the broker's limit only without the list of members.
    let long = json!({"id": "long", "text": "x".repeat((1 << 20) - 80)}).to_string();
    for invalid in ["{", "null", "{}", r#"{"id": "\ud800"}"#, &long] {
        phone.publish_ok("chatsync/u2", invalid, 1);
    }
    // The phone repeats all but the last.
    phone.publish_burst(room_letters("u2", 45..51));
    inbox.expect_once_in_order(0..51);

    // Another user's message with a known id is no repeat.
    broker.client(&broker.user("u3"), Version::V5, "other").publish_burst(room_letters("u3", 0..1));
    inbox.device.expect("chat/u100/m/all", r#"{"id": "0", "from": "u3"}"#);
    wait_until_empty(&broker, "workers");
}

#[test]
fn pika_example_backend_responds_to_every_message_after_a_refusal_and_a_crash() {
    let [amqp] = free_addresses();
    let broker = Broker::start(small_store().set("rabbitmq.amqp_addr", amqp.to_string()));
    let backend = broker.superuser("backend");
    let program = printed("amqp.md", "python").replace("PASSWORD@10.0.0.5", &format!("{}@{amqp}", backend.password));
    let start_backend = || {
        let mut python = programs::amqp_python();
        python.args(["-c", &program]);
        Running::start(python)
    };
    let mut first = start_backend();
    eventually("the program consumes", || {
        (broker.rest.metric("ciqadamq_backend_queue_consumers", &["inbox"]) > 0.0).then_some(())
    });

    let archive = FullArchive::of(&broker, "receipts/#", "receipts/old");
    let userid_of = |message: &Message| message.topic.split('/').nth(1).unwrap().into();
    let mut inbox = Inbox::open(&broker, &backend, "receipts/+/all", userid_of);
    let mut devices = broker.client(&backend, Version::V5, "devices");
    devices.publish_burst((0..80).map(|userid| Publish::new(format!("chatsync/{userid}"), "hello", 1)));
    assert!(!eventually("the refusal ends the program", || first.child.try_wait().unwrap()).success());
    archive.delete_after(1);
    let second = start_backend();
    inbox.read(10);
    drop(second);
    let _third = start_backend();
    inbox.expect_all(0..80);
}

fn start_example_backend(broker: &Broker, dir: &Path) -> Running {
    let mut node = programs::mqtt_js();
    node.arg(dir.join("backend.js"));
    node.env("API_URL", format!("http://{}", broker.rest.addr)).env("MQTT_URL", format!("mqtt://{}", broker.tcp));
    node.env("API_TOKEN", &broker.rest.token).env("BACKEND_SECRET", "secret");
    Running::start(node)
}

fn small_store() -> BrokerOptions {
    BrokerOptions::chat().set("mqtt.msg_max_msgs", STORE_MESSAGES as i64)
}

/// Declares the Python worker's group. Returns a phone that writes to its room, and the inbox of the last member.
fn open_room(broker: &Broker) -> (Client, Inbox) {
    let group = "/api/v1/groups/workers%2Fchatsync%2F%2B";
    assert_eq!(broker.rest.call("PUT", group, Some(&json!({"work": {}}))).status, 201);
    let phone = broker.client(&broker.user("u2"), Version::V5, "phone");
    (phone, Inbox::open(broker, &broker.user("u100"), "chat/u100/#", id_in_json))
}

fn room_letters(sender: &str, ids: Range<usize>) -> impl Iterator<Item = Publish> {
    ids.map(move |id| Publish::new(format!("chatsync/{sender}"), json!({"id": id.to_string()}).to_string(), 1))
}

fn id_in_json(message: &Message) -> String {
    serde_json::from_slice::<Value>(&message.payload).unwrap()["id"].as_str().unwrap().into()
}

/// Waits until the workers have acknowledged all messages of a group.
#[track_caller]
fn wait_until_empty(broker: &Broker, name: &str) {
    eventually("the group is empty", || {
        let list = broker.rest.get("/api/v1/groups").json();
        let group = list["groups"].as_array()?.iter().find(|group| group["name"] == name)?;
        let label = format!("{name}/{}", group["filter"].as_str()?);
        let held = broker.rest.metric("ciqadamq_backend_queue_unacknowledged", &[&label]);
        (group["backlog"] == 0 && held == 0.0).then_some(())
    });
}

/// A persistent device that collects the ids of its messages.
struct Inbox {
    device: Client,
    id_of: fn(&Message) -> String,
    ids: BTreeSet<String>,
    /// With repeats.
    arrivals: Vec<String>,
}

impl Inbox {
    fn open(broker: &Broker, account: &Account, filter: &str, id_of: fn(&Message) -> String) -> Self {
        let mut device = broker.resume_session(account, "reader");
        device.subscribe(&[filter]);
        Self { device, id_of, ids: BTreeSet::new(), arrivals: Vec::new() }
    }

    /// Reads until so many distinct messages have arrived in all.
    #[track_caller]
    fn read(&mut self, count: usize) {
        while self.ids.len() < count {
            let id = match self.device.message_within(2 * WAIT) {
                Ok(message) => (self.id_of)(&message),
                Err(event) => panic!("only {} of {count} messages have arrived: {event:?}", self.ids.len()),
            };
            self.ids.insert(id.clone());
            self.arrivals.push(id);
        }
    }

    #[track_caller]
    fn expect_once_in_order(&mut self, ids: Range<usize>) {
        self.read(ids.len());
        assert_eq!(self.arrivals, ids.map(|id| id.to_string()).collect::<Vec<_>>());
    }

    #[track_caller]
    fn expect_all(&mut self, ids: Range<usize>) {
        self.read(ids.len());
        assert_eq!(self.ids, ids.map(|id| id.to_string()).collect());
    }
}

/// A declared group that nobody reads has reached the backend's share, so the store refuses the topics of its filter.
struct FullArchive<'a> {
    broker: &'a Broker,
    path: String,
    refusals: f64,
}

impl<'a> FullArchive<'a> {
    /// The broker must have a [`small_store`]. The filter must match `topic`, and no other subscription may.
    fn of(broker: &'a Broker, filter: &str, topic: &str) -> Self {
        let path = format!("/api/v1/groups/archive%2F{}", filter.replace('/', "%2F").replace('#', "%23"));
        assert_eq!(broker.rest.call("PUT", &path, Some(&json!({}))).status, 201);
        let mut import = broker.client(&broker.superuser("import"), Version::V5, "import");
        let old = Publish::new(topic, "old", 1);
        let packet_ids: Vec<_> = (0..STORE_MESSAGES).map(|_| import.send_publish(&old)).collect();
        let outcomes: Vec<_> = packet_ids.into_iter().map(|packet_id| import.finish_publish(1, packet_id)).collect();
        let refusals = outcomes.iter().filter(|outcome| **outcome == Outcome::Acked(0x97)).count() as f64;
        assert!(refusals > 0.0, "the store has taken all messages");
        Self { broker, path, refusals }
    }

    /// Waits until the store has refused so many further messages, and then makes it take them again.
    #[track_caller]
    fn delete_after(self, refusals: u32) {
        let goal = self.refusals + f64::from(refusals);
        let is_reached = || (self.broker.rest.metric(REFUSALS, &[]) >= goal).then_some(());
        eventually_within(4 * WAIT, "the program is refused", is_reached);
        assert_eq!(self.broker.rest.delete(&self.path).status, 200);
    }
}
