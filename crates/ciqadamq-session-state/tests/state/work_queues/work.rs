//! Work queues among the other features of a group.

use std::num::NonZeroU16;

use ciqadamq_core::{FailedAction, FailedState, WorkSettings};
use ciqadamq_session_state::*;

use super::{SHARED, key};
use crate::rig::chat::{ROOMY, chat_policy, rig, worker};
use crate::rig::{Rig, policy};
use crate::rooms::allocator::memory_of;
use crate::values::*;

pub(super) fn queue(texts: &[&str]) -> Rig {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.declare_work();
    rig.send_texts(texts);
    rig.subscriber(worker("w"), &[SHARED]);
    rig
}

pub(super) fn with_parked_message() -> Rig {
    let mut rig = queue(&["a!", "a2", "b1"]);
    assert_eq!(rig.work("w"), ["b1"]);
    for _ in 0..3 {
        rig.advance(900_000);
        assert!(rig.work("w").is_empty());
    }
    rig.advance(900_000);
    assert_eq!(rig.work("w"), ["a2"]);
    assert_eq!(rig.failed(FailedState::Parked).len(), 1);
    rig
}

#[test]
fn senders_take_turns_and_a_plain_declaration_keeps_the_work_queue() {
    let mut rig = queue(&["a1", "a2", "a3", "b1", "b2", "c1"]);
    rig.change_work(GroupChange::Declare(GroupDeclaration::default()));
    assert_eq!(rig.work("w"), ["a1", "b1", "c1", "a2", "b2", "a3"]);
}

#[test]
fn a_parked_message_keeps_its_id_its_sender_and_its_quota_through_a_restore() {
    let parked = |rig: &Rig| {
        let message = rig.state().work_message(rig.state().share(&key())?, rig.failed(FailedState::Parked)[0])?;
        Some((message.work_id()?, message.sender()?.to_owned()))
    };
    let mut rig = with_parked_message();
    rig.limit_accounts(|policy| policy.input_messages = 1);
    let restored = rig.restored();
    assert_eq!(parked(&restored), Some((parked(&rig).unwrap().0, "a".into())));
    for mut rig in [rig, restored] {
        assert_eq!(rig.send_as("a", lasting("in", "a3")), Err(Refusal::StoreFull));
        assert_eq!(rig.handle_all(FailedState::Parked, FailedAction::Delete), Some(1));
        rig.send_texts(&["a3"]);
    }
}

#[test]
fn a_parked_message_counts_against_the_length_and_the_age() {
    for (messages_max, age_max_secs) in [(1, 0), (0, 5)] {
        let mut rig = with_parked_message();
        let declaration = GroupDeclaration {
            messages_max: std::num::NonZeroU64::new(messages_max),
            age_max_secs: std::num::NonZeroU32::new(age_max_secs),
            ..GroupDeclaration::default()
        };
        rig.change_work(GroupChange::Declare(declaration));
        rig.advance(6000);
        rig.send_texts(&["b2", "b3"]);
        assert!(rig.failed(FailedState::Parked).is_empty());
        assert_eq!(rig.work("w"), ["b2", "b3"]);
    }
}

#[test]
fn a_retried_message_that_fails_is_parked_again_at_once() {
    let mut rig = with_parked_message();
    assert_eq!(rig.handle_all(FailedState::Parked, FailedAction::Retry), Some(1));
    rig.send_texts(&["a3"]);
    assert_eq!((rig.work("w"), rig.failed(FailedState::Parked).len()), (vec!["a3".into()], 1));
}

#[test]
fn a_hung_member_is_disconnected_and_a_deleted_message_does_not_return_from_it() {
    let mut rig = queue(&["a1", "a2"]);
    rig.advance(59_000);
    assert!(rig.connections.contains_key("w"));
    rig.advance(1000);
    assert!(!rig.connections.contains_key("w"));
    rig.advance(2000);
    rig.connect(worker("w"), 10);
    assert_eq!(rig.take_jobs("w").len(), 1);
    assert_eq!(rig.handle_all(FailedState::Failing, FailedAction::Delete), Some(1));
    rig.disconnect("w");
    rig.connect(worker("w"), 10);
    assert_eq!(rig.work("w"), ["a2"]);
}

#[test]
fn only_the_members_own_end_counts_as_a_failure() {
    let failing_after = |end: fn(&mut Rig)| {
        let mut rig = queue(&["a1"]);
        rig.take_jobs("w");
        end(&mut rig);
        rig.settle();
        rig.failed(FailedState::Failing).len()
    };
    let stop_node = |rig: &mut Rig| {
        rig.node.excuse(&rig.store.state, rig.connections["w"]);
        rig.disconnect("w");
    };
    assert_eq!(
        [failing_after(|rig| rig.disconnect("w")), failing_after(stop_node), failing_after(Rig::crash)],
        [1, 0, 0]
    );
}

