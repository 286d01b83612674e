//! The time that a member of a work queue has, and its record across connections.

use std::num::NonZeroU16;

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::*;

use super::work::queue;
use super::{SHARED, key};
use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, worker};
use crate::values::*;

const OTHER: &str = "$share/g/other";

/// A worker with a wide window in two work queues. It holds `count` messages of the first, and then one of the other.
fn worker_on_two_queues(count: usize) -> (Rig, Vec<NonZeroU16>) {
    let mut rig = queue(&[]);
    let declaration = GroupChange::DeclareWork(GroupDeclaration::default(), Some(WorkSettings::default()));
    rig.operate(Operation::ChangeGroup(subscription(OTHER, Q1).key, Box::new(declaration))).unwrap();
    rig.disconnect("w");
    rig.subscriber(Attach { window: 100.try_into().unwrap(), ..worker("w") }, &[SHARED, OTHER]);
    let send = |rig: &mut Rig| numbers(0..count).iter().for_each(|user| _ = rig.send_as(user, lasting("in", "")));
    send(&mut rig);
    rig.work("w");
    send(&mut rig);
    rig.send_as("a", lasting("other", "")).unwrap();
    let held: Vec<_> = rig.take_jobs("w").into_iter().map(|(packet_id, _)| packet_id).collect();
    assert_eq!(held.len(), count + 1);
    (rig, held)
}

fn acknowledge(rig: &mut Rig, packet_id: NonZeroU16) {
    rig.node.settled(&rig.store.state, rig.connections["w"], packet_id, Q1).unwrap();
    rig.settle();
}

/// Lets the time pass in steps, because the queue excuses a deadline that it notices late.
fn pass(rig: &mut Rig, secs: usize) {
    (0..secs).for_each(|_| rig.advance(1000));
}

fn timeouts(rig: &Rig) -> Vec<(&str, u32)> {
    let members = rig.state().failing_members(rig.state().share(&key()).unwrap());
    members.map(|member| (member.client_id, member.timeouts)).collect()
}

#[test]
fn a_worker_that_handles_two_queues_in_turn_has_its_time_for_each_message() {
    let (mut rig, held) = worker_on_two_queues(4);
    for packet_id in held {
        pass(&mut rig, 55);
        acknowledge(&mut rig, packet_id);
    }
    assert_eq!(rig.state().payloads().count(), 0);
}

#[test]
fn a_worker_that_hangs_on_either_queue_is_disconnected() {
    for finished in [0, 4] {
        let (mut rig, held) = worker_on_two_queues(4);
        pass(&mut rig, finished);
        held[..finished].iter().for_each(|packet_id| acknowledge(&mut rig, *packet_id));
        pass(&mut rig, 59);
        assert!(rig.connections.contains_key("w"));
        pass(&mut rig, 1);
        assert!(!rig.connections.contains_key("w"));
    }
}

#[test]
fn timeouts_count_from_the_upgrade_and_follow_a_worker_with_clean_sessions() {
    let mut rig = Rig::with_version(8, chat_policy(Overflow::Refuse, 256), ROOMY);
    rig.declare_work();
    rig.send_texts(&["a1"]);
    for round in 0..3 {
        rig.subscriber(Attach { expiry_secs: 0, ..worker("w") }, &[SHARED]);
        if round == 1 {
            rig.version = LATEST_VERSION;
        }
        while rig.connections.contains_key("w") {
            rig.take_jobs("w");
            rig.advance(1000);
        }
        assert_eq!(timeouts(&rig).first().map_or(0, |(_, count)| *count), round);
    }
    rig.subscriber(worker("w"), &[SHARED]);
    pass(&mut rig, 40);
    assert_eq!((rig.work("w"), timeouts(&rig)), (vec!["a1".into()], vec![]));
}
