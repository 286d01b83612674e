//! A session whose client never finishes one exchange.

use std::num::NonZeroU16;

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device};
use crate::values::*;

const BURST: usize = 50;

/// The client has ignored the PUBREL with the returned identifier.
fn with_ignored_release(version: u16) -> (Rig, NonZeroU16) {
    let mut rig = Rig::with_version(version, chat_policy(Overflow::Refuse, 256), ROOMY);
    rig.checks_entries = false;
    rig.subscriber(device("ann", "ann"), &["ann"]);
    rig.publish(message("ann", Q2, "old")).unwrap();
    let connection = rig.connections["ann"];
    let sent = rig.node.poll_send(&rig.store.state, connection, true);
    let Some(Outbound::Publish { packet_id: Some(held), .. }) = sent else { panic!("{sent:?}") };
    assert!(rig.node.received(&rig.store.state, connection, held));
    rig.settle();
    assert_eq!(rig.node.poll_send(&rig.store.state, connection, true), Some(Outbound::Release(held)));
    (rig, held)
}

/// Acknowledges all that the client can get, and returns their number. None may have the identifier `held`.
fn acknowledge_all(rig: &mut Rig, held: NonZeroU16) -> usize {
    let connection = rig.connections["ann"];
    let mut count = 0;
    loop {
        while let Some(packet) = rig.node.poll_send(&rig.store.state, connection, true) {
            let Outbound::Publish { packet_id: Some(packet_id), .. } = packet else { continue };
            assert_ne!(packet_id, held);
            rig.node.settled(&rig.store.state, connection, packet_id, Q1).unwrap();
            count += 1;
        }
        if !rig.step() {
            return count;
        }
    }
}

fn deliver(rig: &mut Rig, held: NonZeroU16, bursts: usize) -> usize {
    let deliver_burst = |_| {
        rig.publish_numbers("ann", Q1, 0..BURST);
        acknowledge_all(rig, held)
    };
    (0..bursts).map(deliver_burst).sum()
}

#[test]
fn its_messages_go_on_for_several_cycles_and_after_a_restore() {
    let (mut rig, held) = with_ignored_release(LATEST_VERSION);
    assert_eq!(deliver(&mut rig, held, 2000), 2000 * BURST);
    rig.check();
    let mut rig = rig.restored();
    rig.connect(device("ann", "ann"), 100);
    assert_eq!(deliver(&mut rig, held, 1000), 1000 * BURST);
    assert!(rig.node.settled(&rig.store.state, rig.connections["ann"], held, Q2).is_some());
    rig.settle();
    assert_eq!(rig.state().payloads().count(), 0);
}

#[test]
fn one_that_has_stopped_under_version_8_goes_on_at_the_upgrade() {
    let (mut rig, held) = with_ignored_release(8);
    let bursts = usize::from(PACKET_IDS) / BURST + 1;
    assert_eq!(deliver(&mut rig, held, bursts), usize::from(PACKET_IDS) - 1);
    rig.version = LATEST_VERSION;
    rig.commit(Vec::new());
    assert_eq!(acknowledge_all(&mut rig, held), bursts * BURST - (usize::from(PACKET_IDS) - 1));
    rig.check();
}
