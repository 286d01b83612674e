//! A publisher cannot set the headers that the broker adds, but a worker can republish a message's history.

use ciqadamq_tests::amqp::{Client, Confirm, Login, Message, Queue, TOPIC, table};
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::rabbitmq::Site;
use ciqadamq_tests::{BrokerOptions, Outcome};

const HISTORY: [&str; 8] = [
    "x-death",
    "x-delivery-count",
    "x-first-death-exchange",
    "x-first-death-queue",
    "x-first-death-reason",
    "x-last-death-exchange",
    "x-last-death-queue",
    "x-last-death-reason",
];
const OTHERS: [&str; 2] = ["x-headers-dropped", "x-mqtt-topic"];
const OWN: &str = "x-own";

fn all_names() -> Vec<&'static str> {
    let mut names = [&HISTORY[..], &OTHERS, &[OWN]].concat();
    names.sort_unstable();
    names
}

fn forged(exchange: &str, key: &str) -> Message {
    let headers = all_names().into_iter().map(|name| (name.into(), "forged".into())).collect();
    Message::to(exchange, key, "").with(|properties| properties.headers = headers)
}

#[track_caller]
fn next_names(backend: &mut Client) -> Vec<String> {
    backend.get("inbox", true).unwrap().unwrap().message.properties.headers.into_keys().collect()
}

#[test]
fn only_a_user_who_could_forward_a_message_keeps_its_history() {
    let (broker, site) = Site::start(BrokerOptions::new());
    let mut backend = site.backend();
    backend.declare_bound(&Queue::durable("inbox"), &["chatsync"]);
    backend.link("amq.fanout", TOPIC, "").unwrap();
    site.create_user("limited", [".*"; 3]);
    site.api.set_topics("limited", "^chatsync$", "^$");
    let [native, root] = [broker.user("u1"), broker.superuser("root")].map(|user| Login::from(&user));
    let history = [&HISTORY[..], &[OWN]].concat();
    for (case, publisher, exchange, key, expected) in [
        ("native", native.connect(site.amqp), TOPIC, "chatsync", vec![OWN]),
        ("limited topics", site.log_in("limited"), TOPIC, "chatsync", vec![OWN]),
        ("limited topics, through a binding", site.log_in("limited"), "amq.fanout", "chatsync", vec![OWN]),
        ("a worker's retry", site.log_in("limited"), "", "inbox", history.clone()),
        ("all topics", Ok(site.backend()), TOPIC, "chatsync", history),
        ("superuser", root.connect(site.amqp), TOPIC, "chatsync", all_names()),
    ] {
        assert_eq!(publisher.unwrap().publish(&forged(exchange, key)), Ok(Confirm::Routed), "{case}");
        assert_eq!(next_names(&mut backend), expected, "{case}");
    }

    let pair = |name: &str| Value::Pair(name.into(), "forged".into());
    let add = |message: Publish, name| message.with(id::USER_PROPERTY, pair(name));
    let message = all_names().into_iter().fold(Publish::new("chatsync", "", 1), add);
    assert_eq!(site.device("phone").publish(&message), Outcome::Acked(0));
    assert_eq!(next_names(&mut backend), [OWN]);

    let arguments = table([("x-match", "all-with-x".into()), ("x-mqtt-topic", "forged".into())]);
    backend.bind_with("amq.headers", "inbox", "", &arguments).unwrap();
    assert_eq!(backend.publish(&forged("amq.headers", "")), Ok(Confirm::Returned));
}
