//! The real user directory, on sled, under simulated time, links and pauses. A seed decides everything.
//!
//! `cargo xtask simulate` runs this.
#![allow(clippy::unwrap_used, reason = "test support code")]

mod faults;
mod run;
mod workload;
mod world;

use ciqadamq_consensus::simulation::{Safeguard, try_seeds};

use crate::faults::Fault;
use crate::run::{Plan, Violation};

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
fn a_forgotten_change_is_lost_if_the_vote_is_not_withheld() {
    let plan =
        |seed| Plan { fault: Fault::ForgottenEntry, nodes: 3, off: vec![Safeguard::WithheldVote], ..Plan::new(seed) };
    let mut violations = (0..10).flat_map(|seed| plan(seed).run().violations);
    assert!(violations.any(|violation| matches!(violation, Violation::Loss(_))));
}
