//! A new member joins a work queue while two others drain its retries.

use ciqadamq_core::FailedState;
use ciqadamq_session_state::*;

use super::{REFUSAL, SHARED};
use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, worker};
use crate::values::*;

const STEP: Millis = 100;
const WORKING: [&str; 2] = ["w1", "w2"];

/// Two workers have refused the first text of each sender, and have begun to succeed.
fn draining(version: u16, senders: usize, texts: usize) -> Rig {
    let mut rig = Rig::with_version(version, chat_policy(Overflow::Refuse, 256), ROOMY);
    rig.checks_entries = false;
    rig.declare_work();
    for sender in numbers(0..senders) {
        (0..texts).for_each(|_| _ = rig.send_as(&sender, lasting("in", "text")).unwrap());
    }
    WORKING.iter().for_each(|name| rig.subscriber(worker(name), &[SHARED]));
    while rig.failed(FailedState::Failing).len() < senders {
        for name in WORKING {
            for (packet_id, _) in rig.take_jobs(name) {
                rig.node.nacked(&rig.store.state, rig.connections[name], packet_id, Q1, REFUSAL).unwrap();
            }
        }
        rig.settle();
    }
    rig.advance(1000);
    step(&mut rig);
    rig
}

/// Each working member acknowledges what it holds.
fn step(rig: &mut Rig) {
    for name in WORKING {
        for (packet_id, _) in rig.take_jobs(name) {
            rig.node.settled(&rig.store.state, rig.connections[name], packet_id, Q1).unwrap();
        }
    }
    rig.advance(STEP);
}

/// Lets a member join that never acknowledges. Returns the seconds until the queue is empty.
fn secs_beside_hanging_member(rig: &mut Rig, is_retry: bool) -> Millis {
    let start = rig.now;
    rig.subscriber(worker("new"), &[SHARED]);
    let held = rig.take_jobs("new");
    assert_eq!(Vec::from_iter(held.iter().map(|(_, job)| rig.state().is_retry(job))), [is_retry]);
    while rig.state().payloads().count() > 0 {
        step(rig);
    }
    rig.check();
    (rig.now - start) / 1000
}

#[test]
fn a_hanging_newcomer_keeps_a_retry_for_a_third_of_the_time() {
    for (version, secs) in [(9, 60), (10, 20)] {
        assert_eq!(secs_beside_hanging_member(&mut draining(version, 300, 1), true), secs);
    }
}

#[test]
fn a_hanging_newcomer_keeps_a_text_behind_a_retry_for_a_third_of_the_time() {
    for (version, secs) in [(9, 60), (10, 20)] {
        let mut rig = draining(version, 200, 5);
        while !rig.failed(FailedState::Failing).is_empty() {
            step(&mut rig);
        }
        // The text returns from its first attempt, so its lane waits for up to 2 s.
        let waited = secs_beside_hanging_member(&mut rig, false);
        assert!((secs..=secs + 3).contains(&waited), "{waited} s under version {version}");
    }
}

#[test]
fn a_slow_newcomer_has_the_whole_time_for_a_new_text() {
    let mut rig = draining(10, 20, 1);
    while rig.state().payloads().count() > 0 {
        step(&mut rig);
    }
    rig.subscriber(worker("new"), &[SHARED]);
    rig.send_texts(&["a1", "b1", "c1"]);
    (0..59_000 / STEP).for_each(|_| step(&mut rig));
    assert_eq!(rig.work("new").len(), 1);
}
