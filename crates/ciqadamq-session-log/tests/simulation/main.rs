//! The real group and its storage code under simulated time, links and disks. A seed decides everything.
//!
//! `cargo xtask simulate` runs this. `SIM_SEED` is the first seed and `SIM_SEEDS` their number.
#![allow(clippy::unwrap_used, reason = "test support code")]

mod broker;
mod checker;
#[path = "../support/directory.rs"]
mod directory;
mod disk;
mod distance;
mod faults;
mod leader_changes;
mod run;
mod workload;
mod world;

use ciqadamq_session_log::simulation::{Safeguard, try_seeds};

use crate::checker::Violation;
use crate::faults::Fault;
use crate::run::{Outcome, Plan};

/// With this, a node that has diverged catches up from the log. A snapshot would replace its state and hide the fault.
const NO_CHECKPOINTS: u64 = 1 << 30;

/// The outcomes of one fault under several seeds.
fn outcomes(fault: Fault, seeds: u64, change: impl Fn(&mut Plan)) -> impl Iterator<Item = Outcome> {
    (0..seeds).map(move |seed| {
        let mut plan = Plan { fault, nodes: 3, distances: Vec::new(), ..Plan::new(seed) };
        change(&mut plan);
        plan.run()
    })
}

#[test]
fn faulty_nodes_do_no_harm() {
    let failures = try_seeds(400, |seed| {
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
fn payloads_that_are_damaged_on_several_nodes_are_repaired() {
    for fault in [Fault::DamagedPayloads, Fault::DamagedPayloadsAndAbsence] {
        for outcome in outcomes(fault, 3, |_| ()) {
            assert_eq!(outcome.violations, []);
            assert!(outcome.repairs >= 6, "{fault:?}: {} repairs", outcome.repairs);
        }
    }
}

#[test]
fn the_leak_is_found_without_its_fixes_and_identities_alone_prevent_it() {
    for checks_identities in [false, true] {
        let mut outcomes = outcomes(Fault::ForgottenEntry, 20, |plan| {
            plan.off = vec![Safeguard::WithheldVote, Safeguard::ConflictCheck, Safeguard::Digests];
            plan.checks_identities = checks_identities;
            plan.checkpoint_bytes = NO_CHECKPOINTS;
        });
        let leaks =
            |outcome: &Outcome| outcome.violations.iter().any(|violation| matches!(violation, Violation::Leak { .. }));
        if checks_identities {
            let outcomes: Vec<_> = outcomes.collect();
            assert!(!outcomes.iter().any(leaks));
            assert!(outcomes.iter().any(|outcome| outcome.mismatches > 0));
        } else {
            assert!(outcomes.any(|outcome| leaks(&outcome)));
        }
    }
}

#[test]
fn digests_and_conflicts_each_reveal_a_divergence() {
    for off in [Safeguard::ConflictCheck, Safeguard::Digests] {
        let change = |plan: &mut Plan| {
            plan.off = vec![off];
            plan.checkpoint_bytes = NO_CHECKPOINTS;
        };
        let outcomes: Vec<_> = outcomes(Fault::MajorityForgets, 10, change).collect();
        assert_eq!(outcomes.iter().flat_map(|outcome| &outcome.violations).next(), None, "{off:?}");
        assert!(outcomes.iter().any(|outcome| outcome.divergences > 0), "{off:?}");
    }
}

#[test]
fn a_forgotten_entry_is_lost_if_the_vote_is_not_withheld() {
    let mut outcomes = outcomes(Fault::ForgottenEntry, 20, |plan| plan.off = vec![Safeguard::WithheldVote]);
    assert!(outcomes.any(|outcome| outcome.divergences > 0));
}

#[test]
fn each_of_three_safeguards_keeps_a_late_handover_from_stalling_the_cluster() {
    let violations = |off: &[Safeguard]| -> Vec<Violation> {
        outcomes(Fault::LateCalls, 30, |plan| plan.off = off.to_vec()).flat_map(|outcome| outcome.violations).collect()
    };
    let all = [Safeguard::CampaignSender, Safeguard::StaleLeaderRestart, Safeguard::Watchdog];
    assert!(violations(&all).iter().any(|violation| matches!(violation, Violation::NoRecovery(_))));
    for on in all {
        let off: Vec<_> = all.into_iter().filter(|other| *other != on).collect();
        assert_eq!(violations(&off).first(), None, "{on:?}");
    }
}

#[test]
fn each_of_two_safeguards_keeps_a_node_without_users_from_stopping_the_cluster() {
    let violations = |off: &[Safeguard]| -> Vec<Violation> {
        outcomes(Fault::LostUsers, 15, |plan| plan.off = off.to_vec()).flat_map(|outcome| outcome.violations).collect()
    };
    let both = [Safeguard::Eligibility, Safeguard::Watchdog];
    assert!(violations(&both).iter().any(|violation| matches!(violation, Violation::Stall { .. })));
    for off in both {
        assert_eq!(violations(&[off]).first(), None, "{off:?}");
    }
}

#[test]
fn a_leader_that_gets_no_proposals_stays_without_the_watchdog() {
    let mut outcomes = outcomes(Fault::LargeCallsLost, 3, |plan| {
        plan.off = vec![Safeguard::Watchdog];
        plan.hits_leader = true;
    });
    let is_stall = |violation: &Violation| matches!(violation, Violation::Stall { .. });
    assert!(outcomes.all(|outcome| outcome.violations.iter().any(is_stall)));
}

#[test]
fn the_clock_losses_are_found_without_log_time() {
    for hits_leader in [true, false] {
        let mut outcomes = outcomes(Fault::ClockAhead, 20, |plan| {
            plan.off = vec![Safeguard::LogTime];
            plan.hits_leader = hits_leader;
        });
        let is_loss = |violation: &Violation| matches!(violation, Violation::Loss { .. });
        assert!(outcomes.any(|outcome| outcome.violations.iter().any(is_loss)), "on the leader: {hits_leader}");
    }
}
