//! One SUBSCRIBE repeats a filter that matches many Retained Messages.

use std::time::Duration;

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{Broker, BrokerOptions, Cgroup, Client, eventually_within};

use super::{
    LARGE, PATIENCE, SMALL, beside_a_chat, chat_site, device, dropped, expect_retained, retain, send_subscribe,
    subscribe, topic_of,
};

const FILTER: &str = "fanout/#";

#[test]
fn each_repeat_of_a_filter_gets_all_retained_messages_or_none() {
    // The log replays over several entries from version 10 on.
    for version in [9, 10] {
        let options = BrokerOptions::new().set("mqtt.max_mqueue_bytes", "1MB").set("cluster.version_max", version);
        let sets = repeat_filter(&Broker::start(options), 300, 100);
        assert!((1..100).contains(&sets), "{sets} sets under version {version}");
    }
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_small_node_survives_a_thousand_repeats_of_a_filter() {
    repeat_filter_within(SMALL, 1000, 1000, |options| options);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_small_node_at_version_9_survives_a_thousand_repeats_of_a_filter() {
    repeat_filter_within(SMALL, 1000, 1000, |options| options.set("cluster.version_max", 9));
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_large_node_survives_a_hundred_repeats_of_a_filter_with_100_000_matches() {
    repeat_filter_within(LARGE, 100_000, 100, |options| options);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN, and the right to create a cgroup"]
fn binary_of_2_8_in_a_cgroup_leaves_a_log_that_kills_it_at_each_start_and_that_this_one_opens() {
    const RETAINED: usize = 100_000;
    let cgroup = Cgroup::with_memory(LARGE);
    let mut broker = Broker::start(chat_site(&cgroup, LARGE).set("cluster.version_max", 9));
    broker.sigterm();
    broker.binary = Some(Release::V2_8.binary());
    broker.start_again();
    let _backend = retain(&broker, RETAINED);
    let eve = broker.user("eve");
    let mut phone = device(&broker, &eve, true);
    send_subscribe(&mut phone, &[FILTER; 100]);
    eventually_within(PATIENCE, "the subscription kills the release", || (!broker.runs()).then_some(()));
    broker.wait();
    broker.spawn();
    eventually_within(PATIENCE, "the log kills the release", || (!broker.runs()).then_some(()));
    broker.wait();
    assert_eq!(cgroup.kills(), 2);

    broker.binary = None;
    let began = std::time::Instant::now();
    broker.spawn();
    eventually_within(PATIENCE, "this binary has applied the log", || {
        assert!(broker.runs(), "{}", broker.log());
        broker.is_ready().then_some(())
    });
    println!("start: {:.1?}, peak resident memory {:?} kB", began.elapsed(), broker.peak_kb());
    expect_retained(&mut device(&broker, &eve, true), RETAINED);
    assert_eq!(cgroup.kills(), 2);
}

fn repeat_filter_within(memory: u64, retained: usize, repeats: usize, change: fn(BrokerOptions) -> BrokerOptions) {
    let cgroup = Cgroup::with_memory(memory);
    let mut broker = Broker::start(change(chat_site(&cgroup, memory)));
    let repeat = || assert!(repeat_filter(&broker, retained, repeats) > 0);
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(repeat));
    assert_eq!(cgroup.kills(), 0, "the kernel has killed the node");
    outcome.unwrap();

    broker.kill9();
    broker.spawn();
    eventually_within(PATIENCE, "the node starts again", || broker.is_ready().then_some(()));
    assert_eq!(cgroup.kills(), 0);
}

/// Returns how many of the repeats have got the Retained Messages.
fn repeat_filter(broker: &Broker, retained: usize, repeats: usize) -> usize {
    let _backend = retain(broker, retained);
    let mut phone = device(broker, &broker.user("eve"), true);
    let mut received = 0;
    beside_a_chat(broker, &format!("{repeats} filters with {retained} matches"), || {
        subscribe(&mut phone, &vec![FILTER; repeats]);
        eventually_within(PATIENCE, "each copy has arrived or counts as dropped", || {
            received = receive_sets(&mut phone, received, retained);
            (received + dropped(broker) == repeats * retained).then_some(())
        });
    });
    assert_eq!(received % retained, 0, "a filter has got only some of its messages");
    received / retained
}

/// Receives whole sets of Retained Messages until none comes for a moment. Returns the number of messages so far.
fn receive_sets(client: &mut Client, mut received: usize, set_len: usize) -> usize {
    while let Ok(message) = client.message_within(Duration::from_millis(100)) {
        assert_eq!(message.topic, topic_of(received % set_len));
        received += 1;
    }
    received
}
