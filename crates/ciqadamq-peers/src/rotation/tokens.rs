//! The retired tokens, and the nodes that need each. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, UNIX_EPOCH};

use ciqadamq_core::{NodeId, Secret};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::record::{Hash, Record};

/// The most retired tokens. A further one replaces the oldest.
const RETIRED_MAX: usize = 8;
/// How long a member that lacks the current token may be unreachable before it counts as stopped. A dropped token never
/// returns, so this covers a restart or a short network fault.
const ABSENCE_MAX: Duration = Duration::from_secs(60);

/// What a probe has found out about another node.
pub(crate) enum Verdict {
    /// It accepts the current token.
    Current,
    /// This retired token is the newest that it accepts.
    Needs(Secret),
    /// It refuses every token whose value this node has.
    RefusesAll,
    /// It cannot be reached.
    Down,
    /// It was reached, but has not said whether it accepts a token.
    Silent,
}

impl Verdict {
    /// Whether the node has said which tokens it accepts.
    fn is_response(&self) -> bool {
        !matches!(self, Self::Down | Self::Silent)
    }
}

/// Why a member refuses the current token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// It has a token that this node has replaced.
    Behind,
    /// It has an unknown token, which may be older or newer.
    Differs,
}

struct Retired {
    hash: Hash,
    /// `None` for a token of an earlier process, until a caller presents it.
    value: Option<Secret>,
    until: Instant,
    is_in_overlap: bool,
    need: Need,
}

enum Need {
    /// The token is from an earlier process, and is refused until a member is seen to accept it.
    Unproven { ruled_out: BTreeSet<NodeId> },
    /// These members may depend on the token.
    By(BTreeSet<NodeId>),
}

impl Retired {
    fn is(&self, token: &Secret) -> bool {
        self.value.as_ref().is_some_and(|value| value.expose() == token.expose())
    }

    fn is_needed(&self) -> bool {
        matches!(&self.need, Need::By(nodes) if !nodes.is_empty())
    }

    fn may_be_needed(&self, members: &BTreeSet<NodeId>) -> bool {
        match &self.need {
            Need::Unproven { ruled_out } => members.is_empty() || !members.is_subset(ruled_out),
            Need::By(nodes) => self.is_in_overlap || !nodes.is_empty(),
        }
    }

    fn note(&mut self, node: NodeId, verdict: &Verdict, has_contact: bool) {
        let is_needed = matches!(verdict, Verdict::Needs(token) if self.is(token));
        match &mut self.need {
            Need::Unproven { .. } if is_needed => self.need = Need::By(BTreeSet::from([node])),
            Need::Unproven { ruled_out } => {
                let is_untried = self.value.is_none() && matches!(verdict, Verdict::RefusesAll);
                // A node that has reached no member yet cannot tell their absence from its own network's start.
                if is_untried || !has_contact {
                    ruled_out.remove(&node);
                } else {
                    ruled_out.insert(node);
                }
            }
            Need::By(nodes) => {
                // After a rollback, the member may accept the current token only for the rest of its own overlap.
                if is_needed || (self.is_in_overlap && matches!(verdict, Verdict::Current)) {
                    nodes.insert(node);
                } else {
                    nodes.remove(&node);
                }
            }
        }
    }
}

pub(crate) struct Tokens {
    salt: [u8; 16],
    retention: Duration,
    current: Option<Secret>,
    /// The newest is first. A token that leaves this list returns only as the current one.
    retired: Vec<Retired>,
    /// Counts the changes after which the members must be probed again.
    generation: u64,
    /// The other members of the cluster.
    members: BTreeSet<NodeId>,
    /// Whether any member has responded to a probe of this process.
    has_contact: bool,
    /// The members that refused the current token when they last responded.
    refusing: BTreeMap<NodeId, Refusing>,
}

/// A member that lacks the current token.
struct Refusing {
    reason: Refusal,
    /// The first probe since its last response that could not reach it.
    down_since: Option<Instant>,
}

impl Refusing {
    fn new(reason: Refusal) -> Self {
        Self { reason, down_since: None }
    }

    /// Whether the member's last response still holds after this probe.
    fn outlasts(&mut self, verdict: &Verdict, now: Instant) -> bool {
        match verdict {
            Verdict::Silent => true,
            Verdict::Down => now < *self.down_since.get_or_insert(now) + ABSENCE_MAX,
            Verdict::Current | Verdict::Needs(_) | Verdict::RefusesAll => false,
        }
    }
}

impl Tokens {
    pub(crate) fn new(record: Record, retention: Duration, now: Instant) -> Self {
        let restore = |(hash, until_secs): (Hash, u64)| Retired {
            hash,
            value: None,
            until: now + Duration::from_secs(until_secs.saturating_sub(unix_secs())).min(retention),
            is_in_overlap: false,
            need: Need::Unproven { ruled_out: BTreeSet::new() },
        };
        Self {
            salt: record.salt,
            retention,
            current: None,
            retired: record.tokens.into_iter().map(restore).collect(),
            generation: 0,
            members: BTreeSet::new(),
            has_contact: false,
            refusing: BTreeMap::new(),
        }
    }

