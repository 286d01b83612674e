//! Counts the list of problems by kind, so that every kind reaches Prometheus without a metric of its own.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ciqadamq_metric_table as table;
use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Registry};

/// The list asks all other nodes, so frequent scrapes share one update.
const UPDATE_EVERY: Duration = Duration::from_secs(10);

/// The labels of one problem. They have no name that a user or an operator has chosen, so their values are few.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProblemLabels {
    pub(crate) kind: String,
    pub(crate) severity: String,
    /// The id of the node that has the problem. Like the reason, it is empty for other kinds than `node`.
    pub(crate) node: String,
    /// The name of the node's condition.
    pub(crate) reason: String,
}

#[derive(Debug)]
pub(crate) struct ProblemGauge {
    gauge: IntGaugeVec,
    updated_at: Mutex<Option<Instant>>,
    /// A series stays at 0 after its last problem, so no scrape sees a gap during an update.
    counts: Mutex<BTreeMap<ProblemLabels, i64>>,
}

impl ProblemGauge {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = table::PROBLEMS.register(registry)?;
        Ok(Self { gauge, updated_at: Mutex::default(), counts: Mutex::default() })
    }

    /// Returns whether an update is due, which the caller then makes.
    pub(crate) fn begin_update(&self) -> bool {
        let mut updated_at = self.updated_at.lock();
        let is_due = updated_at.is_none_or(|at| at.elapsed() >= UPDATE_EVERY);
        if is_due {
            *updated_at = Some(Instant::now());
        }
        is_due
    }

    pub(crate) fn set(&self, problems: Vec<ProblemLabels>) {
        let mut counts = self.counts.lock();
        counts.values_mut().for_each(|count| *count = 0);
        for labels in problems {
            *counts.entry(labels).or_default() += 1;
        }
        for (ProblemLabels { kind, severity, node, reason }, count) in counts.iter() {
            self.gauge.with_label_values(&[kind, severity, node, reason]).set(*count);
        }
    }
}
