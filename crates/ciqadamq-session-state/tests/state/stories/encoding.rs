//! The formats of version 1: entries, records and snapshots.

use super::import::{content, outbox, session};
use super::*;

/// A history with every kind of record, command and request.
fn sample() -> Cluster {
    let mut cluster = Cluster::new(2);
    let stored = Import::Session(session("old", &[(1, 9, Stage::Sent)]));
    let value = Import::Retained { message: retained("r", "secret"), created_at: cluster.now };
    for step in [content(1), stored, value, Import::SessionsDone, outbox(1, 0), Import::Done] {
        cluster.import(0, step).unwrap();
    }
    let client = cluster.subscriber(0, Attach { will: will("secret", 0), ..persistent("c") }, "$share/w/t");
    let inbound = Some(Inbound { packet_id: id(1), fingerprint: 2 });
    cluster.request(client, Request::Publish(Box::new(message("t", Q2, "secret")), inbound)).unwrap();
    cluster.request(client, Request::Release(id(1))).unwrap();
    cluster.request(client, Request::Unsubscribe(subscription("t", Q1).key)).unwrap();
    cluster.drain(client);
    cluster.detach(client, LOST);
    let client = cluster.connect(1, clean("ended")).unwrap();
    cluster.request(client, Request::End { publish_will: true }).unwrap();
    cluster.mark_down(1);
    cluster.connect(0, Attach { will: will("secret", 3), window: id(1), ..persistent("c") }).unwrap();
    cluster.publish_numbers("t", Q1, 2);
    let before = ciqadamq_core::Revision(2);
    cluster.propose(0, Command::Revoke { username: "other".into(), before, clear_retained: true }).unwrap();
    cluster.advance(1);
    cluster
}

#[test]
fn the_formats_change_only_with_their_version() {
    let digest = |bytes: Vec<u8>| bytes.into_iter().fold(0_u64, |sum, byte| sum.wrapping_mul(257) ^ u64::from(byte));
    let cluster = sample();
    let log = digest(cluster.log.iter().flat_map(|(entry, _)| entry.encode(GROUP).unwrap()).collect());
    let snapshot = digest(cluster.head.state.encode(GROUP).unwrap());
    assert_eq!((FORMAT_VERSION, log, snapshot), (1, 16084431969049403174, 15888134428724330491));
}

#[test]
fn records_survive_the_way_to_the_leader() {
    let records: Vec<_> = sample().log.into_iter().flat_map(|(entry, _)| entry.records).collect();
    let bytes = Record::encode_all(GROUP, &records).unwrap();
    let header = Record::encode_all(GROUP, &[]).unwrap().len();
    assert_eq!(bytes.len(), header + records.iter().map(Record::encoded_len).sum::<usize>());
    assert_eq!(Record::decode_all(GROUP, &bytes), Ok(records));
}

#[test]
fn foreign_and_incomplete_data_is_refused() {
    let mut bytes = sample().head.state.encode(GROUP).unwrap();
    assert_eq!(State::decode(RaftGroupId(8), &bytes), Err(EncodingError::Group(GROUP)));
    assert_eq!(Entry::decode(GROUP, &bytes), Err(EncodingError::Damaged("wrong tag")));
    assert!((0..bytes.len()).all(|len| State::decode(GROUP, &bytes[..len]).is_err()));
    bytes.push(0);
    assert_eq!(State::decode(GROUP, &bytes), Err(EncodingError::Damaged("trailing bytes")));
    bytes[4] = 99;
    assert_eq!(State::decode(GROUP, &bytes), Err(EncodingError::Version(99)));
}

#[test]
fn content_stays_out_of_snapshots_and_debug_output() {
    assert!(!sample().head.state.encode(GROUP).unwrap().windows(6).any(|bytes| bytes == b"secret"));
    assert_eq!(format!("{:?}", message("t", Q1, "secret").content), "Blob(6 bytes)");
}