    /// The current token is recorded as if it were retired now, because it may be replaced while the node is down.
    pub(crate) fn record(&self, now: Instant) -> Record {
        let current = self.current.iter().map(|token| (self.hash(token.expose()), self.retention));
        let retired = self.retired.iter().map(|retired| (retired.hash, retired.until.saturating_duration_since(now)));
        let tokens = current.chain(retired).map(|(hash, left)| (hash, unix_secs() + left.as_secs()));
        Record { salt: self.salt, tokens: tokens.collect() }
    }

    /// Follows the source, which lists the current token and then the one in its overlap.
    pub(crate) fn update(&mut self, listed: &[Secret], now: Instant) {
        if let Some(newest) = listed.first()
            && self.current.as_ref().is_none_or(|current| current.expose() != newest.expose())
        {
            self.replace_current(newest, now);
        }
        for retired in &mut self.retired {
            let is_in_overlap = listed.iter().any(|token| retired.is(token));
            self.generation += u64::from(is_in_overlap != retired.is_in_overlap);
            retired.is_in_overlap = is_in_overlap;
        }
        self.retired.retain(|retired| now < retired.until);
        self.drop_unneeded();
    }

    fn replace_current(&mut self, newest: &Secret, now: Instant) {
        self.generation += 1;
        let hash = self.hash(newest.expose());
        self.retired.retain(|retired| retired.hash != hash);
        if let Some(previous) = self.current.replace(newest.clone()) {
            let retired = Retired {
                hash: self.hash(previous.expose()),
                value: Some(previous),
                until: now + self.retention,
                is_in_overlap: false,
                // Any member may use a token that was in force a moment ago.
                need: Need::By(self.members.clone()),
            };
            self.retired.insert(0, retired);
        }
        self.retired.truncate(RETIRED_MAX);
    }

    fn drop_unneeded(&mut self) {
        self.retired.retain(|retired| retired.may_be_needed(&self.members));
        if self.retired.is_empty() {
            self.refusing.clear();
        }
    }

    /// Sets the other members. No other node keeps a token valid.
    pub(crate) fn set_members(&mut self, members: BTreeSet<NodeId>) {
        self.refusing.retain(|node, _| members.contains(node));
        for retired in &mut self.retired {
            if let Need::By(nodes) = &mut retired.need {
                nodes.retain(|node| members.contains(node));
            }
        }
        self.members = members;
        self.drop_unneeded();
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// The current token, if `node` is a member that may need an earlier one.
    pub(crate) fn probe_token(&self, node: NodeId) -> Option<&Secret> {
        self.current.as_ref().filter(|_| !self.retired.is_empty() && self.members.contains(&node))
    }

    pub(crate) fn refusing(&self, refusal: Refusal) -> Vec<NodeId> {
        self.refusing.iter().filter(|(_, member)| member.reason == refusal).map(|(node, _)| *node).collect()
    }

    /// The retired tokens whose values are known.
    pub(crate) fn retired(&self) -> impl Iterator<Item = &Secret> {
        self.retired.iter().filter_map(|retired| retired.value.as_ref())
    }

    /// Those of [`Self::retired`] that a member needs.
    pub(crate) fn needed(&self) -> impl Iterator<Item = &Secret> {
        self.retired.iter().filter(|retired| retired.is_needed()).filter_map(|retired| retired.value.as_ref())
    }

    /// Whether `presented` is a retired token that a member needs. The probes can try its value from now on.
    pub(crate) fn admit(&mut self, presented: &[u8]) -> bool {
        let hash = self.hash(presented);
        let Some(retired) = self.retired.iter_mut().find(|retired| retired.hash.ct_eq(&hash).into()) else {
            return false;
        };
        if retired.value.is_none() {
            retired.value = Some(Secret::new(presented));
            self.generation += 1;
        }
        retired.is_needed()
    }

    /// Applies the result of a probe that began in `generation`.
    pub(crate) fn note(&mut self, node: NodeId, verdict: &Verdict, generation: u64, now: Instant) {
        if !self.members.contains(&node) || (verdict.is_response() && generation != self.generation) {
            return;
        }
        // A node that is slow or unreachable for a moment must not lose the token that it is known to need.
        if self.refusing.get_mut(&node).is_some_and(|member| member.outlasts(verdict, now)) {
            return;
        }
        match verdict {
            Verdict::Needs(_) => self.refusing.insert(node, Refusing::new(Refusal::Behind)),
            Verdict::RefusesAll => self.refusing.insert(node, Refusing::new(Refusal::Differs)),
            Verdict::Current | Verdict::Down | Verdict::Silent => self.refusing.remove(&node),
        };
        self.has_contact |= verdict.is_response();
        for retired in &mut self.retired {
            retired.note(node, verdict, self.has_contact);
        }
        self.drop_unneeded();
    }

    fn hash(&self, token: &[u8]) -> Hash {
        Sha256::new().chain_update(self.salt).chain_update(token).finalize().into()
    }
}

fn unix_secs() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests;
