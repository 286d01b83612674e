//! The backends to which this node's HTTP groups post, for the details of their queues.

use std::collections::BTreeMap;
use std::time::Duration;

use ciqadamq_core::HttpTarget;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// See [`HttpTarget`]. The order of the fields is the wire format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) origin: String,
    pub(crate) timeout: Duration,
    pub(crate) latency: Option<Duration>,
}

/// One target for each configured queue, by its `NAME/FILTER`.
#[derive(Default)]
pub(crate) struct Targets(Mutex<BTreeMap<String, Target>>);

impl Targets {
    pub(crate) fn set(&self, group: &str, target: Target) {
        self.0.lock().insert(group.into(), target);
    }

    pub(crate) fn get(&self, group: &str) -> Option<Target> {
        self.0.lock().get(group).cloned()
    }
}

impl From<Target> for HttpTarget {
    fn from(target: Target) -> Self {
        Self { origin: target.origin, timeout: target.timeout, latency: target.latency }
    }
}
