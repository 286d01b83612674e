//! The seeded simulation. `SIM_SEED` sets the first seed and `SIM_SEEDS` their number.

mod checker;
mod driver;
mod faults;
mod workload;

use std::collections::BTreeMap;

use ciqadamq_session_state::{DropReason, Limits, Policy};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use self::checker::Checker;
use self::driver::Socket;
use self::faults::Faults;
use self::workload::{CLIENTS, Client};
use crate::cluster::Cluster;
use crate::values::LIMITS;

const FAULTY_STEPS: usize = 250;
const RECOVERY_STEPS_MAX: usize = 3000;
const STEP_MILLIS: i64 = 50;

/// How often each situation occurred.
type Coverage = BTreeMap<&'static str, usize>;

#[test]
fn three_nodes_keep_the_guarantees_of_mqtt() {
    run_seeds(3);
}

#[test]
fn five_nodes_keep_the_guarantees_of_mqtt() {
    run_seeds(5);
}

#[test]
fn a_seed_reproduces_its_run() {
    assert_eq!(World::run(3, 1).cluster.log, World::run(3, 1).cluster.log);
}

fn run_seeds(nodes: usize) {
    let setting = |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let (first, count, mut total) = (setting("SIM_SEED", 0), setting("SIM_SEEDS", 100), Coverage::new());
    for seed in first..first + count {
        println!("{nodes} nodes: SIM_SEED={seed} SIM_SEEDS=1");
        let world = World::run(nodes, seed);
        for (name, count) in world.faults.coverage.into_iter().chain(world.checker.coverage) {
            *total.entry(name).or_default() += count;
        }
    }
    println!("{total:?}");
    for name in faults::SITUATIONS.iter().chain(checker::SITUATIONS) {
        assert!(count < 100 || total.contains_key(name), "no seed reached: {name}");
    }
}

struct World {
    rng: SmallRng,
    cluster: Cluster,
    faults: Faults,
    clients: Vec<Client>,
    sockets: Vec<Socket>,
    checker: Checker,
}

impl World {
    fn run(nodes: usize, seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (has_clean_workers, may_overflow) = (rng.random_bool(0.5), rng.random_bool(0.2));
        let limits = if may_overflow { Limits { queue_messages: 3, queue_bytes: 60, ..LIMITS } } else { LIMITS };
        let mut policy = Policy { work_per_entry: rng.random_range(1..10), ..Policy::default() };
        // The checker needs to know which session lost a message, and a stream reports only how many did.
        policy.stream_subscribers = if may_overflow { u32::MAX } else { rng.random_range(1..3) };
        let upgrade = rng.random_bool(0.7).then(|| {
            let version_3 = rng.random_range(1..100);
            (version_3, version_3 + seed % 4 * 100, policy)
        });
        let mut world = Self {
            rng,
            cluster: Cluster { limits, upgrade, ..Cluster::new(nodes) },
            faults: Faults::new(nodes),
            clients: (0..CLIENTS).map(|number| Client::new(number, has_clean_workers)).collect(),
            sockets: Vec::new(),
            checker: Checker::default(),
        };
        for _ in 0..FAULTY_STEPS {
            world.faults.inject(&mut world.rng, &mut world.cluster);
            world.step(true);
        }
        world.faults.heal(&mut world.rng, &mut world.cluster);
        let has_recovered = (0..RECOVERY_STEPS_MAX).any(|_| {
            world.step(false);
            world.is_quiet()
        });
        assert!(has_recovered, "the cluster is stuck");
        let dropped = if may_overflow { world.cluster.dropped(DropReason::QueueFull) } else { Vec::new() };
        world.checker.finish(&dropped, has_clean_workers);
        let head = world.cluster.head.snapshot();
        world.cluster.replicas.iter().for_each(|replica| assert_eq!(replica.store, head, "replicas differ"));
        world
    }

    fn step(&mut self, is_active: bool) {
        let Self { rng, cluster, faults, clients, sockets, checker } = self;
        cluster.now += STEP_MILLIS;
        for client in clients {
            client.step(rng, cluster, sockets, checker, is_active);
        }
        faults.replicate(rng, cluster);
        for replica in cluster.replicas.iter_mut().filter(|replica| replica.is_running) {
            driver::serve(replica, sockets);
        }
        sockets.retain(|socket| socket.is_open);
    }

    /// Every client has one idle connection, and only the Wills of those connections are stored.
    fn is_quiet(&self) -> bool {
        let Cluster { replicas, head, .. } = &self.cluster;
        head.payloads.len() == CLIENTS
            && self.clients.iter().all(Client::is_idle)
            && self.sockets.len() == CLIENTS
            && self.sockets.iter().all(|socket| socket.up.is_empty() && socket.down.is_empty())
            && replicas.iter().all(|r| r.node.pending() == 0 && r.store.state.applied() == head.state.applied())
    }
}
