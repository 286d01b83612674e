//! Consumers that work, but too slowly.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually};

use super::super::backend;

#[test]
fn a_slow_worker_of_a_plain_group_is_listed_while_the_first_message_is_young() {
    let broker = Broker::start(BrokerOptions::new().set("limits.old_backlog_secs", 60));
    let connect = broker.superuser("root").connect(Version::V5, "worker").keep_alive(0).receive_maximum(1);
    let mut worker = broker.connect(&connect).accepted().0;
    worker.subscribe(&["$share/workers/chatsync"]);
    backend(&broker).publish_burst(vec![Publish::new("chatsync", "job", 1); 2000]);

    let problem = eventually("the group is listed", || {
        worker.expect("chatsync", "job");
        thread::sleep(Duration::from_millis(100));
        broker.rest.problems().pop()
    });
    assert_eq!([&problem["kind"], &problem["name"]], ["old_backlog", "workers/chatsync"]);
    assert!(problem["cause"].as_str().unwrap().contains("At their present rate, they need"), "{problem}");
}
