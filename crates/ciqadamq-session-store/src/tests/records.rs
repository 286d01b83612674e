//! Records that the data directories of the release do not contain.

use ciqadamq_session_state::{Import, Receipt, Stage};

use super::Saved;
use super::replica::{Replica, steps};
use crate::clock::now;
use crate::reader::Reader;

fn imported(stores: &[Saved]) -> Replica {
    Replica::default().import(&steps(stores))
}

/// An online session with a Receive Maximum of 2 has five messages.
#[test]
fn the_start_of_an_online_sessions_queue_counts_as_sent() {
    for store in Saved::twice("online-queue") {
        let replica = imported(&[store]);
        let session = replica.state.session("c").unwrap();
        assert_eq!((session.in_flight().len(), session.queued()), (2, 3));
    }
}

/// Two sessions have messages at QoS 2, 1, 2, 2 and 2. The online one has a Receive Maximum of 2, and was sent the first.
#[test]
fn only_qos_2_messages_within_the_receive_maximum_may_have_been_sent() {
    for store in Saved::twice("perhaps-sent") {
        let reader = Reader::open(&store.dir).unwrap().unwrap();
        let marks = reader.sessions().map(|it| Vec::from_iter(it.queue.iter().map(|owed| owed.perhaps_sent)));
        assert_eq!(Vec::from_iter(marks), [[false, false, true, true, false], [false; 5]]);
    }
}

#[test]
fn an_online_session_counts_as_offline_from_the_first_missed_heartbeat() {
    let store = Saved::new("online-queue");
    let (_, segment) = super::segments(&store.dir.join("log")).pop().unwrap();
    // A frame's content starts with its time. All frames of this store were written within a second.
    let time_at = crate::journal::HEADER as usize + crate::journal::FRAME;
    let written_at = i64::from_le_bytes(std::fs::read(segment).unwrap()[time_at..][..8].try_into().unwrap());
    let missed_at = (written_at + crate::reader::HEARTBEAT_MILLIS).min(now());
    let reader = Reader::open(&store.dir).unwrap().unwrap();
    let since = reader.sessions().next().unwrap().record.disconnected_at.unwrap();
    assert!((missed_at..missed_at + 1000).contains(&since), "{since} instead of {missed_at}");
}

/// A session has `t`, `$share/a/t` and `$share/b/t`.
#[test]
fn one_filter_keeps_its_shared_and_unshared_subscriptions() {
    for store in Saved::twice("shared-filters") {
        let route = imported(&[store]).state.route("t", "p");
        assert_eq!((route.recipients.len(), route.shares.len()), (1, 2));
    }
}

/// The store has an arriving, an expired and an unreadable session, and unreadable messages in an outbox and a queue.
#[test]
fn incomplete_expired_and_unreadable_records_do_not_stop_the_import() {
    for store in Saved::twice("unreadable") {
        let mut replica = imported(&[store]);
        assert_eq!(replica.state.session_count(), 1);
        assert_eq!(replica.resume("c"), ["m"]);
    }
}

/// The second node has messages on `a`, `b` and `c`. On the first, `a` was cleared later, a later `b` has expired, and
/// `c` was cleared earlier.
#[test]
fn a_cleared_or_expired_retained_message_overrides_an_older_copy() {
    for stores in Saved::twice("retained-cleared").into_iter().zip(Saved::twice("retained-set")) {
        let replica = imported(&<[Saved; 2]>::from(stores));
        assert_eq!(replica.state.all_retained().map(|(topic, _)| topic).collect::<Vec<_>>(), ["c"]);
    }
}

#[test]
fn receipts_and_hand_overs_are_read() {
    let receipts = [Receipt::Letter(2, 3, 4), Receipt::Origin(2, 5), Receipt::Origin(2, 6), Receipt::Session(2, 7)];
    for store in Saved::twice("receipts") {
        let steps: Vec<_> = steps(&[store]).into_iter().map(|(_, step)| step).collect();
        assert!(matches!(&steps[0], Import::Session(it) if it.is_leaving && it.inbound.values().eq(&[9])));
        let left = Import::HandedOver { client_id: "c".into(), target: 3, receipt: Receipt::Session(1, 8) };
        assert_eq!(steps[1..4], [Import::Receipts(receipts.into()), Import::SessionsDone, left]);
    }
}

#[test]
fn a_queue_longer_than_the_packet_identifiers_is_read_whole() {
    for store in Saved::twice("long-queue") {
        let (_, Import::Session(session)) = &steps(&[store])[1] else { panic!("no session") };
        let count = |stage| session.queue.iter().filter(|item| item.stage == stage).count();
        assert_eq!([Stage::PerhapsSent, Stage::Queued].map(count), [2, 49_998]);
    }
}
