//! A benchmark of the commits that a steady flow of messages takes. It asserts only that every message is stored.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::{Message, Queue};
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::{BrokerOptions, Version, eventually};

use crate::backends::amqp::native::Native;

const MESSAGES: u32 = 4000;
const INTERVAL: Duration = Duration::from_millis(1);

#[test]
#[ignore = "a benchmark"]
fn plain_messages_lists_and_amqp_at_1000_a_second() {
    let node = Native::start(BrokerOptions::new());
    let (mut phone, _) =
        node.broker.connect(&node.broker.user("ua").connect(Version::V5, "phone").persistent(600)).accepted();
    phone.subscribe(&["chat/ua/#"]);
    phone.disconnect();

    let list = Value::Pair("x-userids".into(), "ua".into());
    let listed = Publish::new("chat/{userid}/m", "text", 1).with(id::USER_PROPERTY, list);
    for (name, message) in [("plain", Publish::new("chat/ua/m", "text", 1)), ("list", listed)] {
        let mut backend = node.broker.client(&node.root, Version::V5, name);
        count_commits(&node, name, || backend.send_publish(&message));
    }
    let mut backend = node.backend();
    backend.declare(&Queue::durable("jobs")).unwrap();
    backend.select_confirms().unwrap();
    count_commits(&node, "AMQP", || backend.send_publish(&Message::direct("jobs", "text"), false));

    let mut waiting = node.broker.client(&node.root, Version::V5, "waiting");
    thread::scope(|scope| {
        let steady = scope.spawn(|| send_steadily(|| backend.send_publish(&Message::direct("jobs", "text"), false)));
        let sent = (0..).take_while(|_| !steady.is_finished()).inspect(|_| waiting.publish_ok("chat/ua/m", "text", 1));
        println!("a publisher that awaits each PUBACK: {} messages beside {MESSAGES} others", sent.count());
    });
}

fn send_steadily<T>(mut send: impl FnMut() -> T) {
    let began = Instant::now();
    for number in 0..MESSAGES {
        thread::sleep((INTERVAL * number).saturating_sub(began.elapsed()));
        send();
    }
}

fn count_commits<T>(node: &Native, name: &str, send: impl FnMut() -> T) {
    let total = |what| node.broker.rest.metric(&format!("ciqadamq_session_store_{what}_total"), &[]) as u32;
    let (commits, stored) = (total("commits"), total("stored"));
    send_steadily(send);
    eventually("all messages are stored", || (total("stored") == stored + MESSAGES).then_some(()));
    println!("{name}: {} commits for {MESSAGES} messages", total("commits") - commits);
}
