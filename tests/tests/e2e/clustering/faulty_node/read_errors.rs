//! Reads that fail for a while cost no message.

use ciqadamq_tests::mqtt::{Event, Properties, Publish, id};
use ciqadamq_tests::{Broker, DiskError, Host, Version, eventually_within};

use super::site::{PATIENCE, has_line};
use super::store::{self, Queue};

const MESSAGES: u32 = 60;

/// The errors last longer than a reader waits.
#[test]
fn single_node_delivers_all_messages_and_the_will_when_its_read_errors_end() {
    let host = Host::build();
    let broker = Broker::start(host.run(store::options()));
    let queue = Queue::create(&broker);
    let mut watcher = queue.backend(&broker);
    watcher.subscribe(&["will"]);
    // With a delay, the Will is published from the store.
    let will = Publish { properties: Properties::new().int(id::WILL_DELAY, 1), ..Publish::new("will", "gone", 1) };
    let (leaving, _) =
        broker.connect(&queue.root.connect(Version::V5, "leaving").persistent(600).will(will)).accepted();
    Queue::publish(&mut queue.backend(&broker), 0..MESSAGES);
    queue.checkpoint(&broker, MESSAGES - 1);

    host.set_disk_error(Some(DiskError::Reads));
    leaving.cut();
    let (mut device, _) = broker.connect(&queue.session).accepted();
    let ended = device.message_within(PATIENCE).unwrap_err();
    assert!(!matches!(ended, Event::Timeout), "the device's messages were skipped");
    eventually_within(PATIENCE, "the Will is postponed", || {
        has_line(&broker.log(), "ERROR", "Will postponed").then_some(())
    });

    host.set_disk_error(None);
    assert_eq!(queue.read(&broker), Vec::from_iter(0..MESSAGES));
    watcher.expect("will", "gone");
    assert_eq!(broker.rest.metric("ciqadamq_sessions_damaged_messages_total", &[]), 0.0);
}
