//! The ways into the store that version 3 did not limit. Each test breaks an invariant under that version.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device, rig};
use crate::values::*;

/// Runs a story under both versions, and returns the rig of version 4.
fn compare(limits: Limits, stream_subscribers: u32, story: impl Fn(&mut Rig)) -> Rig {
    let run = |version| {
        let mut rig = Rig::with_version(version, chat_policy(Overflow::Refuse, stream_subscribers), limits);
        story(&mut rig);
        rig
    };
    assert!(run(3).violation.is_some(), "the check does not find the fault of version 3");
    run(4)
}

#[test]
fn a_move_from_a_stream_keeps_the_limits() {
    let limits = Limits { queue_messages: 20, queue_bytes: 6400, store_messages: 1600, ..LIMITS };
    let mut rig = compare(limits, 1, |rig| {
        rig.subscriber(Attach { window: 2.try_into().unwrap(), ..device("reader", "reader") }, &["fanout/#"]);
        for round in 0..10 {
            rig.publish_numbers("fanout/x", Q1, round * 20..round * 20 + 20);
            rig.request("reader", Request::Subscribe(subscription(&format!("other/{round}"), Q1))).unwrap();
        }
    });
    assert_eq!(rig.texts("reader"), [numbers(0..2), numbers(180..200)].concat());
}

#[test]
fn events_keep_the_limits() {
    let mut rig = compare(Limits { store_messages: 100, ..ROOMY }, 256, |rig| {
        rig.durable_queue("presence", "$events.presence.*");
        for number in 0..100 {
            let name = format!("user{number}");
            rig.connect(Attach { owner: owner(&name, 1), ..clean(&name) }, 1);
            rig.disconnect(&name);
        }
    });
    assert_eq!(rig.state().usage().messages, 75);
    rig.subscriber(device("phone", "phone"), &["phone"]);
    rig.publish(message("phone", Q1, "text")).unwrap();
    assert_eq!(rig.texts("phone"), ["text"]);
}

#[test]
fn copies_of_retained_messages_keep_the_limits() {
    compare(Limits { store_bytes: 4000, ..ROOMY }, 256, |rig| {
        for number in 0..20 {
            let retain = Retain::Set { expiry_secs: 60, owner: None };
            rig.publish(Message { retain, ..message(&format!("state/{number}"), Q1, "on") }).unwrap();
        }
        (0..10).for_each(|number| rig.subscriber(device(&format!("phone{number}"), "ann"), &["state/#"]));
    });
}

#[test]
fn the_retained_messages_of_one_user_stop_growing_as_a_backlog_does() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 100, ..ROOMY });
    let stored = (0..100).take_while(|number| rig.publish(retained(&format!("own/{number}"), "x")).is_ok()).count();
    assert_eq!(stored, 38);
    assert_eq!(rig.publish(retained("own/0", "replaced")), Ok(Reply::Published(0)));
}

#[test]
fn a_restore_that_does_not_fit_stops_and_can_continue() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 10, ..ROOMY });
    let step = |rig: &mut Rig, step| {
        rig.node.submit(Command::Restore(Box::new(([1; 32], step)))).unwrap();
        rig.reply()
    };
    let content = |number| Restore::Item(number, Some(Saved::Content(PayloadId(number), 10, b"x"[..].into())));
    step(&mut rig, Restore::Begin).unwrap();
    (0..12).for_each(|number| assert_eq!(step(&mut rig, content(number)), Ok(Reply::Done)));
    assert_eq!(step(&mut rig, content(12)), Err(Refusal::StoreFull));
    rig.limits.store_messages = 20;
    assert_eq!(step(&mut rig, content(12)), Ok(Reply::Done));
}

#[test]
fn the_limit_on_expiry_applies_to_sessions_and_not_to_named_queues() {
    let mut policy = chat_policy(Overflow::Refuse, 256);
    policy.message_expiry_secs = 3;
    let mut rig = Rig::with_version(LATEST_VERSION, policy, ROOMY);
    rig.offline("phone");
    rig.durable_queue("jobs", "phone");
    for expiry_secs in [3600, u32::MAX] {
        rig.publish(Message { expiry_secs, ..message("phone", Q1, "text") }).unwrap();
    }
    rig.advance(3_599_000);
    assert_eq!((rig.fetch("phone").len(), rig.state().queue("jobs").unwrap().ready), (0, 2));
    rig.advance(1000);
    assert_eq!(rig.state().queue("jobs").unwrap().ready, 1);
}
