//! Tells a rolling change from a difference that stays. No I/O and no clock.
//!
//! A difference *lasts* once no node has changed its value of that key for a while. A restart alone does not delay that:
//! the others remember the values of a silent node, and the restarted node learns from them how long they have waited.

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::NodeId;
use ciqadamq_session_state::Millis;
use serde::{Deserialize, Serialize};

use super::Fingerprints;

/// A node's change and its rollback count as progress. A node that gets another value at each start hides nothing.
const STEPS_MAX: u8 = 2;

/// Each node's fingerprint of one key. `None` stands for a section that the node lacks.
type Values = BTreeMap<NodeId, Option<u64>>;

/// What a node tells the others. The order of the fields is the wire format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    node: NodeId,
    fingerprints: Fingerprints,
    /// The keys that this node has seen to differ, each with the time since its last progress.
    waits: BTreeMap<String, (Values, Millis)>,
}

/// A key on which the responding nodes differ.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) key: String,
    /// The nodes that have the same value, the largest group first.
    pub(crate) groups: Vec<Vec<NodeId>>,
    /// The nodes that lack this section.
    pub(crate) lacking: Vec<NodeId>,
    /// `false` while it may be a rolling change.
    pub(crate) lasts: bool,
}

pub(super) struct Differences {
    patience: Millis,
    scheme: u64,
    observed_at: Millis,
    /// The last response of each node, and its time.
    known: BTreeMap<NodeId, (Fingerprints, Millis)>,
    responding: BTreeSet<NodeId>,
    waits: BTreeMap<String, Wait>,
}

/// The wait for the nodes to agree on one key.
struct Wait {
    values: Values,
    since: Millis,
    steps: BTreeMap<NodeId, u8>,
}

impl Differences {
    pub(super) fn new(patience: Millis) -> Self {
        Self {
            patience,
            scheme: 0,
            observed_at: 0,
            known: BTreeMap::new(),
            responding: BTreeSet::new(),
            waits: BTreeMap::new(),
        }
    }

    pub(super) fn report(&self, node: NodeId, fingerprints: Fingerprints) -> Report {
        let told = |(key, wait): (&String, &Wait)| (key.clone(), (wait.values.clone(), self.observed_at - wait.since));
        Report { node, fingerprints, waits: self.waits.iter().map(told).collect() }
    }

    /// Takes the responses to a survey that began at `now`. It ignores a survey that a later one has overtaken.
    pub(super) fn observe(&mut self, own: Report, mut reports: Vec<Report>, now: Millis) {
        if now < self.observed_at {
            return;
        }
        if own.fingerprints.scheme != self.scheme {
            *self = Self { scheme: own.fingerprints.scheme, ..Self::new(self.patience) };
        }
        self.observed_at = now;
        reports.retain(|report| report.fingerprints.scheme == self.scheme);
        reports.push(Report { waits: BTreeMap::new(), ..own });
        self.responding = reports.iter().map(|report| report.node).collect();
        self.known.retain(|_, (_, heard_at)| now - *heard_at < self.patience);

        let mut told = Vec::new();
        for report in reports {
            self.known.insert(report.node, (report.fingerprints, now));
            told.extend(report.waits);
        }
        self.update_waits(now);
        for (key, (values, waited)) in told {
            // A node that has missed a change would report too long a wait.
            let has_seen_all = |wait: &Wait| wait.values.iter().all(|(node, value)| values.get(node) == Some(value));
            if let Some(wait) = self.waits.get_mut(&key).filter(|wait| has_seen_all(wait)) {
                wait.since = wait.since.min(now.saturating_sub(waited));
            }
        }
    }

    /// The differences in the last survey, sorted by key.
    pub(super) fn current(&self) -> Vec<Difference> {
        let describe = |(key, wait): (&String, &Wait)| {
            let mut by_value = BTreeMap::<_, Vec<_>>::new();
            for (node, value) in wait.values.iter().filter(|(node, _)| self.responding.contains(node)) {
                by_value.entry(*value).or_default().push(*node);
            }
            if by_value.len() < 2 {
                return None;
            }
            let lacking = by_value.remove(&None).unwrap_or_default();
            let mut groups: Vec<_> = by_value.into_values().collect();
            groups.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
            let lasts = self.observed_at.saturating_sub(wait.since) >= self.patience;
            Some(Difference { key: key.clone(), groups, lacking, lasts })
        };
        self.waits.iter().filter_map(describe).collect()
    }

    fn update_waits(&mut self, now: Millis) {
        let mut earlier = std::mem::take(&mut self.waits);
        let keys: BTreeSet<_> = self.known.values().flat_map(|(prints, _)| prints.values.keys()).collect();
        for key in keys {
            let values = self.values_of(key);
            if values.values().min() == values.values().max() {
                continue;
            }
            let wait = match earlier.remove(key) {
                Some(wait) => wait.followed_by(values, now),
                None => Wait { values, since: now, steps: BTreeMap::new() },
            };
            self.waits.insert(key.clone(), wait);
        }
    }

    /// Leaves out a node whose release does not know the key, or that lacks the key's section.
    fn values_of(&self, key: &str) -> Values {
        let table = key.rsplit_once('.').map_or("", |(table, _)| table);
        let mut values = Values::new();
        for (node, (prints, _)) in &self.known {
            let value = prints.values.get(key).copied();
            if value.is_some() || prints.tables.contains(table) {
                values.insert(*node, value);
            }
        }
        values
    }
}

impl Wait {
    fn followed_by(mut self, values: Values, now: Millis) -> Self {
        for (node, value) in &values {
            let steps = self.steps.entry(*node).or_default();
            if self.values.get(node) != Some(value) && *steps < STEPS_MAX {
                *steps += 1;
                self.since = now;
            }
        }
        Self { values, ..self }
    }
}

#[cfg(test)]
mod tests;
