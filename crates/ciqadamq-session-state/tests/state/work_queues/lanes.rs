//! What the operator sees of a work queue's lanes, and does with them.

use ciqadamq_core::{FailedState, WorkSettings};
use ciqadamq_session_state::*;

use super::work::{queue, with_parked_message};
use super::{SHARED, key};
use crate::rig::Rig;
use crate::rig::chat::{device, worker};
use crate::values::*;

/// The sender and the number of messages of each lane that a failure delays.
fn delayed(rig: &Rig) -> Vec<(String, usize)> {
    let id = rig.state().share(&key()).unwrap();
    let lanes = rig.state().delayed_lanes(id, None).map(|lane| rig.state().lane_status(id, lane).unwrap());
    lanes.map(|lane| (lane.sender.unwrap().to_string(), lane.messages)).collect()
}

#[test]
fn a_lane_whose_failing_message_has_expired_is_listed_and_can_be_resumed() {
    let mut rig = queue(&[]);
    let indicator = Message { expiry_secs: 1, ..message("in", Q1, "typing") };
    for wait in [1000, 2000] {
        rig.advance(wait);
        rig.send_as("a", indicator.clone()).unwrap();
        assert!(rig.crash_on_job("w"));
    }
    rig.advance(1000);
    assert_eq!((delayed(&rig), rig.failed(FailedState::Failing)), (vec![("a".into(), 0)], vec![]));
    rig.send_as("a", indicator).unwrap();
    assert!(rig.work("w").is_empty());
    let resumed = rig.change_work(GroupChange::ResumeLanes(["a", "b"].map(lane_of_sender).into()));
    assert_eq!((resumed.handled_messages(), rig.work("w")), (Some(1), vec!["typing".into()]));
    assert_eq!(delayed(&rig), []);
}

#[test]
fn a_lasting_message_does_not_wait_for_an_expired_one() {
    let mut rig = queue(&[]);
    rig.send_as("a", Message { expiry_secs: 1, ..message("in", Q1, "typing") }).unwrap();
    assert!(rig.crash_on_job("w"));
    rig.send_texts(&["a1"]);
    assert!(rig.work("w").is_empty());
    rig.advance(1000);
    assert_eq!(rig.work("w"), ["a1"]);
}

#[test]
fn emptying_a_lane_deletes_its_messages_in_every_state_and_no_others() {
    let mut rig = with_parked_message();
    rig.send_texts(&["a3!", "a4", "b2!"]);
    rig.work("w");
    assert_eq!(rig.empty_lane("a"), Some(3));
    assert_eq!((delayed(&rig), rig.failed(FailedState::Parked)), (vec![("b".into(), 1)], vec![]));
    rig.send_texts(&["a5", "a6"]);
    assert_eq!(rig.take_jobs("w").len(), 1);
    assert_eq!((rig.empty_lane("a"), rig.empty_lane("b")), (Some(2), Some(1)));
    rig.disconnect("w");
    assert_eq!(rig.state().payloads().count(), 0);
}

#[test]
fn without_order_a_senders_refused_messages_still_belong_to_its_lane() {
    let mut rig = queue(&["a1!", "a2!", "b1!"]);
    let settings = WorkSettings { is_ordered: false, ..WorkSettings::default() };
    rig.change_work(GroupChange::DeclareWork(GroupDeclaration::default(), Some(settings)));
    rig.work("w");
    assert_eq!((delayed(&rig), rig.empty_lane("a")), (vec![], Some(2)));
    assert_eq!(rig.failed(FailedState::Failing).len(), 1);
}

#[test]
fn a_restored_delayed_message_has_its_sender() {
    let mut rig = queue(&[]);
    rig.connect(device("a", "a"), 10);
    let publisher = Some((rig.state().session("a").unwrap().handle(), None));
    rig.operate(Operation::Delay(Box::new(Delay { message: lasting("in", "a1"), secs: 5, publisher }))).unwrap();
    let mut rig = rig.restored();
    let (delayed, _) = rig.state().delayed_after(None).next().unwrap();
    let message = Message { publisher: Box::default(), ..lasting("in", "a1") };
    rig.operate(Operation::PublishDelayed(delayed, Some(Box::new(message)))).unwrap();
    rig.subscriber(worker("v"), &[SHARED]);
    assert_eq!(rig.take_jobs("v")[0].1.sender(), Some("a"));
}
