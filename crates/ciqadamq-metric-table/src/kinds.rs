//! One constructor for the collector types of the `prometheus` crate.

use prometheus::core::{Atomic, Collector, GenericCounter, GenericCounterVec, GenericGauge, GenericGaugeVec};
use prometheus::{Histogram, HistogramVec, Opts};

/// A collector that needs only its declaration.
pub trait Kind: Collector + Clone + 'static {
    /// Only the vector types use `labels`.
    fn create(opts: Opts, labels: &[&str]) -> prometheus::Result<Self>;
}

impl<P: Atomic + 'static> Kind for GenericCounter<P> {
    fn create(opts: Opts, _: &[&str]) -> prometheus::Result<Self> {
        Self::with_opts(opts)
    }
}

impl<P: Atomic + 'static> Kind for GenericCounterVec<P> {
    fn create(opts: Opts, labels: &[&str]) -> prometheus::Result<Self> {
        Self::new(opts, labels)
    }
}

impl<P: Atomic + 'static> Kind for GenericGauge<P> {
    fn create(opts: Opts, _: &[&str]) -> prometheus::Result<Self> {
        Self::with_opts(opts)
    }
}

impl<P: Atomic + 'static> Kind for GenericGaugeVec<P> {
    fn create(opts: Opts, labels: &[&str]) -> prometheus::Result<Self> {
        Self::new(opts, labels)
    }
}

impl Kind for Histogram {
    fn create(opts: Opts, _: &[&str]) -> prometheus::Result<Self> {
        Self::with_opts(opts.into())
    }
}

impl Kind for HistogramVec {
    fn create(opts: Opts, labels: &[&str]) -> prometheus::Result<Self> {
        Self::new(opts.into(), labels)
    }
}
