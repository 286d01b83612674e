//! The work and the memory of one entry do not follow the length of a queue. The tests count allocations and notices.

use ciqadamq_session_state::*;

use crate::retained::{DROP_NOTICES_MAX, site, with_retained};
use crate::rig::chat::{ROOMY, device};
use crate::rig::{Rig, policy};
use crate::rooms::allocator::allocations_of;
use crate::values::*;

/// Unpacking a backlog allocates at least once for each message, so this is a twentieth of that.
const LONG: usize = 20_000;
const FEW_ALLOCATIONS: usize = LONG / 20;

/// The log of an earlier version can have such an entry, and each start applies it again.
#[test]
fn under_version_9_an_entry_counts_the_dropped_copies_of_a_repeated_filter() {
    let mut rig = with_retained(9, 2000, LIMITS, 2000);
    rig.begin_subscribing("ann", &["news/#"; 100]);
    assert_eq!((rig.overflows, rig.discards[&("ann".to_owned(), "queue_full")]), (99 * 2000, 99 * 2000));
    assert!(rig.effects_max < DROP_NOTICES_MAX + 200, "{} effects", rig.effects_max);
    assert_eq!(rig.texts("ann"), numbers(0..2000));
}

#[test]
fn the_long_backlog_of_an_ended_session_is_freed_by_later_entries() {
    let count = 7 * 10_000;
    for (version, is_freed_at_once) in [(9, true), (10, false)] {
        let mut rig = site(version, 10_000);
        let idle = rig.state().charged().bytes;
        rig.begin_subscribing("ann", &["news/#"; 7]);
        rig.settle();
        assert!(rig.held_by("ann") == count && count > DROP_NOTICES_MAX);

        let detach = Detach { expiry_secs: Some(0), ..Detach::default() };
        rig.node.detach(rig.connections.remove("ann").unwrap(), detach);
        rig.step();
        assert_eq!(rig.state().charged().bytes == idle, is_freed_at_once);
        assert!(rig.effects_max < DROP_NOTICES_MAX + 10, "{} effects", rig.effects_max);
        rig.settle();
        assert_eq!((rig.state().charged().bytes, rig.discards[&("ann".to_owned(), "ended")]), (idle, count as u64));
        rig.check();
    }
}

#[test]
fn the_end_of_a_connection_does_not_unpack_its_backlog() {
    let mut rig = site(10, LONG);
    rig.subscriber(device("ann", "ann"), &["news/#"]);
    let allocations = allocations_of(|| rig.disconnect("ann"));
    assert!(allocations < FEW_ALLOCATIONS, "{allocations} allocations");
    assert_eq!(rig.fetch("ann"), numbers(0..LONG));
}

#[test]
fn a_subscription_moves_an_unread_broadcast_without_unpacking_the_backlog() {
    let mut rig = site(10, LONG);
    rig.commit(vec![Change::Configure(Box::new(policy(1, 2000)))]);
    rig.subscriber(device("ann", "ann"), &["news/#"]);
    rig.publish_at_once([message("news/later", Q1, &LONG.to_string())]);
    assert_eq!(rig.state().queued_in_streams(), 1);
    let allocations = allocations_of(|| rig.begin_subscribing("ann", &["other"]));
    assert!(allocations < FEW_ALLOCATIONS, "{allocations} allocations");
    assert_eq!((rig.state().queued_in_streams(), rig.texts("ann")), (0, numbers(0..LONG + 1)));
}

#[test]
fn a_full_group_takes_a_window_back_without_unpacking_its_backlog_for_each_message() {
    let mut rig = Rig::with_version(10, Policy::default(), Limits { queue_messages: LONG as u32, ..LIMITS });
    rig.checks_entries = false;
    rig.subscriber(device("ann", "ann"), &["$share/g/in"]);
    rig.publish_at_once((0..100).map(|number| message("in", Q1, &number.to_string())));
    rig.publish_at_once((100..LONG + 100).map(|number| message("in", Q1, &number.to_string())));
    assert_eq!((rig.held_by("ann"), rig.overflows), (100, 0));

    let allocations = allocations_of(|| rig.disconnect("ann"));
    assert!(allocations < LONG, "{allocations} allocations");
    assert_eq!((rig.overflows, rig.fetch("ann")), (100, numbers(100..LONG + 100)));
}

#[test]
fn a_session_with_many_overlapping_filters_keeps_only_its_newest_unread_broadcasts() {
    const BROADCASTS: usize = 2000;
    let topic = ["a"; 8].join("/");
    let level = |number: usize, bit: usize| if number >> bit & 1 == 1 { "+" } else { "a" };
    let filters = Vec::from_iter((0..256).map(|number| Vec::from_iter((0..8).map(|bit| level(number, bit))).join("/")));
    let kept_with = |overlapping: usize| {
        let mut rig = Rig::with_version(10, policy(2, 2000), ROOMY);
        rig.checks_entries = false;
        rig.subscriber(device("bob", "bob"), &[&topic]);
        rig.connect(Attach { window: 1.try_into().unwrap(), ..device("ann", "ann") }, 1);
        for (filter, id) in filters[..overlapping].iter().zip(1..) {
            let mut identified = subscription(filter, Q1);
            identified.options.id = Some(id.try_into().unwrap());
            rig.request("ann", Request::Subscribe(identified)).unwrap();
        }
        rig.publish_at_once((0..BROADCASTS).map(|number| message(&topic, Q1, &number.to_string())));
        rig.settle();
        rig.begin_subscribing("ann", &["other"]);
        rig.check();
        let texts = rig.texts("ann");
        // The first message was in the window.
        assert_eq!(texts[1..], numbers(BROADCASTS - texts.len() + 1..BROADCASTS));
        assert_eq!(texts.len() + rig.overflows as usize, BROADCASTS);
        texts.len()
    };
    assert_eq!(kept_with(100), BROADCASTS);
    assert_eq!(kept_with(256), 998);
}
