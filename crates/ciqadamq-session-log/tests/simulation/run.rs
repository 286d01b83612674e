//! One run: a cluster under traffic, a fault, its repair, and the checks.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::NodeId;
use ciqadamq_session_log::simulation::{self, Safeguard, duration};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};

use crate::checker::Violation;
use crate::faults::{Fault, Survivors};
use crate::workload::Workload;
use crate::world::World;

/// The rate of acknowledgements is measured for this long before the fault, as the baseline.
const BEFORE_FAULT: Duration = Duration::from_secs(2);
/// Between distant nodes, a publisher sends this many messages in quick succession, so that their batches overlap.
const TRAIN_MESSAGES: u32 = 3;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Plan {
    pub seed: u64,
    pub nodes: u64,
    pub fault: Fault,
    pub hits_leader: bool,
    pub checks_identities: bool,
    pub checkpoint_bytes: u64,
    /// The nodes that use streams, and what their distance adds to the round trip of 2 to 4 ms.
    pub distances: Vec<(NodeId, Duration)>,
    pub off: Vec<Safeguard>,
}

#[derive(Default)]
pub struct Outcome {
    pub violations: Vec<Violation>,
    pub divergences: u64,
    pub mismatches: u64,
    pub repairs: u64,
    /// A hash of all acknowledgements and their times.
    pub trace: u64,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let fault = Fault::ALL[seed as usize % Fault::ALL.len()];
        let nodes = if fault.is_single() && random.random_ratio(1, 6) { 5 } else { 3 };
        let hits_leader = random.random_ratio(2, 3);
        let far = Duration::from_millis(18);
        let distances = match random.random_range(0..4) {
            0 => Vec::new(),
            1 => vec![(random.random_range(1..=nodes), far)],
            2 => (1..=nodes).map(|node| (node, Duration::ZERO)).collect(),
            _ => (1..=nodes).map(|node| (node, far)).collect(),
        };
        let (checks_identities, checkpoint_bytes, off) = (true, 65_536, Vec::new());
        Self { seed, nodes, fault, hits_leader, checks_identities, checkpoint_bytes, distances, off }
    }

    pub fn run(&self) -> Outcome {
        let run = simulation::run(self.seed, &self.off, async {
            let world = World::new(self);
            self.distances.iter().for_each(|(node, distance)| world.network.separate(*node, *distance));
            let mut outcome = Outcome::default();
            if timeout(3 * RECOVERY_TIMEOUT, self.exercise(&world, &mut outcome)).await.is_err() {
                outcome.violations.push(Violation::NoRecovery(world.describe()));
            }
            outcome.violations.append(&mut world.ledger.lock().violations);
            outcome.divergences = world.count("ciqadamq_sessions_divergences_total");
            outcome.mismatches = world.count("ciqadamq_sessions_identity_mismatches_total");
            outcome.repairs = world.count("ciqadamq_sessions_repaired_messages_total");
            world.shut_down().await;
            outcome
        });
        let (mut outcome, has_panicked) = run.unwrap();
        if !self.fault.loses_entries() && outcome.divergences + outcome.mismatches > 0 {
            outcome.violations.push(Violation::Divergence);
        }
        if has_panicked {
            outcome.violations.push(Violation::Panic);
        }
        outcome
    }

    async fn exercise(&self, world: &Arc<World>, outcome: &mut Outcome) {
        world.ids().for_each(|id| world.start(id));
        world.all_ready().await;
        let mut workload = Workload::start(world, if self.distances.is_empty() { 1 } else { TRAIN_MESSAGES });
        sleep(Duration::from_millis(500) + duration(0..500)).await;
        let before = Instant::now();
        sleep(BEFORE_FAULT).await;

        let began = Instant::now();
        if let Some(Survivors { nodes, since }) = self.fault.inject(world, self.hits_leader).await {
            world.ledger.lock().check_progress(&nodes, before..began, since..Instant::now(), outcome);
        }

        world.repair();
        workload.log_in_together();
        if timeout(RECOVERY_TIMEOUT, world.all_ready()).await.is_err() {
            return outcome.violations.push(Violation::NoRecovery(world.describe()));
        }
        sleep(Duration::from_secs(2)).await;
        if timeout(RECOVERY_TIMEOUT, async {
            workload.finish().await;
            world.all_equal().await
        })
        .await
        .is_err()
        {
            outcome.violations.push(Violation::NoRecovery(world.describe()));
        }

        let is_loss_reported = self.fault.loses_entries() && world.count("ciqadamq_sessions_divergences_total") > 0;
        let ledger = world.ledger.lock();
        if !is_loss_reported {
            outcome.violations.extend(ledger.losses());
        }
        let is_damaged = |topic: &&String| world.ids().any(|node| !world.has_lasting(node, topic));
        outcome.violations.extend(ledger.lasting.iter().filter(is_damaged).cloned().map(Violation::Damaged));
        if self.fault.damages_only_payloads() && world.has_set_a_store_aside() {
            outcome.violations.push(Violation::SetAside);
        }
        let mut hasher = DefaultHasher::new();
        ledger.acknowledged.iter().for_each(|ack| (ack.number, ack.at - before.min(ack.at)).hash(&mut hasher));
        outcome.trace = hasher.finish();
    }
}
