//! The faults, and the unreliable network and leader between the nodes and the log.

use ciqadamq_session_state::Record;
use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::Coverage;
use crate::cluster::{Cluster, Replica, Store};

pub const SITUATIONS: &[&str] =
    &["crash", "lost disk", "pause", "partition", "no quorum", "snapshot", "node down", "repeat", "lost proposal"];

#[derive(Clone, Copy, PartialEq)]
enum Health {
    Up,
    Crashed,
    Paused,
    /// The node serves its clients but cannot reach the log.
    Partitioned,
}

pub struct Faults {
    health: Vec<Health>,
    /// Each node's last snapshot. A restart replays the log from there.
    disks: Vec<Store>,
    /// Batches that arrive late, possibly after the death of their sender.
    delayed: Vec<Vec<Record>>,
    is_healed: bool,
    pub coverage: Coverage,
}

impl Faults {
    pub fn new(nodes: usize) -> Self {
        let (health, disks) = (0..nodes).map(|_| (Health::Up, Store::default())).unzip();
        Self { health, disks, delayed: Vec::new(), is_healed: false, coverage: Coverage::new() }
    }

    pub fn inject(&mut self, rng: &mut SmallRng, cluster: &mut Cluster) {
        let node = rng.random_range(0..self.health.len());
        if self.health[node] != Health::Up {
            if rng.random_bool(0.2) {
                self.recover(rng, cluster, node);
            }
            return;
        }
        for (name, health) in
            [("crash", Health::Crashed), ("pause", Health::Paused), ("partition", Health::Partitioned)]
        {
            if self.happens(rng, name, 0.012) {
                self.health[node] = health;
                cluster.replicas[node].is_running = health == Health::Partitioned;
                return;
            }
        }
        if rng.random_bool(0.02) {
            self.disks[node] = cluster.replicas[node].store.snapshot();
        }
    }

    pub fn heal(&mut self, rng: &mut SmallRng, cluster: &mut Cluster) {
        self.is_healed = true;
        (0..self.health.len()).for_each(|node| self.recover(rng, cluster, node));
    }

    /// Commits at most one entry, and lets the replicas follow at their own pace.
    pub fn replicate(&mut self, rng: &mut SmallRng, cluster: &mut Cluster) {
        let up: Vec<_> = (0..self.health.len()).filter(|node| self.health[*node] == Health::Up).collect();
        let mut records = Vec::new();
        for (node, replica) in cluster.replicas.iter_mut().enumerate().filter(|(_, replica)| replica.is_running) {
            let batch = replica.poll(cluster.now);
            if !batch.is_empty() && up.contains(&node) {
                if self.happens(rng, "repeat", 0.1) {
                    self.delayed.push(batch.clone());
                }
                if !self.happens(rng, "lost proposal", 0.05) {
                    records.extend(batch);
                }
            }
        }
        if up.len() <= self.health.len() / 2 {
            *self.coverage.entry("no quorum").or_default() += 1;
            return;
        }
        if !up.contains(&cluster.leader) {
            cluster.leader = *up.choose(rng).unwrap();
            up.iter().for_each(|node| cluster.replicas[*node].node.retry());
        }
        records.extend(self.delayed.extract_if(.., |_| rng.random_bool(0.05)).flatten());
        let leader = &cluster.replicas[cluster.leader].store.state;
        for process in leader.live_processes() {
            // The failure detector is sometimes wrong.
            if self.happens(rng, "node down", if up.contains(&(process.node as usize)) { 0.001 } else { 0.08 }) {
                records.push(Record::NodeDown(process));
            }
        }
        if leader.next_deadline().is_some_and(|at| at <= cluster.now) {
            records.push(Record::Expire(2));
        }
        if !records.is_empty() || leader.has_work() {
            cluster.commit(records);
        }
        for node in up {
            let lag = cluster.head.state.applied() - cluster.replicas[node].store.state.applied();
            if self.happens(rng, "snapshot", if lag > 8 { 0.3 } else { 0.005 }) {
                cluster.install(node);
            }
            while rng.random_bool(0.75) && cluster.apply(node) {}
        }
    }

    fn recover(&mut self, rng: &mut SmallRng, cluster: &mut Cluster, node: usize) {
        if self.health[node] == Health::Crashed {
            if self.happens(rng, "lost disk", 0.3) {
                self.disks[node] = Store::default();
            }
            cluster.replicas[node] = Replica::start(node, rng.random(), self.disks[node].snapshot());
        }
        (self.health[node], cluster.replicas[node].is_running) = (Health::Up, true);
    }

    fn happens(&mut self, rng: &mut SmallRng, name: &'static str, probability: f64) -> bool {
        let happens = !self.is_healed && rng.random_bool(probability);
        if happens {
            *self.coverage.entry(name).or_default() += 1;
        }
        happens
    }
}
