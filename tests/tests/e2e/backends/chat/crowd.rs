//! Two hundred users on three nodes, whose devices freeze, vanish, move and lose their node.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::{Publish, Value, id::CORRELATION_DATA};
use ciqadamq_tests::{Account, BrokerOptions, Client, Cluster, Outcome, Random, Role, Version, eventually_within};

const USERS: usize = 200;
const THREADS: usize = 10;
const ROUNDS: usize = 4;
const PATIENCE: Duration = Duration::from_secs(60);

struct Person {
    account: Account,
    devices: [Option<Client>; 2],
    random: Random,
    /// The ids of the messages for this user that the broker has acknowledged.
    sent: Vec<String>,
}

impl Person {
    fn connect(&mut self, cluster: &Cluster, nodes: &[u8], device: usize) -> &mut Client {
        let node = &cluster[nodes[self.random.below(nodes.len() as u64) as usize]];
        let client_id = format!("{}-{device}", self.account.userid);
        self.devices[device].insert(node.resume_session(&self.account, &client_id))
    }

    /// Sends this user a message, and lets each device do something. A device that does nothing is frozen.
    fn round(&mut self, cluster: &Cluster, nodes: &[u8], backend: &mut Client, round: usize) {
        let id = format!("{}-{round}", self.account.userid);
        let message = Publish::new(format!("chat/{}/m", self.account.userid), "hello", 1)
            .with(CORRELATION_DATA, Value::Bytes(id.clone().into()));
        if backend.publish(&message) == Outcome::Acked(0) {
            self.sent.push(id);
        }
        for device in 0..2 {
            match (self.random.below(6), self.devices[device].take()) {
                (0, Some(client)) => client.cut(),
                (1, _old) => {
                    self.connect(cluster, nodes, device);
                }
                (2 | 3, Some(mut client)) => {
                    while client.message_within(Duration::from_millis(20)).is_ok() {}
                    self.devices[device] = Some(client);
                }
                (_, client) => self.devices[device] = client,
            }
        }
    }
}

#[test]
fn every_acknowledged_message_ends_in_a_receipt_or_a_push_event_across_a_lost_node() {
    let mut cluster = Cluster::start(3, |_| BrokerOptions::new().set("events.push_wait_secs", 2));
    cluster.wait_session_voters(&[1, 2, 3]);
    let [leader, second, third] = cluster.by_role(Role::Leader);
    let root = cluster[second].superuser("root");
    // The worker is offline until the end, so QoS 1 never redelivers an event to it.
    let filters = ["$share/push/$events/offline/+", "$share/push/$events/delivered/+"];
    cluster[second].leave_session(&root, "worker", &filters);
    let mut random = Random::from_env();
    let mut people: Vec<_> = (0..USERS)
        .map(|number| Person {
            account: cluster[second].user(&format!("u{number}")),
            devices: [None, None],
            random: random.fork(),
            sent: Vec::new(),
        })
        .collect();

    for round in 0..ROUNDS {
        // The leader dies with half of the rounds to go, while waits are running.
        if round == ROUNDS / 2 {
            cluster.kill(leader);
        }
        let nodes = &[second, third, leader][..if round < ROUNDS / 2 { 3 } else { 2 }];
        let (cluster, root) = (&cluster, &root);
        thread::scope(|scope| {
            for (number, people) in people.chunks_mut(USERS / THREADS).enumerate() {
                scope.spawn(move || {
                    let connect = root.connect(Version::V5, &format!("backend{number}"));
                    let mut backend = cluster[nodes[number % 2]].connect_when_available(&connect).0;
                    for person in people {
                        let filter = format!("chat/{}/#", person.account.userid);
                        for device in (0..2).filter(|_| round == 0) {
                            person.connect(cluster, nodes, device).subscribe(&[&filter]);
                        }
                        person.round(cluster, nodes, &mut backend, round);
                    }
                });
            }
        });
    }

    let mut open: BTreeSet<&String> = people.iter().flat_map(|person| &person.sent).collect();
    assert!(open.len() > USERS * (ROUNDS - 1), "only {} messages were acknowledged", open.len());
    let mut worker = cluster[third].resume_session(&root, "worker");
    let mut seen = BTreeSet::new();
    let mut reasons = BTreeMap::<String, usize>::new();
    eventually_within(PATIENCE, "every message has an event", || {
        while let Ok(message) = worker.message_within(Duration::from_millis(500)) {
            let kind = message.topic.split('/').nth(1).unwrap();
            let event = message.event(kind);
            let id = event["correlation_data"].as_str().unwrap().to_owned();
            assert_eq!(id.split('-').next(), event["userid"].as_str());
            *reasons.entry(event["reason"].as_str().unwrap_or(kind).into()).or_default() += 1;
            open.remove(&id);
            assert!(seen.insert((kind.to_owned(), id)), "a second event: {event}");
        }
        open.is_empty().then_some(())
    });
    println!("{reasons:?}");
    assert!(reasons.keys().eq(["delivered", "disconnected", "offline", "timeout"]), "{reasons:?}");
}
