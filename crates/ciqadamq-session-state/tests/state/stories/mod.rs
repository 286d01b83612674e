//! Direct tests, on a cluster that runs each call to completion.

mod encoding;
mod failover;
mod import;
mod queues;
mod registry;
mod restore;
mod subscriptions;

use std::num::NonZeroU16;

use ciqadamq_session_state::*;

use crate::cluster::{Cluster, Replica, Store};
use crate::values::*;

type Outcome = Result<Reply, Refusal>;

const NOTHING: [&str; 0] = [];

#[derive(Debug, Clone, Copy, PartialEq)]
struct Client {
    node: usize,
    id: ConnectionId,
    is_present: bool,
    barrier: u64,
}

fn id(packet_id: u16) -> NonZeroU16 {
    packet_id.try_into().unwrap()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

impl Cluster {
    /// Runs until no running node has anything to apply or propose.
    fn settle(&mut self) {
        for _ in 0..100 {
            let mut records = Vec::new();
            for node in 0..self.replicas.len() {
                if self.replicas[node].is_running {
                    while self.apply(node) {}
                    records.extend(self.replicas[node].poll(self.now));
                }
            }
            if records.is_empty() {
                return drop(self.head.snapshot());
            }
            self.commit(records);
        }
        panic!("the cluster does not settle");
    }

    fn advance(&mut self, millis: Millis) {
        self.now += millis;
        self.commit(vec![Record::Expire(1000)]);
        self.settle();
    }

    fn stop(&mut self, node: usize) {
        self.replicas[node].is_running = false;
        self.leader = self.replicas.iter().position(|replica| replica.is_running).unwrap();
    }

    fn mark_down(&mut self, node: usize) {
        self.commit(vec![Record::NodeDown(self.replicas[node].process)]);
        self.settle();
    }

    fn resume(&mut self, node: usize) {
        self.replicas[node].is_running = true;
        self.settle();
    }

    /// Starts a new process with an empty disk and a lower boot number.
    fn restart(&mut self, node: usize) {
        self.replicas[node] = Replica::start(node, self.replicas[node].process.boot - 1, Store::default());
        self.settle();
    }

    fn connack(&mut self, node: usize, id: ConnectionId) -> Result<Client, Refusal> {
        self.settle();
        let result = self.replicas[node].events.iter().find_map(|event| match *event {
            Event::Accepted { connection, is_present, barrier } if connection == id => {
                Some(Ok(Client { node, id, is_present, barrier }))
            }
            Event::Refused(connection, refusal) if connection == id => Some(Err(refusal)),
            _ => None,
        });
        result.unwrap()
    }

    fn connect(&mut self, node: usize, attach: Attach) -> Result<Client, Refusal> {
        let id = self.replicas[node].attach(attach).unwrap();
        self.connack(node, id)
    }

    fn subscriber(&mut self, node: usize, attach: Attach, filter: &str) -> Client {
        let client = self.connect(node, attach).unwrap();
        self.request(client, Request::Subscribe(subscription(filter, Q2))).unwrap();
        client
    }

    fn detach(&mut self, client: Client, detach: Detach) {
        self.replicas[client.node].node.detach(client.id, detach);
        self.settle();
    }

    fn was_closed(&self, client: Client, reason: CloseReason) -> bool {
        self.replicas[client.node].events.contains(&Event::Close(client.id, reason))
    }

    fn reply(&mut self, node: usize, sequence: u64) -> Outcome {
        self.settle();
        let outcome = self.replicas[node].events.iter().rev().find_map(|event| match *event {
            Event::Reply(number, outcome) if number == sequence => Some(outcome),
            _ => None,
        });
        outcome.unwrap()
    }

    fn request(&mut self, client: Client, request: Request) -> Outcome {
        let sequence = self.replicas[client.node].node.request(client.id, request).unwrap();
        self.reply(client.node, sequence)
    }

    fn propose(&mut self, node: usize, command: Command) -> Outcome {
        let sequence = self.replicas[node].node.submit(command).unwrap();
        self.reply(node, sequence)
    }

    fn publish(&mut self, message: Message) -> Outcome {
        self.propose(self.leader, Command::Publish(Box::new(message)))
    }

    fn publish_numbers(&mut self, topic: &str, qos: QoS, count: usize) {
        for text in numbers(count) {
            self.publish(message(topic, qos, &text)).unwrap();
        }
    }

    /// Describes the packets that are ready, and acknowledges none.
    fn packets(&mut self, client: Client) -> Vec<String> {
        let Replica { store, node, .. } = &mut self.replicas[client.node];
        let describe = |packet| match packet {
            Outbound::Release(id) => format!("PUBREL #{id}"),
            Outbound::Publish { delivery, packet_id, dup } => {
                let mut words = vec![store.payloads[&delivery.payload].clone(), format!("q{}", delivery.qos as u8)];
                words.extend(packet_id.map(|id| format!("#{id}")));
                words.extend(dup.then(|| "dup".into()));
                words.extend(delivery.retain.then(|| "retain".into()));
                words.extend(delivery.subscription_ids().iter().map(|id| format!("s{id}")));
                words.join(" ")
            }
        };
        std::iter::from_fn(|| node.poll_send(&store.state, client.id, true)).map(describe).collect()
    }

    /// Receives and acknowledges everything.
    fn drain(&mut self, client: Client) -> Vec<String> {
        let mut texts = Vec::new();
        loop {
            let Replica { store: Store { state, payloads }, node, .. } = &mut self.replicas[client.node];
            while let Some(packet) = node.poll_send(state, client.id, true) {
                match packet {
                    Outbound::Release(id) => assert!(node.settled(state, client.id, id, Q2).is_some()),
                    Outbound::Publish { delivery, packet_id, .. } => {
                        texts.push(payloads[&delivery.payload].clone());
                        assert!(packet_id.is_none_or(|id| match delivery.qos {
                            Q2 => node.received(state, client.id, id),
                            qos => node.settled(state, client.id, id, qos).is_some(),
                        }));
                    }
                }
            }
            let before = self.log.len();
            self.settle();
            if self.log.len() == before {
                return texts;
            }
        }
    }
}