#[test]
fn a_backlog_of_version_7_keeps_each_order_and_its_bad_messages_stop_only_their_senders() {
    let mut rig = Rig::with_version(7, policy(256, 7), ROOMY);
    rig.change_work(GroupChange::Declare(GroupDeclaration::default()));
    rig.publish(lasting("in", "c!")).unwrap();
    rig.send_texts(&["a!", "a2"]);
    numbers(0..150).iter().for_each(|text| _ = rig.send_as("b", lasting("in", text)).unwrap());
    ["c2", "d1"].iter().for_each(|text| _ = rig.publish(lasting("in", text)).unwrap());
    rig.version = LATEST_VERSION;
    rig.declare_work();
    rig.send_as("b", lasting("in", "150")).unwrap();
    rig.subscriber(worker("w"), &[SHARED]);
    assert_eq!(rig.work("w"), [vec!["d1".into()], numbers(0..151)].concat());
}

#[test]
fn the_messages_that_a_worker_held_before_the_declaration_stay_first() {
    for leaves_before in [true, false] {
        let mut rig = rig(Overflow::Refuse, ROOMY);
        rig.subscriber(worker("old"), &[SHARED]);
        rig.send_texts(&["a1", "a2", "a3"]);
        rig.take_jobs("old");
        if !leaves_before {
            rig.declare_work();
        }
        rig.disconnect("old");
        rig.declare_work();
        rig.send_texts(&["a4", "a5"]);
        rig.subscriber(worker("w"), &[SHARED]);
        rig.advance(2000);
        assert_eq!(rig.work("w"), ["a1", "a2", "a3", "a4", "a5"]);
    }
}

#[test]
fn a_worker_that_hangs_since_before_the_declaration_stops_only_the_senders_that_it_holds() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.subscriber(worker("hung"), &[SHARED]);
    rig.send_texts(&["a1", "a2"]);
    rig.take_jobs("hung");
    rig.declare_work();
    rig.subscriber(worker("w"), &[SHARED]);
    rig.send_texts(&["a3", "b1"]);
    assert_eq!(rig.work("w"), ["b1"]);
    rig.advance(60_000);
    rig.advance(2000);
    assert_eq!(rig.work("w"), ["a1", "a2", "a3"]);
}

#[test]
fn a_message_that_returns_during_the_adoption_keeps_its_place() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.subscriber(worker("old"), &[SHARED]);
    rig.send_texts(&["a1", "a2", "a3"]);
    rig.change_work(GroupChange::DeclareWork(GroupDeclaration::default(), Some(WorkSettings::default())));
    assert!(rig.adopt(1));
    rig.disconnect("old");
    rig.subscriber(worker("w"), &[SHARED]);
    rig.send_texts(&["a4"]);
    assert!(rig.work("w").is_empty());
    assert!(rig.adopt(2));
    rig.advance(2000);
    assert_eq!(rig.work("w"), ["a1", "a2", "a3", "a4"]);
}

#[test]
fn held_messages_stay_behind_older_waiting_ones() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    for (name, text) in [("first", "a1"), ("second", "a2")] {
        rig.connect(Attach { window: NonZeroU16::MIN, ..worker(name) }, 1);
        rig.request(name, Request::Subscribe(subscription(SHARED, Q1))).unwrap();
        rig.send_texts(&[text]);
        assert_eq!(rig.take_jobs(name).len(), 1);
    }
    rig.disconnect("first");
    rig.declare_work();
    rig.disconnect("second");
    rig.subscriber(worker("w"), &[SHARED]);
    rig.advance(2000);
    assert_eq!(rig.work("w"), ["a1", "a2"]);
}

#[test]
fn the_messages_of_a_former_member_are_adopted_when_they_return() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.change_work(GroupChange::Declare(GroupDeclaration::default()));
    rig.subscriber(worker("old"), &[SHARED]);
    rig.send_texts(&["b!", "a1", "a2"]);
    rig.take_jobs("old");
    rig.request("old", Request::Unsubscribe(key())).unwrap();
    rig.declare_work();
    rig.send_texts(&["a3"]);
    rig.disconnect("old");
    assert!(rig.adopt(3));
    rig.subscriber(worker("w"), &[SHARED]);
    assert_eq!(rig.work("w"), ["a1", "a2", "a3"]);
}

#[test]
fn a_length_that_comes_with_the_work_queue_waits_for_the_lanes() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    let mut declaration = GroupDeclaration::default();
    rig.change_work(GroupChange::Declare(declaration));
    rig.send_texts(&["b1", "a1", "a2", "a3"]);
    declaration.messages_max = 2.try_into().ok();
    rig.change_work(GroupChange::DeclareWork(declaration, Some(WorkSettings::default())));
    assert!(rig.adopt(0));
    rig.subscriber(worker("w"), &[SHARED]);
    assert_eq!(rig.work("w"), ["a3", "b1"]);
}

