//! What the clients have seen, and the guarantees that it must satisfy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use ciqadamq_core::NodeId;
use tokio::time::Instant;

use crate::run::Outcome;

/// The healthy nodes acknowledge again within this time.
const STALL_MAX: Duration = Duration::from_secs(3);
/// Their rate is measured at the end of the fault, for this long.
const RATE_PERIOD: Duration = Duration::from_secs(3);
const RATE_MIN: f64 = 0.8;

pub type User = u64;

#[derive(Debug, PartialEq)]
pub enum Violation {
    Leak {
        to: User,
        meant_for: User,
    },
    Loss {
        user: User,
        number: u64,
    },
    /// A message has arrived before an earlier one of its publisher.
    Overtaken {
        user: User,
        number: u64,
    },
    Stall {
        node: NodeId,
        time: Duration,
    },
    Slowdown {
        ratio: f64,
    },
    /// Replicas have differed, although no majority has forgotten anything.
    Divergence,
    /// A node has lost this Retained Message, or has other content for it.
    Damaged(String),
    /// A store was set aside, although only payloads were damaged.
    SetAside,
    NoRecovery(String),
    Panic,
}

pub struct Acknowledged {
    pub node: NodeId,
    pub user: User,
    pub number: u64,
    pub published: Instant,
    pub at: Instant,
}

#[derive(Default)]
pub struct Ledger {
    /// When each user's device got its SUBACK.
    pub subscribed: BTreeMap<User, Instant>,
    pub acknowledged: Vec<Acknowledged>,
    /// What the devices have found wrong.
    pub violations: Vec<Violation>,
    /// The topics of Retained Messages that every node must have at the end.
    pub lasting: Vec<String>,
    /// The message that its publisher has proposed for the same user just after each one.
    pub successors: BTreeMap<u64, u64>,
    received: BTreeSet<(User, u64)>,
}

impl Ledger {
    pub fn receive(&mut self, to: User, meant_for: User, number: u64) {
        if to != meant_for {
            self.violations.push(Violation::Leak { to, meant_for });
        }
        let successor = self.successors.get(&number);
        let is_overtaken = successor.is_some_and(|successor| self.received.contains(&(to, *successor)));
        if self.received.insert((to, number)) && is_overtaken {
            self.violations.push(Violation::Overtaken { user: to, number });
        }
    }

    /// The acknowledged messages that were published after their device's SUBACK and have not arrived.
    pub fn losses(&self) -> impl Iterator<Item = Violation> {
        let is_due = |ack: &&Acknowledged| self.subscribed.get(&ack.user).is_some_and(|at| *at < ack.published);
        let lost =
            self.acknowledged.iter().filter(is_due).filter(|ack| !self.received.contains(&(ack.user, ack.number)));
        lost.map(|ack| Violation::Loss { user: ack.user, number: ack.number })
    }

    pub fn check_progress(
        &self,
        healthy: &[NodeId],
        before: Range<Instant>,
        fault: Range<Instant>,
        outcome: &mut Outcome,
    ) {
        for &node in healthy {
            let acks = || self.acknowledged.iter().filter(|ack| ack.node == node && fault.contains(&ack.at));
            let times: Vec<_> = [fault.start].into_iter().chain(acks().map(|ack| ack.at)).chain([fault.end]).collect();
            let time = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
            if time > STALL_MAX {
                outcome.violations.push(Violation::Stall { node, time });
            }
        }
        let rate = |period: Range<Instant>| {
            let acks = self.acknowledged.iter().filter(|ack| healthy.contains(&ack.node) && period.contains(&ack.at));
            acks.count() as f64 / (period.end - period.start).as_secs_f64()
        };
        let ratio = rate(fault.end - RATE_PERIOD..fault.end) / rate(before);
        if ratio < RATE_MIN {
            outcome.violations.push(Violation::Slowdown { ratio });
        }
    }
}
