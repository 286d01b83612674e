//! The faults that this node's bridges have now, for the list of problems.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::base::limits::holder::Holder;

/// A fault that lasts until its reporter clears it. The order of the fields is the wire format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Fault {
    pub(crate) bridge: Holder,
    /// The Share Name of the groups whose messages it holds up.
    pub(crate) share_name: Option<String>,
    pub(crate) fact: String,
    pub(crate) remedy: String,
}

/// At most one fault for each reporter.
#[derive(Default)]
pub(crate) struct Faults(Mutex<Reporters>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReporterId(u64);

#[derive(Default)]
struct Reporters {
    count: u64,
    faults: BTreeMap<ReporterId, Fault>,
}

impl Faults {
    pub(crate) fn add_reporter(&self) -> ReporterId {
        let mut reporters = self.0.lock();
        reporters.count += 1;
        ReporterId(reporters.count)
    }

    pub(crate) fn set(&self, reporter: ReporterId, fault: Fault) {
        self.0.lock().faults.insert(reporter, fault);
    }

    pub(crate) fn clear(&self, reporter: ReporterId) {
        self.0.lock().faults.remove(&reporter);
    }

    pub(crate) fn current(&self) -> Vec<Fault> {
        self.0.lock().faults.values().cloned().collect()
    }
}
