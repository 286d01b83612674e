//! A connection that sends and takes acknowledgements without its node.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device};
use crate::values::*;

fn with_two_messages() -> (Rig, Outbox) {
    let mut rig = Rig::with_version(LATEST_VERSION, chat_policy(Overflow::Refuse, 256), ROOMY);
    rig.subscriber(device("phone", "ann"), &["ann"]);
    rig.publish_numbers("ann", Q1, 0..2);
    let outbox = rig.node.outbox(rig.connections["phone"]).unwrap();
    (rig, outbox)
}

fn send_and_acknowledge(rig: &Rig, outbox: &Outbox) -> Option<Urgency> {
    let mut guard = outbox.lock(rig.state()).unwrap();
    let Some(Outbound::Publish { packet_id: Some(packet_id), .. }) = guard.poll_send(true) else {
        panic!("no message")
    };
    assert_eq!(guard.urgency(), None);
    assert!(guard.settled(packet_id, Q1).is_some());
    guard.urgency()
}

#[test]
fn the_node_proposes_each_acknowledgement_that_an_outbox_has_taken() {
    let (mut rig, outbox) = with_two_messages();
    for left in [1, 0] {
        assert_eq!(send_and_acknowledge(&rig, &outbox), Some(Urgency::Soon));
        rig.settle();
        assert_eq!(rig.state().usage().messages, left);
    }
}

#[test]
fn a_detach_keeps_the_acknowledgements_and_closes_the_outbox_before_its_commit() {
    let (mut rig, outbox) = with_two_messages();
    send_and_acknowledge(&rig, &outbox);
    rig.node.detach(rig.connections["phone"], Detach::default());
    assert!(rig.state().session("phone").unwrap().connection().is_some());
    assert!(outbox.lock(rig.state()).is_none());
    rig.settle();
    rig.connect(device("phone", "ann"), 100);
    assert_eq!(rig.texts("phone"), ["1"]);
}

#[test]
fn a_replaced_replica_closes_the_outbox() {
    let (mut rig, outbox) = with_two_messages();
    rig.node.replaced(&rig.store.state);
    assert!(outbox.lock(rig.state()).is_none());
}
