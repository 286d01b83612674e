//! One session has very many subscriptions.

use std::time::Instant;

use ciqadamq_tests::mqtt::{Event, kind, packet, reason};
use ciqadamq_tests::{Broker, BrokerOptions, Cgroup, Client};

use super::{LARGE, PATIENCE, SMALL, beside_a_chat, chat_site, device, subscribe};

/// A packet has this many filters, which is more than one part.
const PACKET_LEN: usize = 2500;

/// The filters come in no order.
fn filter_of(number: usize) -> String {
    format!("fanout/{:08x}", (number as u32).wrapping_mul(0x9E37_79B9))
}

/// Allows this many subscriptions by their number and by their length.
fn allowing(options: BrokerOptions, count: usize) -> BrokerOptions {
    let options = options.set("limits.subscriptions_per_session", count as i64 + 1).set("limits.account_bytes", 0);
    options.set("limits.subscription_bytes_per_session", (count * filter_of(0).len()) as i64)
}

#[test]
fn a_packet_with_many_filters_is_applied_in_parts_and_up_to_the_limit() {
    let mut broker = Broker::start(allowing(BrokerOptions::new(), PACKET_LEN));
    let ann = broker.user("ann");
    let mut phone = device(&broker, &ann, true);
    subscribe_to_many(&mut phone, PACKET_LEN);
    assert_eq!(phone.try_subscribe(&[(&filter_of(PACKET_LEN), 1)]), [reason::QUOTA_EXCEEDED]);
    assert_eq!(phone.unsubscribe(&[&filter_of(1)]), [0]);
    assert!(phone.may_subscribe(&filter_of(PACKET_LEN)));

    broker.restart();
    let mut phone = device(&broker, &ann, true);
    assert_eq!(phone.try_subscribe(&[(&filter_of(1), 1)]), [reason::QUOTA_EXCEEDED]);
    expect_messages(&broker, &mut phone, PACKET_LEN + 1);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_one_session_has_200_000_subscriptions() {
    for (memory, count) in [(SMALL, 20_000), (LARGE, 20_000), (LARGE, 200_000)] {
        for is_persistent in [true, false] {
            let cgroup = Cgroup::with_memory(memory);
            let broker = Broker::start(allowing(chat_site(&cgroup, memory), count));
            let ann = broker.user("ann");
            let mut phone = device(&broker, &ann, is_persistent);
            let what = format!("{count} subscriptions on {} MiB, persistent: {is_persistent}", memory >> 20);
            beside_a_chat(&broker, &what, || subscribe_to_many(&mut phone, count));
            expect_messages(&broker, &mut phone, count);
            let began = Instant::now();
            phone.send(&packet(kind::DISCONNECT, 0, &[]));
            assert!(matches!(phone.next(PATIENCE), Event::Closed));
            println!("the end of the connection: {:.1?}", began.elapsed());
            assert_eq!(cgroup.kills(), 0);
        }
    }
}

fn subscribe_to_many(client: &mut Client, count: usize) {
    let filters = Vec::from_iter((0..count).map(filter_of));
    filters.chunks(PACKET_LEN).for_each(|packet| subscribe(client, packet));
}

/// Checks the first, a middle and the last subscription.
fn expect_messages(broker: &Broker, client: &mut Client, count: usize) {
    let mut backend = device(broker, &broker.superuser("backend"), false);
    for topic in [0, count / 2, count - 1].map(filter_of) {
        backend.publish_ok(&topic, "hello", 1);
        client.expect(&topic, "hello");
    }
}
