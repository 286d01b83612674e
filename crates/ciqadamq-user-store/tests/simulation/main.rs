//! The real user directory, on sled, under simulated time, links and pauses. A seed decides everything.
//!
//! `cargo xtask simulate` runs this.
#![allow(clippy::unwrap_used, reason = "test support code")]

mod faults;
mod run;
mod workload;
mod world;

use std::time::Duration;

use ciqadamq_consensus::simulation::{self, Safeguard, try_seeds};
use tokio::sync::watch;
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use crate::faults::Fault;
use crate::run::{Plan, Violation};
use crate::workload::Workload;
use crate::world::World;

#[test]
fn faulty_nodes_do_no_harm() {
    let failures = try_seeds(4 * Fault::ALL.len() as u64, |seed| {
        let plan = Plan::new(seed);
        let violations = plan.run().violations;
        Some(format!("{:?} on {} nodes: {:?}, of {}", plan.fault, plan.nodes, violations.first()?, violations.len()))
    });
    assert_eq!(failures.unwrap().join("\n"), "");
}

#[test]
fn a_seed_replays_exactly() {
    for seed in 0..Fault::ALL.len() as u64 {
        assert_eq!(Plan::new(seed).run().trace, Plan::new(seed).run().trace, "seed {seed}");
    }
}

#[test]
fn the_seed_decides_the_order_in_which_waiting_tasks_wake() {
    let wake_all = || async {
        let (sender, receiver) = watch::channel(());
        let mut tasks = JoinSet::new();
        for number in 0..20 {
            let mut receiver = receiver.clone();
            tasks.spawn(async move { receiver.changed().await.map(|()| number).unwrap() });
        }
        yield_now().await;
        sender.send(()).unwrap();
        tasks.join_all().await
    };
    let order = |seed| simulation::run(seed, &[], wake_all()).unwrap().0;
    assert_eq!(order(1), order(1));
    assert_ne!(order(1), order(2));
}

#[test]
fn a_snapshot_does_not_hide_a_change_that_the_majority_has_forgotten() {
    for seed in 0..8 {
        let plan = Plan { fault: Fault::MajorityForgets, nodes: 3, snapshot_every: 2, ..Plan::new(seed) };
        assert_eq!(plan.run().violations, [], "seed {seed}");
    }
}

#[test]
fn a_forgotten_change_is_lost_if_the_vote_is_not_withheld() {
    let plan =
        |seed| Plan { fault: Fault::ForgottenEntry, nodes: 3, off: vec![Safeguard::WithheldVote], ..Plan::new(seed) };
    let mut violations = (0..10).flat_map(|seed| plan(seed).run().violations);
    assert!(violations.any(|violation| matches!(violation, Violation::Loss(_))));
}

#[test]
fn a_new_leader_finds_the_end_of_a_followers_log_without_sending_it_again() {
    let run = simulation::run(0, &[], async {
        let world = World::new(3, 10_000);
        world.repair().await;
        world.all_ready().await;
        let roles = world.roles();
        let workload = Workload { world: world.clone(), ledger: Default::default(), is_connected: true };
        for _ in 0..400 {
            workload.create(roles[0]).await.unwrap();
        }
        sleep(Duration::from_secs(1)).await;
        let handover = async {
            world.node(roles[0]).unwrap().users.hand_over().await;
            workload.create(roles[1]).await.unwrap();
        };
        let calls = world.network.record(handover).await;
        for id in world.ids() {
            world.kill(id).await;
        }
        calls.iter().filter(|call| call.bytes() > 400).count()
    });
    // Only the search's last step to each follower, which has the new leader's first entry, carries earlier ones.
    assert!(matches!(run, Ok((0..=2, false))), "{run:?}");
}
