//! Compares the settings on which the nodes must agree. Only fingerprints of the values cross the network.

mod differences;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::NodeId;
use ciqadamq_os::ticks::sleep_to_tick;
use ciqadamq_session_state::Millis;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(crate) use self::differences::Difference;
use self::differences::{Differences, Report};
use crate::base::recorder::effective;
use crate::delivery::cluster::surveys::{Call, Surveys};

const INTERVAL: Duration = Duration::from_secs(10);
/// The longest pause between two steps of a rolling change.
pub(crate) const PATIENCE: Millis = 10 * 60 * 1000;

/// A node's settings in force, as keyed hashes. The order of the fields is the wire format.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Fingerprints {
    /// Stands for the hashes' key and for the form of the values. Only nodes with the same scheme compare themselves.
    pub scheme: u64,
    /// The hash of each key and of each section of `tables`. A node is not compared on a key that it lacks.
    pub values: BTreeMap<String, u64>,
    /// The keys whose sections the operator names. A node differs if it lacks such a section.
    pub tables: BTreeSet<String>,
}

/// Returns the current fingerprints, or `None` while the node has no key for them.
pub(crate) type Source = Arc<dyn Fn() -> Option<Fingerprints> + Send + Sync>;

pub(crate) struct Agreement {
    node: NodeId,
    surveys: Arc<Surveys>,
    /// `None` on a single node, and until a node has started.
    source: Mutex<Option<Source>>,
    differences: Mutex<Differences>,
    origin: Instant,
}

impl Agreement {
    pub(crate) fn new(node: NodeId, surveys: Arc<Surveys>) -> Self {
        let differences = Mutex::new(Differences::new(effective(PATIENCE)));
        Self { node, surveys, source: Mutex::default(), differences, origin: Instant::now() }
    }

    pub(crate) fn follow(&self, source: Source) {
        *self.source.lock() = Some(source);
    }

    /// This node's response to [`Call::Settings`].
    pub(crate) fn report(&self) -> Option<Report> {
        let source = self.source.lock().clone()?;
        let fingerprints = source()?;
        Some(self.differences.lock().report(self.node, fingerprints))
    }

    /// Asks the other nodes, and returns the differences between those that respond.
    pub(crate) async fn compare(&self) -> Vec<Difference> {
        let now = Millis::try_from(self.origin.elapsed().as_millis()).unwrap_or(Millis::MAX);
        let Some(own) = self.report() else { return Vec::new() };
        let (others, _) = self.surveys.ask_others::<Option<Report>>(&Call::Settings).await;
        let mut differences = self.differences.lock();
        differences.observe(own, others.into_iter().flatten().collect(), now);
        differences.current()
    }

    /// Times the differences while nobody asks for the problems. Runs until it is cancelled.
    pub(crate) async fn watch(self: Arc<Self>) {
        loop {
            sleep_to_tick(INTERVAL).await;
            self.compare().await;
        }
    }
}
