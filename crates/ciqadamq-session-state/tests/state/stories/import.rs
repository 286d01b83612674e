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
    Import::Outbox(letter(number, target, Some("t")))
}

/// A letter from node 0 to the client `c`.
fn letter(number: u64, target: NodeId, filter: Option<&str>) -> Letter {
    let key = filter.map(|filter| subscription(filter, Q2).key);
    let addressees = vec![Addressee { client_id: "c".into(), key, qos: Q2, retain: false, subscription_ids: vec![] }];
    let receipt = Receipt::Letter(0, 7, number);
    Letter { number, target, receipt, origin: None, is_repeat: false, published_at: 5000, addressees }
}

/// A session of `c` with messages that were not sent.
fn created(at: Millis, numbers: &[u64]) -> ImportedSession {
    let queue: Vec<_> = numbers.iter().map(|number| (*number, *number as u16, Stage::Queued)).collect();
    ImportedSession { created_at: at, connected_at: at, ..session("c", &queue) }
}

/// Imports two nodes in both orders, then node 0's outboxes, each step twice. Returns the messages of a session.
fn merged(nodes: [Vec<Import>; 2], outboxes: &[Import], client_id: &str) -> Option<Vec<String>> {
    let [first, second] = [[0, 1], [1, 0]].map(|order| {
        let mut cluster = Cluster::new(2);
        let mut twice = |node, steps: &[Import]| {
            steps.iter().chain(steps).for_each(|step| assert!(cluster.import(node, step.clone()).is_ok(), "{step:?}"));
        };
        for node in order {
            twice(node, &[1, 2, 3, 4, 5].map(content));
            twice(node, &nodes[node]);
            twice(node, &[Import::SessionsDone]);
        }
        twice(1, &[Import::Done]);
        twice(0, outboxes);
        twice(0, &[Import::Done, Import::Open]);
        let client = cluster.connect(0, persistent(client_id)).unwrap();
        let texts = cluster.drain(client);
        assert!(cluster.head.payloads.is_empty());
        client.is_present.then_some(texts)
    });
    assert_eq!(first, second);
    first
}

#[test]
fn an_import_keeps_packet_identifiers_wherever_it_is_interrupted() {
    let stored = session("c", &[(0, 49_140, Stage::Received), (1, 49_151, Stage::Sent), (2, 3, Stage::Queued)]);
    let steps = [
        content(1),
        content(2),
        Import::Session(stored),
        Import::SessionsDone,
        content(3),
        outbox(3, 0),
        Import::Done,
        Import::Open,
    ];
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
fn an_import_prefers_a_live_session_to_a_leaving_one_and_then_the_newest() {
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
fn steps_out_of_order_are_refused() {
    let mut cluster = Cluster::new(1);
    assert_eq!(cluster.import(0, Import::Session(created(0, &[1]))), Err(Refusal::OutOfOrder));
    cluster.import(0, content(1)).unwrap();
    assert_eq!(cluster.import(0, outbox(1, 1)), Err(Refusal::OutOfOrder));
}

#[test]
fn a_letter_reaches_only_the_session_that_it_was_addressed_to() {
    let letters = [letter(1, 1, Some("t")), letter(2, 1, None), letter(3, 1, Some("other"))].map(Import::Outbox);
    for node in 0..2 {
        for (created_at, expected) in [(0, &["m1", "m2"][..]), (9000, &[])] {
            let mut nodes = [vec![], vec![]];
            nodes[node].push(Import::Session(created(created_at, &[])));
            assert_eq!(merged(nodes, &letters, "c").unwrap(), expected);
        }
    }
    assert_eq!(merged([vec![Import::Session(session("d", &[]))], vec![]], &letters, "d").unwrap(), NOTHING);
}

#[test]
fn a_letter_that_has_arrived_is_not_queued_again() {
    let origin = Receipt::Origin(0, 9);
    let repeat = Import::Outbox(Letter { origin: Some(origin), is_repeat: true, ..letter(2, 1, None) });
    let letters = [outbox(1, 1), repeat, outbox(3, 1)];
    let target = vec![Import::Session(created(0, &[])), Import::Receipts(vec![Receipt::Letter(0, 7, 1), origin])];
    assert_eq!(merged([vec![], target], &letters, "c").unwrap(), ["m3"]);
    let moved = vec![Import::Session(created(0, &[1, 2]))];
    assert_eq!(merged([moved, vec![]], &letters, "c").unwrap(), ["m1", "m2", "m3"]);
}

#[test]
fn a_shared_letter_goes_to_its_member_or_else_to_the_group() {
    let filter = "$share/w/t";
    let member =
        |name| Import::Session(ImportedSession { subscriptions: vec![subscription(filter, Q2)], ..session(name, &[]) });
    let letters = [Import::Outbox(letter(1, 1, Some(filter)))];
    for name in ["c", "d"] {
        assert_eq!(merged([vec![], vec![member(name)]], &letters, name).unwrap(), ["m1"]);
    }
    let replaced = vec![Import::Session(created(9000, &[])), Import::CleanStart("c".into())];
    assert_eq!(merged([replaced, vec![member("c"), member("d")]], &letters, "d").unwrap(), ["m1"]);
}

#[test]
fn a_new_session_takes_the_old_queue_only_if_the_same_user_asked_to_resume() {
    let old = session("c", &[(1, 1, Stage::Sent), (2, 2, Stage::PerhapsSent), (3, 3, Stage::Queued)]);
    let result = |new| merged([new, vec![Import::Session(old.clone())]], &[outbox(4, 1)], "c").unwrap();
    let new = created(9000, &[5]);
    assert_eq!(result(vec![Import::Session(new.clone())]), ["m2", "m3", "m4", "m5"]);
    assert_eq!(result(vec![Import::Session(new.clone()), Import::CleanStart("c".into())]), ["m5"]);
    let owner = Owner { username: "other".into(), ..Owner::default() };
    assert_eq!(result(vec![Import::Session(ImportedSession { owner, ..new })]), ["m5"]);
}

#[test]
fn a_leaving_session_survives_only_if_its_target_had_not_accepted_it() {
    let leaving = vec![Import::Session(ImportedSession { is_leaving: true, ..created(0, &[1]) })];
    let receipt = Receipt::Session(0, 42);
    let steps = [Import::HandedOver { client_id: "c".into(), target: 1, receipt }];
    assert_eq!(merged([leaving.clone(), vec![]], &steps, "c").unwrap(), ["m1"]);
    assert_eq!(merged([leaving, vec![Import::Receipts(vec![receipt])]], &steps, "c"), None);
}

#[test]
fn a_late_member_displaces_no_session_and_restores_no_retained_message() {
    let mut cluster = Cluster::new(2);
    for step in [Import::SessionsDone, Import::Done, Import::Open] {
        assert!(!cluster.head.state.is_open());
        cluster.import(0, step).unwrap();
    }
    let client = cluster.connect(0, persistent("c")).unwrap();
    let old = ImportedSession { owner: persistent("c").owner, connected_at: Millis::MAX, ..created(-1, &[1]) };
    let cleared = Import::Retained { message: retained("a", "old"), created_at: cluster.now };
    for step in [content(1), Import::Session(old), Import::Session(session("d", &[])), cleared, Import::Done] {
        cluster.import(1, step).unwrap();
    }
    assert_eq!(cluster.drain(client), ["m1"]);
    assert!(cluster.head.state.is_open() && cluster.head.state.session("d").is_some());
    assert!(cluster.head.payloads.is_empty());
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
