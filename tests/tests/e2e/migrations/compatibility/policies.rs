//! Checks the policies, priorities and held dead letters of 2.4.0. `examples/fixtures/policies.rs` writes them.

use std::net::SocketAddr;
use std::time::Duration;

use ciqadamq_tests::amqp::{Client, Confirm, Login, Message, Queue};
use ciqadamq_tests::eventually_within;
use ciqadamq_tests::fixtures::{account, amqp_careful_queue, amqp_priority_queue, amqp_ranked};

/// Held letters are retried up to 16 s apart, which is longer than the usual wait.
const LETTER_WAIT: Duration = Duration::from_secs(30);

pub(super) fn check(amqp: SocketAddr) {
    let backend = &mut Login::from(&account("root")).connect(amqp).unwrap();
    check_policies(backend);
    check_priorities(backend);
    check_held_letters(backend);
}

/// Waits for so many messages in a queue. They are sorted, because dead letters may overtake each other.
fn letters(backend: &mut Client, queue: &str, count: u32) -> Vec<String> {
    eventually_within(LETTER_WAIT, "the dead letters arrive", || {
        (backend.inspect(queue).unwrap().messages >= count).then_some(())
    });
    let mut texts = backend.drain(queue);
    texts.sort();
    texts
}

fn check_policies(backend: &mut Client) {
    assert_eq!(backend.publish(&Message::to("picky", "unbound", "alternate")), Ok(Confirm::Routed));
    // The declaration does not include what the policy has added.
    assert_eq!(backend.declare(&Queue::durable("governed")).unwrap().messages, 2);
    backend.fill("governed", &["third", "fourth"]);
    assert_eq!(backend.drain("governed"), ["third", "fourth"]);
    backend.declare(&Queue::durable("governed-later")).unwrap();
    backend.fill("governed-later", &["later", "second", "third"]);
    assert_eq!(letters(backend, "spilled", 4), ["alternate", "later", "newer", "older"]);
}

fn check_priorities(backend: &mut Client) {
    backend.declare(&amqp_priority_queue()).unwrap();
    for (body, priority) in [("one", 1), ("five", 5)] {
        assert_eq!(backend.publish(&amqp_ranked(body, Some(priority))), Ok(Confirm::Routed));
    }
    assert_eq!(backend.drain("ranked"), ["capped", "five", "two", "one", "none"]);
}

fn check_held_letters(backend: &mut Client) {
    assert_eq!(backend.declare(&amqp_careful_queue()).unwrap().messages, 0);
    backend.declare(&Queue::durable("released")).unwrap();
    backend.bind_to("careful", "released", "").unwrap();
    assert_eq!(letters(backend, "released", 2), ["first", "second"]);
}
