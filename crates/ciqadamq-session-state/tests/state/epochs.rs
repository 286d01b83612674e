//! The value of `$session/epoch`, with a private queue and with a stream.

use ciqadamq_core::FailureReason;
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device};
use crate::values::*;

fn value(rig: &Rig) -> u128 {
    rig.state().session_epoch(rig.state().session("ann").unwrap()).unwrap().value
}

/// Whether a device finds a new value after this has happened while it was offline. Its queue holds 3 messages for a minute.
fn changes(happen: impl Fn(&mut Rig)) -> bool {
    let [private, streamed] = [256, 1].map(|stream_subscribers| {
        let mut policy = chat_policy(Overflow::DropOldest, stream_subscribers);
        policy.message_expiry_secs = 60;
        let mut rig = Rig::with_version(LATEST_VERSION, policy, Limits { queue_messages: 3, ..ROOMY });
        rig.subscriber(device("ann", "ann"), &["ann", EPOCH_TOPIC]);
        let before = value(&rig);
        rig.disconnect("ann");
        happen(&mut rig);
        rig.connect(device("ann", "ann"), 10);
        let after = value(&rig);
        rig.texts("ann");
        assert_eq!(value(&rig), after, "one loss changes it once");
        before != after
    });
    assert_eq!(private, streamed);
    private
}

fn with_one_message(happen: impl Fn(&mut Rig)) -> impl Fn(&mut Rig) {
    move |rig| {
        rig.publish(lasting("ann", "")).unwrap();
        happen(rig);
    }
}

fn purge(rig: &mut Rig) {
    rig.operate(Operation::Purge(rig.state().session("ann").unwrap().handle())).unwrap();
}

#[test]
fn each_kind_of_loss_changes_it() {
    assert!(changes(|rig| rig.publish_numbers("ann", Q1, 0..4)));
    assert!(changes(with_one_message(purge)));
    assert!(changes(with_one_message(|rig| rig.advance(61_000))));
    assert!(changes(
        with_one_message(|rig| rig.commit(vec![Change::DropUnreadable(rig.state().payloads().collect())]))
    ));
    assert!(changes(with_one_message(|rig| {
        rig.limits.store_messages = 1;
        rig.offline("bob");
        rig.publish(lasting("bob", "")).unwrap();
    })));
    assert!(changes(with_one_message(|rig| {
        rig.connect(device("ann", "ann"), 10);
        let too_large = Nack::Fail(FailureReason::TooLarge);
        let (packet_id, _) = rig.take_jobs("ann").remove(0);
        rig.node.nacked(&rig.store.state, rig.connections["ann"], packet_id, Q1, too_large).unwrap();
        rig.disconnect("ann");
    })));
}

#[test]
fn nothing_else_changes_it() {
    assert!(!changes(|rig| rig.publish_numbers("ann", Q1, 0..3)));
    assert!(!changes(|rig| rig.publish_numbers("ann", QoS::AtMostOnce, 0..9)));
    assert!(!changes(purge));
    assert!(!changes(with_one_message(Rig::crash)));
    assert!(!changes(|rig| {
        rig.publish(Message { expiry_secs: 5, ..lasting("ann", "") }).unwrap();
        rig.advance(61_000);
    }));
    assert!(!changes(|rig| {
        rig.connect(device("ann", "ann"), 10);
        assert_eq!(
            rig.request("ann", Request::Unsubscribe(subscription(EPOCH_TOPIC, Q1).key)),
            Ok(Reply::Existed(true))
        );
        rig.subscriber(device("ann", "ann"), &[EPOCH_TOPIC]);
    }));
}

#[test]
fn a_restore_keeps_the_subscription_and_no_message_reaches_it() {
    assert!(changes(|rig| {
        *rig = rig.restored();
        assert_eq!(rig.publish(lasting(EPOCH_TOPIC, "")), Ok(Reply::Published(0)));
    }));
}

#[test]
fn a_renewal_changes_it_each_time() {
    let renew = |rig: &mut Rig| assert_eq!(rig.operate(Operation::RenewEpochs), Ok(Reply::Done));
    assert!(changes(|rig| {
        let first = value(rig);
        renew(rig);
        let second = value(rig);
        renew(rig);
        assert!(![first, second].contains(&value(rig)));
    }));
}
