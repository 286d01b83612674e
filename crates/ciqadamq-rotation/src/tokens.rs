//! The retired tokens, and the nodes that need each. No I/O.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, UNIX_EPOCH};

use ciqadamq_core::{NodeId, Secret};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::record::{Hash, Record};

/// The most retired tokens. A further one replaces the oldest.
const RETIRED_MAX: usize = 8;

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

struct Token {
    hash: Hash,
    /// `None` for a token of an earlier process, until a caller presents it.
    value: Option<Secret>,
}

struct Retired {
    token: Token,
    until: Instant,
    needed_by: BTreeSet<NodeId>,
}

pub(crate) struct Tokens {
    salt: [u8; 16],
    retention: Duration,
    current: Option<Token>,
    /// The newest is first.
    retired: Vec<Retired>,
    /// Counts the changes of the current token.
    generation: u64,
    nodes: BTreeSet<NodeId>,
    /// The nodes that refused the current token when they last responded.
    refusing: BTreeSet<NodeId>,
}

impl Tokens {
    pub(crate) fn new(record: Record, retention: Duration, now: Instant) -> Self {
        let restore = |(hash, until_secs): (Hash, u64)| Retired {
            token: Token { hash, value: None },
            until: now + Duration::from_secs(until_secs.saturating_sub(unix_secs())).min(retention),
            needed_by: BTreeSet::new(),
        };
        Self {
            salt: record.salt,
            retention,
            current: record.current.map(|hash| Token { hash, value: None }),
            retired: record.retired.into_iter().map(restore).collect(),
            generation: 0,
            nodes: BTreeSet::new(),
            refusing: BTreeSet::new(),
        }
    }

    pub(crate) fn record(&self, now: Instant) -> Record {
        let until_secs = |retired: &Retired| unix_secs() + retired.until.saturating_duration_since(now).as_secs();
        Record {
            salt: self.salt,
            current: self.current.as_ref().map(|token| token.hash),
            retired: self.retired.iter().map(|retired| (retired.token.hash, until_secs(retired))).collect(),
        }
    }

    /// Forgets the tokens whose time is over, and retires the current one if `newest` differs from it.
    pub(crate) fn update(&mut self, newest: Option<&Secret>, now: Instant) {
        self.retired.retain(|retired| now < retired.until);
        if self.retired.is_empty() {
            self.refusing.clear();
        }
        let Some(newest) = newest else { return };
        if self.current().is_some_and(|current| current.expose() == newest.expose()) {
            return;
        }
        self.generation += 1;
        let hash = self.hash(newest.expose());
        self.retired.retain(|retired| retired.token.hash != hash);
        let previous = self.current.replace(Token { hash, value: Some(newest.clone()) });
        if let Some(token) = previous.filter(|previous| previous.hash != hash) {
            // Any node may use a token that was in force a moment ago. That of an earlier process may be months old.
            let needed_by = if token.value.is_some() { self.nodes.clone() } else { BTreeSet::new() };
            self.retired.insert(0, Retired { token, until: now + self.retention, needed_by });
            self.retired.truncate(RETIRED_MAX);
        }
    }

    /// Returns whether the node is new.
    pub(crate) fn add_node(&mut self, node: NodeId) -> bool {
        self.nodes.insert(node)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn current(&self) -> Option<&Secret> {
        self.current.as_ref()?.value.as_ref()
    }

    pub(crate) fn is_rotating(&self) -> bool {
        !self.retired.is_empty()
    }

    pub(crate) fn refusing(&self) -> &BTreeSet<NodeId> {
        &self.refusing
    }

    /// The retired tokens whose values are known.
    pub(crate) fn retired(&self) -> impl Iterator<Item = &Secret> {
        self.retired.iter().filter_map(|retired| retired.token.value.as_ref())
    }

    /// Those of [`Self::retired`] that another node needs.
    pub(crate) fn needed(&self) -> impl Iterator<Item = &Secret> {
        let needed = self.retired.iter().filter(|retired| !retired.needed_by.is_empty());
        needed.filter_map(|retired| retired.token.value.as_ref())
    }

    /// Whether `presented` is a retired token that another node needs. Its value is then known.
    pub(crate) fn admit(&mut self, presented: &[u8]) -> bool {
        let hash = self.hash(presented);
        let mut needed = self.retired.iter_mut().filter(|retired| !retired.needed_by.is_empty());
        let Some(retired) = needed.find(|retired| retired.token.hash.ct_eq(&hash).into()) else { return false };
        retired.token.value.get_or_insert_with(|| Secret::new(presented));
        true
    }

    /// Applies the result of a probe. `tried` are the retired tokens whose values were known when it began.
    pub(crate) fn note(&mut self, node: NodeId, verdict: &Verdict, tried: &[Secret]) {
        match verdict {
            // A node that is slow for a moment must not lose the token that it is known to need.
            Verdict::Silent if self.refusing.contains(&node) => return,
            Verdict::Needs(_) | Verdict::RefusesAll => self.refusing.insert(node),
            Verdict::Current | Verdict::Down | Verdict::Silent => self.refusing.remove(&node),
        };
        for Retired { token, needed_by, .. } in &mut self.retired {
            let is_token = |other: &Secret| token.value.as_ref().is_some_and(|value| value.expose() == other.expose());
            let is_needed = match verdict {
                Verdict::Needs(needed) => is_token(needed),
                Verdict::RefusesAll => !tried.iter().any(is_token),
                Verdict::Current | Verdict::Down | Verdict::Silent => false,
            };
            if is_needed {
                needed_by.insert(node);
            } else {
                needed_by.remove(&node);
            }
        }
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
