//! A publication restricts its push events and receipts. The rig restarts from a snapshot after each entry.

use ciqadamq_core::AllowedEvents;
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device, worker};
use crate::values::*;

/// Each message's text, and the events that it may cause.
const CHOICES: [(&str, &[&str]); 4] =
    [("none", &[]), ("push", &["offline"]), ("receipt", &["delivered"]), ("both", &["offline", "delivered"])];

/// Ann's phone is connected.
fn watched(version: u16, stream_subscribers: u32) -> Rig {
    let mut rig = Rig::with_version(version, chat_policy(Overflow::Refuse, stream_subscribers), ROOMY);
    rig.configure(|policy| policy.push_wait_secs = 10);
    rig.subscriber(worker("backend"), &["$events/offline/+", "$events/delivered/+"]);
    rig.subscriber(device("phone", "ann"), &["ann"]);
    rig
}

fn publish_choices(rig: &mut Rig, topic: &str, userids: &[&str]) {
    for (text, names) in CHOICES {
        let mut publication = Publication::new(message(topic, Q1, text));
        publication.users = listed(userids);
        publication.events = AllowedEvents::new(names.iter().copied()).unwrap();
        rig.node.propose_message(rig.version, Submitter::Api, None, publication, None).unwrap();
        rig.reply().unwrap();
    }
}

fn pushes(userid: &str, reason: &str) -> [String; 2] {
    ["push", "both"].map(|text| format!("push {text} to {userid}: {reason}"))
}

#[track_caller]
fn expect_receipts(rig: &mut Rig) {
    rig.connect(device("phone", "ann"), 100);
    assert_eq!(rig.texts("phone"), CHOICES.map(|(text, _)| text));
    assert_eq!(rig.texts("backend"), ["phone got receipt", "phone got both"]);
    assert_eq!(rig.state().usage().messages, 0);
}

#[test]
fn only_the_allowed_events_follow_for_each_reason() {
    for stream_subscribers in [1, 256] {
        for (topic, userids) in [("ann", &[][..]), ("{userid}", &["ann"])] {
            let mut rig = watched(LATEST_VERSION, stream_subscribers);
            publish_choices(&mut rig, topic, userids);
            rig.advance(11_000);
            assert_eq!(rig.texts("backend"), pushes("ann", "timeout"));
            expect_receipts(&mut rig);

            publish_choices(&mut rig, topic, userids);
            rig.disconnect("phone");
            assert_eq!(rig.texts("backend"), pushes("ann", "disconnected"));
            expect_receipts(&mut rig);

            rig.disconnect("phone");
            publish_choices(&mut rig, topic, userids);
            assert_eq!(rig.texts("backend"), pushes("ann", "offline"));
            expect_receipts(&mut rig);
        }
    }
}

#[test]
fn a_user_without_a_session_gets_only_an_allowed_push_event() {
    let mut rig = watched(LATEST_VERSION, 256);
    publish_choices(&mut rig, "{userid}", &["bob"]);
    assert_eq!(rig.texts("backend"), pushes("bob", "no_session"));
    assert_eq!(rig.state().usage().messages, 0);
}

#[test]
fn a_restore_keeps_the_restriction() {
    let mut rig = watched(LATEST_VERSION, 256);
    publish_choices(&mut rig, "ann", &[]);
    let mut rig = rig.restored();
    rig.connect(worker("backend"), 100);
    assert_eq!(rig.texts("backend"), pushes("ann", "disconnected"));
    expect_receipts(&mut rig);
}

#[test]
fn version_8_leaves_the_restriction_out_and_refuses_its_operation() {
    let mut rig = watched(8, 256);
    publish_choices(&mut rig, "{userid}", &["bob"]);
    assert_eq!(rig.texts("backend").len(), CHOICES.len());

    let details = (Publication::new(message("ann", Q1, "text")), None, false, AllowedEvents::NONE);
    let operation = Operation::PublishWithEvents(None, Box::new(details));
    let process = Process { node: 1, boot: 1 };
    let changes = [Change::Operation { process, sequence: 1, identities: Identities::default(), operation }];
    assert!(Change::encode_all(GROUP, 8, &changes).is_err());
    assert!(Change::encode_all(GROUP, 9, &changes).is_ok());
}
