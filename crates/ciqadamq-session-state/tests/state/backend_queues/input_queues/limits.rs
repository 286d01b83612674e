//! An input queue refuses at the sender's quota and at the backend's share, unless that would stop somebody else.

use ciqadamq_session_state::*;

use super::{HOUR, Reading, SHORT_QUEUES, clean_worker, rig_with, text_for};
use crate::rig::chat::{chat_policy, device, worker};
use crate::rig::{Rig, SUPERUSER};
use crate::values::*;

const SMALL: Limits = Limits { store_messages: 100, ..SHORT_QUEUES };

/// Writes until the store refuses, and returns the number of accepted messages.
fn fill(rig: &mut Rig, sender: &str, topic: &str) -> usize {
    (0..200).take_while(|number| rig.write(sender, text_for(topic, &number.to_string())).is_ok()).count()
}

/// A session and a group on `#` that have had a user's message, and whose clients have left.
fn with_forgotten_watchers(overflow: Overflow) -> Rig {
    let mut rig = rig_with(overflow, SMALL);
    rig.subscriber(worker("forgotten"), &["#"]);
    rig.subscriber(clean_worker("member"), &["$share/forgotten/#"]);
    rig.write("ann", text_for("in", "first")).unwrap();
    rig.disconnect("forgotten");
    rig.disconnect("member");
    rig
}

#[test]
fn the_quota_refuses_one_user_until_the_backend_has_worked() {
    for reading in Reading::BOTH {
        let mut rig = rig_with(Overflow::DropOldest, SHORT_QUEUES);
        rig.limit_accounts(|policy| policy.input_messages = 10);
        rig.leave_backend(reading);
        assert_eq!(fill(&mut rig, "bob", "in"), 10);
        assert_eq!(rig.last_refusal(), Some(("bob", "input_quota")));
        rig.write("bob", message("in", Q0, "typing")).unwrap();
        assert_eq!(rig.discarded(reading.label(), "input_quota"), 1);
        rig.write("ann", text_for("in", "last")).unwrap();
        assert_eq!(rig.backlog(reading).len(), 12, "{reading:?}");
        rig.write("bob", text_for("in", "again")).unwrap();
    }
}

#[test]
fn the_backends_share_refuses_what_only_this_queue_takes_under_either_policy() {
    for reading in Reading::BOTH {
        for (overflow, sender) in [(Overflow::Refuse, SUPERUSER), (Overflow::DropOldest, "bob")] {
            let mut rig = rig_with(overflow, SMALL);
            rig.leave_backend(reading);
            let accepted = fill(&mut rig, sender, "in");
            assert_eq!(rig.last_refusal(), Some((reading.label(), "backend_full")));
            assert!((50..100).contains(&accepted), "{accepted}");
            assert_eq!(rig.backlog(reading)[1..], numbers(0..accepted));
        }
    }
}

#[test]
fn forgotten_watchers_refuse_nothing_that_a_connected_backend_takes() {
    for (reading, overflow) in [(Reading::Session, Overflow::Refuse), (Reading::Group, Overflow::DropOldest)] {
        let mut rig = with_forgotten_watchers(overflow);
        fill(&mut rig, "ann", "in");
        assert_eq!(rig.last_refusal().map(|(_, cause)| cause), Some("backend_full"));
        rig.start_backend(reading);
        for _ in 0..200 {
            rig.write("ann", text_for("in", "new")).unwrap();
            assert_eq!(rig.texts("backend"), ["new"]);
        }
        assert_eq!([rig.discarded("forgotten", "abandoned"), rig.discarded("forgotten/#", "abandoned")], [200; 2]);
    }
}

#[test]
fn full_watchers_refuse_only_what_may_be_meant_for_them_and_only_until_they_are_abandoned() {
    let mut policy = chat_policy(Overflow::Refuse, 256);
    policy.message_expiry_secs = u32::MAX;
    let mut rig = Rig::with_version(LATEST_VERSION, policy, SHORT_QUEUES);
    rig.limit_accounts(|policy| policy.input_messages = 10);
    rig.subscriber(worker("forgotten"), &["#"]);
    rig.leave_backend(Reading::Group);
    rig.disconnect("forgotten");
    rig.subscriber(device("laptop", "ann"), &["own"]);
    assert!(fill(&mut rig, "ann", "own") <= 10);

    rig.offline("bob");
    rig.write("ann", text_for("bob", "private")).unwrap();
    assert_eq!(rig.fetch("bob"), ["private"]);
    rig.write("ann", text_for("in", "second")).unwrap();
    assert_eq!(rig.backlog(Reading::Group), ["first", "second"]);

    assert_eq!(fill(&mut rig, "ann", "nobody"), 0);
    rig.advance(HOUR);
    assert_eq!(fill(&mut rig, "ann", "nobody"), 200);
}

#[test]
fn forgotten_watchers_refuse_nothing_that_a_clean_backend_takes() {
    let mut rig = with_forgotten_watchers(Overflow::Refuse);
    rig.limit_accounts(|policy| policy.input_messages = 10);
    fill(&mut rig, "ann", "in");
    let publication = Publication { reaches_clean_backend: true, ..Publication::new(text_for("in", "new")) };
    let id = rig.connections["ann"];
    rig.node.propose_message(rig.version, Submitter::Connection(id), Some(id), publication, None).unwrap();
    assert!(rig.reply().is_ok());
    assert_eq!(rig.discarded("forgotten", "abandoned"), 1);
}

#[test]
fn forgotten_watchers_leave_the_devices_their_messages_and_their_room() {
    let mut rig = with_forgotten_watchers(Overflow::Refuse);
    assert_eq!(fill(&mut rig, SUPERUSER, "nobody"), 200);
    assert!(rig.state().usage().messages < 50, "{:?}", rig.state().usage());
    rig.offline("bob");
    rig.write(SUPERUSER, text_for("bob", "private")).unwrap();
    assert_eq!(rig.fetch("bob"), ["private"]);
}

#[test]
fn an_abandoned_session_takes_only_a_devices_length_of_what_others_take() {
    let mut policy = chat_policy(Overflow::Refuse, 256);
    policy.message_expiry_secs = u32::MAX;
    let mut rig = Rig::with_version(LATEST_VERSION, policy, SHORT_QUEUES);
    rig.leave_backend(Reading::Session);
    rig.subscriber(worker("second"), &["in"]);
    rig.advance(HOUR);
    rig.write_numbers("ann", 0..10);
    assert!(rig.discarded("backend", "abandoned") >= 6);

    rig.disconnect("second");
    rig.write("ann", text_for("in", "last")).unwrap();
    assert_eq!(rig.backlog(Reading::Session).last().map(String::as_str), Some("last"));
}
