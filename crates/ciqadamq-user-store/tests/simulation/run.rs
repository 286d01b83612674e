//! One run: a cluster under changes, a fault, its repair, and the checks.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::simulation::{self, Safeguard, duration};
use ciqadamq_core::NodeId;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::faults::Fault;
use crate::workload::Workload;
use crate::world::World;

/// A healthy node acknowledges again within this time: an election, and the wait for a silent member.
const STALL_MAX: Duration = Duration::from_secs(5);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Small enough that a node which was down needs a snapshot.
const SNAPSHOT_EVERY: u64 = 30;

#[derive(Debug, PartialEq)]
pub enum Violation {
    Loss(String),
    DeletedUserServed {
        node: NodeId,
        name: String,
    },
    Stall {
        node: NodeId,
        time: Duration,
    },
    /// Replicas have differed, although no majority has forgotten anything.
    Divergence,
    NoRecovery(String),
    Panic,
}

pub struct Plan {
    pub seed: u64,
    pub nodes: u64,
    pub fault: Fault,
    pub hits_leader: bool,
    pub snapshot_every: u64,
    pub off: Vec<Safeguard>,
}

pub struct Outcome {
    pub violations: Vec<Violation>,
    /// All acknowledgements and their times.
    pub trace: Vec<(NodeId, Duration)>,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let fault = Fault::ALL[seed as usize % Fault::ALL.len()];
        let round = seed / Fault::ALL.len() as u64;
        let nodes = if fault.is_single() && round % 4 == 3 { 5 } else { 3 };
        Self { seed, nodes, fault, hits_leader: round % 3 != 1, snapshot_every: SNAPSHOT_EVERY, off: Vec::new() }
    }

    pub fn run(&self) -> Outcome {
        let run = simulation::run(self.seed, &self.off, async {
            let started = Instant::now();
            let world = World::new(self.nodes, self.snapshot_every);
            let is_connected = self.fault.keeps_links();
            let workload = Arc::new(Workload { world: world.clone(), ledger: Mutex::default(), is_connected });
            let mut violations = match timeout(RECOVERY_TIMEOUT, self.exercise(&workload)).await {
                Ok(violations) => violations,
                Err(_) => vec![Violation::NoRecovery(world.describe())],
            };
            join_all(world.ids().map(|id| world.kill(id))).await;
            let mut ledger = workload.ledger.lock();
            violations.append(&mut ledger.violations);
            match (self.fault == Fault::MajorityForgets, world.divergences() > 0) {
                // The loss was reported.
                (true, true) => violations.retain(|found| matches!(found, Violation::NoRecovery(_))),
                (false, true) => violations.push(Violation::Divergence),
                (_, false) => {}
            }
            Outcome { violations, trace: ledger.acknowledged.iter().map(|(node, at)| (*node, *at - started)).collect() }
        });
        let (mut outcome, has_panicked) = run.unwrap();
        outcome.violations.extend(has_panicked.then_some(Violation::Panic));
        outcome
    }

    async fn exercise(&self, workload: &Arc<Workload>) -> Vec<Violation> {
        let world = &workload.world;
        world.repair().await;
        world.all_ready().await;
        let mut clients = workload.start();
        sleep(duration(1500..2500)).await;

        let since = Instant::now();
        let healthy = self.fault.inject(workload, self.hits_leader).await;
        let gaps = healthy.into_iter().map(|node| (node, workload.longest_gap(node, since)));
        let mut violations: Vec<_> =
            gaps.filter(|(_, time)| *time > STALL_MAX).map(|(node, time)| Violation::Stall { node, time }).collect();

        world.repair().await;
        world.all_ready().await;
        sleep(Duration::from_secs(1)).await;
        for id in world.ids() {
            while workload.create(id).await.is_none() {
                sleep(Duration::from_millis(200)).await;
            }
        }
        clients.shutdown().await;
        violations.extend(workload.losses(&world.all_equal().await));
        violations
    }
}