#[test]
fn failing_lanes_get_half_of_the_bytes_of_a_readers_window() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    let settings = WorkSettings { fixed_window: NonZeroU16::new(64), ..WorkSettings::default() };
    rig.change_work(GroupChange::DeclareWork(GroupDeclaration::default(), Some(settings)));
    rig.subscriber(Attach { window_bytes: 4000, ..worker("w") }, &[SHARED]);
    for user in numbers(0..8) {
        rig.send_as(&user, Message { size: 1000.try_into().unwrap(), ..lasting("in", "picture!") }).unwrap();
    }
    rig.work("w");
    rig.advance(1000);
    assert_eq!(rig.take_jobs("w").len(), 2);
    rig.send_texts(&["a1"]);
    assert_eq!(rig.work("w"), ["a1"]);
}

#[test]
fn the_length_drops_from_the_longest_lane() {
    let mut rig = queue(&["b1", "b2", "c1"]);
    let declaration = GroupDeclaration { messages_max: 5.try_into().ok(), ..GroupDeclaration::default() };
    rig.change_work(GroupChange::Declare(declaration));
    rig.send_texts(&["a1", "a2", "a3", "a4", "a5", "a6"]);
    let mut done = rig.work("w");
    done.sort();
    assert_eq!(done, ["a4", "a5", "a6", "b1", "b2", "c1"]);
}

#[test]
fn neither_qos_0_nor_a_short_expiry_evades_the_waits() {
    let mut rig = queue(&[]);
    let mut crashes = 0;
    for _ in 0..40 {
        rig.send_as("a", Message { expiry_secs: 1, ..message("in", QoS::AtMostOnce, "bad") }).unwrap();
        if !rig.take_jobs("w").is_empty() {
            crashes += 1;
            rig.disconnect("w");
            rig.connect(worker("w"), 10);
        }
        rig.send_texts(&["a good one"]);
        rig.advance(2000);
        rig.work("w");
    }
    assert_eq!(crashes, 4);
}

#[test]
fn the_senders_quota_applies_beside_a_length() {
    let mut rig = queue(&[]);
    let declaration = GroupDeclaration { messages_max: 50.try_into().ok(), ..GroupDeclaration::default() };
    rig.change_work(GroupChange::Declare(declaration));
    rig.limit_accounts(|policy| policy.input_messages = 2);
    rig.send_texts(&["a1", "a2", "a3"]);
    assert_eq!(rig.send_as("a", lasting("in", "a4")), Err(Refusal::StoreFull));
}

#[test]
fn the_message_behind_a_parked_one_starts_with_a_short_wait() {
    let mut rig = queue(&["a!", "a2!"]);
    for _ in 0..10 {
        rig.work("w");
        rig.advance(400_000);
    }
    rig.work("w");
    rig.advance(2000);
    assert_eq!((rig.failed(FailedState::Parked).len(), rig.take_jobs("w").len()), (1, 1));
}

#[test]
fn an_existing_member_at_qos_0_gets_nothing() {
    // From version 10 on, the declaration removes such a member.
    let mut rig = Rig::with_version(9, chat_policy(Overflow::Refuse, 256), ROOMY);
    rig.connect(worker("w"), 10);
    rig.request("w", Request::Subscribe(subscription(SHARED, QoS::AtMostOnce))).unwrap();
    rig.declare_work();
    rig.send_texts(&["a1"]);
    assert!(rig.texts("w").is_empty());
    rig.request("w", Request::Subscribe(subscription(SHARED, Q1))).unwrap();
    assert_eq!(rig.work("w"), ["a1"]);
}

#[test]
fn each_push_event_of_a_room_has_its_own_lane_and_id() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    let pushes = "$share/push/$events/offline/+";
    let declaration = GroupChange::DeclareWork(GroupDeclaration::default(), Some(WorkSettings::default()));
    rig.operate(Operation::ChangeGroup(subscription(pushes, Q1).key, Box::new(declaration))).unwrap();
    ["v", "w"].iter().for_each(|name| rig.subscriber(worker(name), &[pushes]));
    rig.publish_to(&["ann", "bob"], lasting("chat/{userid}", "hello")).unwrap();
    let [first, second] = ["v", "w"].map(|name| rig.take_jobs(name).remove(0).1);
    assert!(first.payload == second.payload && first.work_id() != second.work_id() && first.sender().is_none());
}

/// The bytes that a work queue needs for each message beyond those of a plain group.
fn further_memory(senders: usize, messages: usize) -> usize {
    let [plain, work] = [None, Some(WorkSettings::default())].map(|settings| {
        let mut rig = rig(Overflow::Refuse, Limits { store_messages: 0, store_bytes: 0, ..ROOMY });
        rig.checks_entries = false;
        rig.change_work(GroupChange::DeclareWork(GroupDeclaration::default(), settings));
        for number in 0..messages {
            rig.send_as(&format!("{:036}", number % senders), lasting("in", "")).unwrap();
        }
        memory_of(rig.store.state) / messages
    });
    println!("{plain} and {work} bytes");
    work - plain
}

#[test]
fn a_waiting_message_takes_at_most_50_bytes_more_than_in_a_plain_group() {
    assert!(further_memory(100, 30_000) <= 50);
}

#[test]
fn a_lane_takes_at_most_200_bytes() {
    assert!(further_memory(5000, 5000) <= 50 + 200);
}
