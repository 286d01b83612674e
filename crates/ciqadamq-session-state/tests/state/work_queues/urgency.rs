//! Which acknowledgements of a work queue are committed at once.

use std::num::NonZeroU16;

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::*;

use super::SHARED;
use crate::rig::Rig;
use crate::rig::chat::{ROOMY, rig, worker};
use crate::values::*;

/// With a `window`, the member is a reader inside the broker. The first letter of each text is its sender.
fn queue(window: u16, texts: &[&str]) -> Rig {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    let settings = WorkSettings { fixed_window: NonZeroU16::new(window), ..WorkSettings::default() };
    rig.change_work(GroupChange::DeclareWork(GroupDeclaration::default(), Some(settings)));
    rig.send_texts(texts);
    rig.subscriber(Attach { window: NonZeroU16::new(100).unwrap(), ..worker("w") }, &[SHARED]);
    rig
}

/// Acknowledges all that the member holds, without a commit.
fn urgencies(rig: &mut Rig) -> Vec<Urgency> {
    let jobs = rig.take_jobs("w");
    let outbox = rig.node.outbox(rig.connections["w"]).unwrap();
    let acknowledge = |(packet_id, _): (NonZeroU16, Delivery)| {
        let mut guard = outbox.lock(rig.state()).unwrap();
        guard.settled(packet_id, Q1).unwrap();
        guard.urgency().unwrap()
    };
    jobs.into_iter().map(acknowledge).collect()
}

#[test]
fn only_a_lane_with_a_next_message_hurries_a_reader_that_has_room() {
    let mut rig = queue(8, &["a1", "b1", "b2", "c1"]);
    assert_eq!(urgencies(&mut rig), [Urgency::Soon, Urgency::Now, Urgency::Soon]);
}

#[test]
fn a_reader_with_a_full_window_hurries_once_it_has_finished_a_quarter() {
    let mut rig = queue(8, &["a", "b", "c", "d", "e", "f", "g", "h", "i"]);
    assert_eq!(urgencies(&mut rig)[..3], [Urgency::Soon, Urgency::Now, Urgency::Now]);
}

#[test]
fn a_worker_hurries_for_another_lane_but_not_for_a_message_that_has_failed() {
    assert_eq!(urgencies(&mut queue(0, &["a1", "b1"])), [Urgency::Now]);

    let mut rig = queue(0, &["a!"]);
    rig.work("w");
    rig.send_texts(&["b1"]);
    assert_eq!(urgencies(&mut rig), [Urgency::Soon]);
}

#[test]
fn a_message_that_is_committed_before_a_deferred_acknowledgement_hurries_it() {
    let mut rig = queue(8, &["a1"]);
    let (packet_id, _) = rig.take_jobs("w").remove(0);
    rig.node.request(rig.connections["a"], Request::Publish(Box::new(lasting("in", "a2")), None)).unwrap();
    let on_its_way = rig.node.poll_changes(&rig.store.state, 0, usize::MAX);
    rig.node.settled(&rig.store.state, rig.connections["w"], packet_id, Q1).unwrap();
    assert!(!rig.node.has_urgent_acks() && !rig.node.has_overtaken_acks(rig.state()));

    rig.commit(on_its_way);
    assert!(rig.node.has_overtaken_acks(rig.state()));
    assert_eq!(rig.work("w"), ["a2"]);
    assert!(!rig.node.has_overtaken_acks(rig.state()));
}
