//! Commands that only earlier versions write.
#![allow(clippy::unwrap_used)]

use ciqadamq_session_state::{Receipt, Stage};
use rmqtt::codec::types::Publish as Packet;
use rmqtt::types::{Id, QoS};

use super::*;
use crate::command::Command;
use crate::{Inbound, Leaving, Origin, Owed, Reached, SessionRecord, Store, StoreConfig};

/// The steps of node 1 with one online session, read first from the log and then from a checkpoint.
fn steps(leaving: Option<Leaving>, commands: Vec<Command<'_>>) -> [Vec<Import>; 2] {
    let dir = tempfile::tempdir().unwrap();
    let open = || Store::open(StoreConfig { segment_bytes: 1 << 20, ..StoreConfig::at(dir.path()) }).unwrap();
    let (store, client_id) = (open(), "c".into());
    store.begin(SessionRecord { client_id, expiry_secs: 3600, receive_maximum: 2, leaving, ..Default::default() });
    commands.into_iter().for_each(|command| store.inner.core.lock().push(command));
    drop(store);
    [(); 2].map(|()| {
        let (old, mut steps) =
            (OldStore::open(dir.path(), 1, Duration::ZERO, &Health::new()).unwrap().unwrap(), vec![]);
        let mut emit = |step| {
            steps.push(step);
            Ok(())
        };
        old.sessions(&mut emit).and_then(|()| old.outboxes(&mut emit)).unwrap();
        drop(old);
        open().checkpoint().unwrap();
        steps
    })
}

#[test]
fn receipts_and_hand_overs_are_read() {
    let reached = Reached::There(Origin { node: 2, message: 5 });
    let commands = vec![
        Command::Heard { node: 2, boot: 3, number: 4, origin: Some(5) },
        Command::Origin(Origin { node: 2, message: 6 }),
        Command::Taken { node: 2, tag: 7 },
        Command::Inbound { no: 1, inbound: Inbound { packet_id: 1, hash: 9 << 32, reached } },
    ];
    let receipts = [Receipt::Letter(2, 3, 4), Receipt::Origin(2, 5), Receipt::Origin(2, 6), Receipt::Session(2, 7)];
    for steps in steps(Some(Leaving { to: 3, tag: 8 }), commands) {
        assert!(matches!(&steps[0], Import::Session(it) if it.is_leaving && it.inbound.values().eq(&[9])));
        let left = Import::HandedOver { client_id: "c".into(), target: 3, receipt: Receipt::Session(1, 8) };
        assert_eq!(steps[1..], [Import::Receipts(receipts.into()), left]);
    }
}

#[test]
fn a_queue_longer_than_the_packet_identifiers_is_read_whole() {
    let (qos, topic, payload) = (QoS::ExactlyOnce, "t".into(), "m".into());
    let packet = Packet { dup: false, retain: false, qos, topic, packet_id: None, payload, properties: None };
    let message = &encode_message(&From::from_system(Id::from(1, "p".into())), &packet.into()).unwrap();
    let recipients = (0..50_000).map(|seq| (1, Owed::new(1, seq, 2, false, None))).collect();
    for steps in steps(None, vec![Command::Publish { id: 1, expires_at: 0, recipients, inbound: None, message }]) {
        let Import::Session(session) = &steps[1] else { panic!("no session") };
        let count = |stage| session.queue.iter().filter(|item| item.stage == stage).count();
        assert_eq!([Stage::PerhapsSent, Stage::Queued].map(count), [2, 49_998]);
    }
}
