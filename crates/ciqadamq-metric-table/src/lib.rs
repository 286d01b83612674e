//! Declares every metric of the broker once. `/metrics` and `docs/reference/metrics.md` both take their texts from here.

mod kinds;
#[cfg(test)]
mod reference;
mod table;

use std::marker::PhantomData;

use prometheus::{Histogram, HistogramOpts, HistogramVec, Opts, PullingGauge, Registry};

pub use crate::kinds::Kind;
pub use crate::table::*;

/// Stands for the name of a raft group in a metric's name.
const GROUP: &str = "{group}";

/// The declaration of a metric, from which a collector of type `T` is created.
pub struct Metric<T> {
    description: Description,
    kind: PhantomData<fn() -> T>,
}

struct Description {
    name: &'static str,
    labels: &'static [&'static str],
    /// The joined lines of a doc comment, each of which starts with a space.
    comment: &'static str,
}

impl<T: Kind> Metric<T> {
    /// Creates the collector without registering it.
    pub fn create(&self) -> prometheus::Result<T> {
        T::create(self.description.opts(), self.description.labels)
    }

    /// Creates the collector of one raft group.
    pub fn create_for(&self, group: &str) -> prometheus::Result<T> {
        let name = self.description.name.replace(GROUP, group);
        T::create(Opts::new(name, self.description.help()), self.description.labels)
    }

    /// Creates and registers the collector. Fails if the registry already has it.
    pub fn register(&self, registry: &Registry) -> prometheus::Result<T> {
        let collector = self.create()?;
        registry.register(Box::new(collector.clone()))?;
        Ok(collector)
    }
}

impl Metric<Histogram> {
    /// Creates the histogram with these upper bounds.
    pub fn with_buckets(&self, buckets: Vec<f64>) -> prometheus::Result<Histogram> {
        Histogram::with_opts(HistogramOpts::from(self.description.opts()).buckets(buckets))
    }
}

impl Metric<HistogramVec> {
    /// Creates the histograms with these upper bounds.
    pub fn with_buckets(&self, buckets: Vec<f64>) -> prometheus::Result<HistogramVec> {
        HistogramVec::new(HistogramOpts::from(self.description.opts()).buckets(buckets), self.description.labels)
    }
}

impl Metric<PullingGauge> {
    /// Creates a gauge that calls `read` at each scrape.
    pub fn pulling(&self, read: impl Fn() -> f64 + Send + Sync + 'static) -> prometheus::Result<PullingGauge> {
        PullingGauge::new(self.description.name, self.description.help(), Box::new(read))
    }
}

impl Description {
    fn help(&self) -> &'static str {
        self.comment.trim_start()
    }

    fn opts(&self) -> Opts {
        Opts::new(self.name, self.help())
    }
}
