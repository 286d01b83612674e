//! How a bridge puts its own faults and losses on the list of problems.

use std::sync::Arc;
use std::time::Duration;

use crate::base::env::Env;
use crate::base::limits::Limit;
use crate::base::limits::faults::{Fault, ReporterId};
use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::Severity;
use crate::base::targets::Target;

/// Reports for one worker of a bridge. The reports of all workers and nodes with the same title make one problem.
///
/// Every reader of the list sees the texts, so they must have no secret and no payload.
pub struct BridgeReporter {
    env: Arc<Env>,
    id: ReporterId,
    bridge: Holder,
    share_name: Option<String>,
}

impl BridgeReporter {
    pub(super) fn new(env: Arc<Env>, title: &str) -> Self {
        Self { id: env.faults().add_reporter(), env, bridge: Holder::bridge(title), share_name: None }
    }

    /// Says that a fault holds up the queues with this `kind` and `name`, as in [`super::Bridges::queue`]. Whatever is
    /// wrong with them is then part of the bridge's problem.
    #[must_use]
    pub fn for_queues(mut self, kind: &str, name: &str) -> Self {
        self.share_name = Some(format!("{kind}+{name}"));
        self
    }

    /// Lists a fault in place of this reporter's previous one, until it is cleared or the reporter is dropped.
    ///
    /// `fact` continues a sentence whose subject is the bridge, such as `cannot reach its brokers`. `remedy` has whole
    /// sentences.
    pub fn set_fault(&self, fact: &str, remedy: &str) {
        let (bridge, share_name) = (self.bridge.clone(), self.share_name.clone());
        self.env.faults().set(self.id, Fault { bridge, share_name, fact: fact.into(), remedy: remedy.into() });
    }

    /// Takes this reporter's fault off the list, if it has one.
    pub fn clear_fault(&self) {
        self.env.faults().clear(self.id);
    }

    /// Describes the backend of the queue `group`, which is a `NAME/FILTER`. See [`ciqadamq_core::HttpTarget`].
    pub fn set_target(&self, group: &str, origin: String, timeout: Duration, latency: Option<Duration>) {
        self.env.targets().set(group, Target { origin, timeout, latency });
    }

    /// Lists lost messages for five minutes. Losses with the same `reason` are added up.
    ///
    /// `reason` is one of a few short phrases, such as `too large for Kafka`. `check` names what the operator should
    /// check, such as a setting.
    pub fn note_loss(&self, count: u64, reason: &str, check: &str) {
        let limit = Limit { known_name: self.bridge.name.clone(), setting: Some(check.into()), ..Limit::default() };
        self.env.metrics().discards.incidents.note(Severity::Loss, &self.bridge, reason, count, Some(limit));
    }
}

impl Drop for BridgeReporter {
    fn drop(&mut self) {
        self.clear_fault();
    }
}
