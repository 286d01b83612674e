//! Counts the list of problems by kind, so that every kind reaches Prometheus without a metric of its own.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ciqadamq_api::Problem;
use ciqadamq_metric_table as table;
use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Registry};

/// The list asks all other nodes, so frequent scrapes share one update.
const UPDATE_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct ProblemGauge {
    gauge: IntGaugeVec,
    updated_at: Mutex<Option<Instant>>,
    /// By kind and severity. A series stays at 0 after its last problem, so no scrape sees a gap during an update.
    counts: Mutex<BTreeMap<[String; 2], i64>>,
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

    pub(crate) fn set(&self, problems: &[Problem]) {
        let mut counts = self.counts.lock();
        counts.values_mut().for_each(|count| *count = 0);
        for problem in problems {
            *counts.entry([problem.kind.clone(), problem.severity.clone()]).or_default() += 1;
        }
        for ([kind, severity], count) in counts.iter() {
            self.gauge.with_label_values(&[kind, severity]).set(*count);
        }
    }
}
