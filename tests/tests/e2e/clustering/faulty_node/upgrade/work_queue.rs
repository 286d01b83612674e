//! A declared group collects a backlog during an upgrade, and is a work queue as soon as all nodes allow that.

use ciqadamq_tests::chatsync::{PATH, SHARED, TOPIC};
use ciqadamq_tests::mqtt::kind;
use ciqadamq_tests::{Account, Broker, Cluster, eventually};
use serde_json::json;

/// The first cluster version with work queues.
pub const WORK_QUEUES: i64 = 8;

pub struct Backlog {
    worker: Account,
    senders: [Account; 2],
    /// The number of each sender's messages.
    rounds: usize,
    starts_as_work_queue: bool,
}

impl Backlog {
    pub fn declare(node: &Broker, cluster_version: i64) -> Self {
        let starts_as_work_queue = cluster_version >= WORK_QUEUES;
        let declaration = if starts_as_work_queue { json!({"work": {}}) } else { json!({}) };
        assert_eq!(node.rest.put(PATH, &declaration).status, 201);
        let senders = ["first-sender", "second-sender"].map(|userid| node.user(userid));
        let mut backlog = Self { worker: node.superuser("queue-worker"), senders, rounds: 0, starts_as_work_queue };
        backlog.send(node);
        backlog
    }

    /// Adds messages through each node. None may accept a work queue, unless the first cluster version did.
    pub fn grow(&mut self, cluster: &Cluster) {
        for node in cluster.nodes() {
            let response = node.rest.put(PATH, &json!({"work": {}}));
            assert_eq!(response.status, if self.starts_as_work_queue { 200 } else { 503 }, "{}", response.text());
            self.send(node);
        }
    }

    pub fn make_work_queue(&mut self, node: &Broker) {
        assert_eq!(node.rest.put(PATH, &json!({"work": {}})).status, 200);
        self.send(node);
    }

    /// Checks that each sender has one lane, with its old and new messages in order.
    pub fn check(&self, cluster: &Cluster) {
        let mut slow = cluster[1].clean_client(&self.worker, "slow-worker");
        slow.auto_ack = false;
        slow.subscribe(&[SHARED]);
        // Either lane may have the first turn, because a group that becomes a work queue adopts its newest message first.
        let first = slow.message();
        let [one, other] = &self.senders;
        let (held, free) = if first.text() == text(one, 0) { (one, other) } else { (other, one) };
        assert_eq!(first.text(), text(held, 0));

        let mut fast = cluster[3].clean_client(&self.worker, "fast-worker");
        fast.subscribe(&[SHARED]);
        for round in 0..self.rounds {
            fast.expect(TOPIC, &text(free, round));
        }
        fast.disconnect();
        eventually("one worker is left", || (cluster[1].rest.group("workers")["members"] == 1).then_some(()));

        slow.auto_ack = true;
        slow.ack(kind::PUBACK, first.packet_id.unwrap());
        for round in 1..self.rounds {
            slow.expect(TOPIC, &text(held, round));
        }
        assert_eq!(cluster[1].rest.group("workers")["backlog"], 0);
    }

    fn send(&mut self, node: &Broker) {
        for sender in &self.senders {
            node.clean_client(sender, "").publish_ok(TOPIC, &text(sender, self.rounds), 1);
        }
        self.rounds += 1;
    }
}

fn text(sender: &Account, round: usize) -> String {
    format!("{} {round}", sender.userid)
}
