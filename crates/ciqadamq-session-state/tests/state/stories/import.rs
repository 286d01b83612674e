//! The import of unreplicated stores.

use super::*;

impl Cluster {
    pub(super) fn import(&mut self, node: usize, step: Import) -> Outcome {
        self.propose(node, Command::Import(Box::new(step)))
    }
}

pub(super) fn content(number: u64) -> Import {
    Import::Message { number, message: message("t", Q2, &format!("m{number}")), expires_at: Millis::MAX }
}

pub(super) fn session(client_id: &str, queue: &[(u64, u16, Stage)]) -> ImportedSession {
    let item = |&(number, packet_id, stage)| ImportedDelivery {
        number,
        packet_id: id(packet_id),
        stage,
        qos: Q2,
        retain: false,
        subscription_ids: vec![],
    };
    ImportedSession {
        client_id: client_id.into(),
        expiry_secs: 60,
        subscriptions: vec![subscription("t", Q2)],
        queue: queue.iter().map(item).collect(),
        inbound: [(id(5), 77)].into(),
        ..ImportedSession::default()
    }
}

pub(super) fn outbox(number: u64, target: NodeId) -> Import {
    Import::Outbox { number, topic: "t".into(), publisher: "p".into(), target, shares: vec![] }
}

#[test]
fn an_import_keeps_packet_identifiers_wherever_it_is_interrupted() {
    let stored = session("c", &[(0, 49_140, Stage::Received), (1, 49_151, Stage::Sent), (2, 3, Stage::Queued)]);
    let steps =
        [content(1), content(2), Import::Session(stored), Import::SessionsDone, content(3), outbox(3, 0), Import::Done];
    for done in 0..=steps.len() {
        let mut cluster = Cluster::new(1);
        for run in [&steps[..done], &steps] {
            run.iter().for_each(|step| assert!(cluster.import(0, step.clone()).is_ok()));
            cluster.restart(0);
        }
        assert_eq!(cluster.head.state.import_phase(0), ImportPhase::Done);
        let client = cluster.connect(0, persistent("c")).unwrap();
        assert_eq!(cluster.packets(client), ["PUBREL #49140", "m1 q2 #49151 dup", "m2 q2 #3", "m3 q2 #4"]);
        assert_eq!(cluster.request(client, Request::Release(id(5))), Ok(Reply::Existed(true)));
        let client = cluster.connect(0, persistent("c")).unwrap();
        cluster.drain(client);
        assert!(cluster.head.payloads.is_empty());
    }
}

#[test]
fn a_packet_identifier_is_not_reused_while_it_is_in_flight() {
    let mut cluster = Cluster::new(1);
    cluster.import(0, content(1)).unwrap();
    cluster.import(0, Import::Session(session("c", &[(1, 1, Stage::Sent), (1, PACKET_IDS, Stage::Queued)]))).unwrap();
    let client = cluster.connect(0, persistent("c")).unwrap();
    cluster.publish(message("t", Q1, "next")).unwrap();
    assert_eq!(cluster.packets(client), ["m1 q2 #1 dup", "m1 q2 #49151"]);
    let Replica { store, node, .. } = &mut cluster.replicas[0];
    node.settled(&store.state, client.id, id(1), Q2).unwrap();
    cluster.settle();
    assert_eq!(cluster.packets(client), ["next q1 #1"]);
}

#[test]
fn a_live_session_beats_a_leaving_one_and_then_the_newest_wins() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut cluster = Cluster::new(3);
        for node in order {
            let (is_leaving, connected_at) = [(false, 10), (false, 20), (true, 30)][node];
            let stored = session("c", &[(node as u64, 1, Stage::Queued)]);
            cluster.import(node, content(node as u64)).unwrap();
            cluster.import(node, Import::Session(ImportedSession { is_leaving, connected_at, ..stored })).unwrap();
        }
        let client = cluster.connect(0, persistent("c")).unwrap();
        let late = ImportedSession { connected_at: 99, ..session("c", &[]) };
        assert_eq!(cluster.import(0, Import::Session(late)), Ok(Reply::Duplicate));
        assert_eq!(cluster.drain(client), ["m1"], "{order:?}");
    }
}

#[test]
fn an_outbox_follows_all_sessions_and_reaches_only_those_of_its_target() {
    let mut cluster = Cluster::new(2);
    assert_eq!(cluster.import(0, Import::Session(session("0", &[(1, 1, Stage::Sent)]))), Err(Refusal::OutOfOrder));
    cluster.import(0, content(1)).unwrap();
    for node in 0..2 {
        cluster.import(node, Import::Session(session(&node.to_string(), &[]))).unwrap();
        assert_eq!(cluster.import(0, outbox(1, 1)), Err(Refusal::OutOfOrder));
        cluster.import(node, Import::SessionsDone).unwrap();
    }
    cluster.import(1, Import::Done).unwrap();
    cluster.import(0, outbox(1, 1)).unwrap();
    assert_eq!(["0", "1"].map(|name| cluster.head.state.session(name).unwrap().queued()), [0, 1]);
}

#[test]
fn the_newest_retained_message_or_deletion_wins() {
    let mut cluster = Cluster::new(1);
    let cleared = Message { retain: Retain::Clear, ..message("b", Q1, "") };
    for (message, created_at) in [
        (retained("a", "1"), 1),
        (retained("a", "3"), 3),
        (retained("a", "2"), 2),
        (cleared, 2),
        (retained("b", "1"), 1),
    ] {
        cluster.import(0, Import::Retained { message, created_at }).unwrap();
    }
    assert_eq!(cluster.head.payloads.values().collect::<Vec<_>>(), ["3"]);
}
