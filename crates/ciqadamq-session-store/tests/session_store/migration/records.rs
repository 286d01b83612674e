//! Records that the fixtures do not contain.

use ciqadamq_codec::{encode_message, encode_options};
use ciqadamq_session_store::{Recipient, SessionRecord, Store, StoreConfig};
use rmqtt::codec::types::Publish as Packet;
use rmqtt::types::{self, From, Id, Publish, Subscribe};
use tempfile::TempDir;

use super::*;

fn written(write: impl FnOnce(&Store)) -> TempDir {
    let dir = TempDir::new().unwrap();
    write(&Store::open(StoreConfig { segment_bytes: 1 << 20, ..StoreConfig::at(dir.path()) }).unwrap());
    dir
}

fn message(payload: &'static str, created_at: Millis) -> Vec<u8> {
    let (qos, topic, payload) = (types::QoS::ExactlyOnce, "t".into(), payload.into());
    let packet = Packet { dup: false, retain: false, qos, topic, packet_id: None, payload, properties: None };
    encode_message(&From::from_system(Id::from(1, "p".into())), &Publish::from(packet).create_time(created_at)).unwrap()
}

/// An online session without a stored connection.
fn record(client_id: &str) -> SessionRecord {
    SessionRecord { client_id: client_id.into(), expiry_secs: 3600, receive_maximum: 2, ..Default::default() }
}

fn queue(store: &Store, session: u64, message: &[u8], copies: usize) {
    let recipients = vec![Recipient { session, qos: 2, retain: false, subscription_ids: None }; copies];
    drop(store.publish(message, Millis::MAX, &recipients, None).unwrap());
}

#[test]
fn the_start_of_an_online_sessions_queue_counts_as_sent() {
    let dir = written(|store| queue(store, store.begin(record("c")), &message("m", 1), 5));
    let replica = Replica::default().import(&steps(&[dir]));
    let session = replica.state.session("c").unwrap();
    assert_eq!((session.in_flight().len(), session.queued()), (2, 3));
}

#[test]
fn one_filter_keeps_its_shared_and_unshared_subscriptions() {
    let dir = written(|store| {
        let session = store.begin(record("c"));
        for (key, filter) in [("t", "$share/a/t"), ("$share/b/t", "$share/b/t"), ("$share//t", "t")] {
            let options = Subscribe::from_v3(&filter.into(), types::QoS::AtLeastOnce, true, true).unwrap().opts;
            drop(store.subscribe(session, key, &encode_options(&options).unwrap()));
        }
    });
    let route = Replica::default().import(&steps(&[dir])).state.route("t", "p");
    assert_eq!((route.recipients.len(), route.shares.len()), (1, 2));
}

#[test]
fn incomplete_expired_and_unreadable_records_do_not_stop_the_import() {
    let dir = written(|store| {
        store.begin(SessionRecord { arriving: true, ..record("arriving") });
        store.begin(SessionRecord { disconnected_at: Some(0), ..record("expired") });
        store.begin(SessionRecord { connection: vec![9], ..record("unreadable") });
        queue(store, store.begin(record("\0outbox/2/1/1")), &[9], 1);
        let session = store.begin(record("c"));
        queue(store, session, &[9], 1);
        queue(store, session, &message("m", 1), 1);
    });
    let mut replica = Replica::default().import(&steps(&[dir]));
    assert_eq!(replica.state.session_count(), 1);
    assert_eq!(replica.resume("c"), ["m"]);
}

#[test]
fn a_cleared_or_expired_retained_message_overrides_an_older_copy() {
    let node = |messages: [(&'static str, Millis, Millis); 3]| {
        written(|store| {
            for (topic, (payload, created_at, expires_at)) in ["a", "b", "c"].into_iter().zip(messages) {
                drop(store.retain(topic, expires_at, &message(payload, created_at)).unwrap());
            }
        })
    };
    let dirs =
        [node([("", 2, Millis::MAX), ("expired", 3, 4), ("", 1, Millis::MAX)]), node([("m", 2, Millis::MAX); 3])];
    let replica = Replica::default().import(&steps(&dirs));
    assert_eq!(replica.state.all_retained().map(|(topic, _)| topic).collect::<Vec<_>>(), ["c"]);
}
