//! Whether this node may take clients.

use std::collections::BTreeMap;

use parking_lot::RwLock;

/// The state of one readiness condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The condition is met.
    Met,
    /// The node can serve clients, but needs an operator's attention for this reason.
    Degraded(String),
    /// The condition is not met, for this reason.
    Unmet(String),
}

/// The conditions of readiness by name (`listeners`, `users`, `cluster`, ...). Ready means none is unmet.
///
/// A part that has to be waited for declares its condition before the API opens, so that `/ready` cannot say yes too
/// early.
#[derive(Debug, Default)]
pub struct Health {
    conditions: RwLock<BTreeMap<&'static str, Condition>>,
}

impl Health {
    /// The condition that is unmet while a node still serves after its shutdown signal.
    pub const SHUTDOWN_DELAY: &str = "shutdown-delay";
    /// The condition that is unmet once a node drains.
    pub const RUNNING: &str = "running";
    /// The condition that exists while `await_restore` keeps clients and backends away. It is met while a starting
    /// node does not know yet whether its cluster has data.
    pub const AWAIT_RESTORE: &str = "await-restore";

    /// Starts without conditions, and is therefore ready.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a condition, or changes its state.
    pub fn set(&self, name: &'static str, condition: Condition) {
        self.conditions.write().insert(name, condition);
    }

    /// Removes a condition that no longer applies.
    pub fn remove(&self, name: &str) {
        self.conditions.write().remove(name);
    }

    /// All conditions, by name.
    pub fn conditions(&self) -> BTreeMap<&'static str, Condition> {
        self.conditions.read().clone()
    }

    /// Whether no condition is unmet.
    pub fn is_ready(&self) -> bool {
        !self.conditions.read().values().any(|c| matches!(c, Condition::Unmet(_)))
    }

    /// Whether this node refuses clients and backends because of `await_restore`.
    pub fn awaits_restore(&self) -> bool {
        self.conditions.read().contains_key(Self::AWAIT_RESTORE)
    }

    /// Whether this node has had its shutdown signal.
    pub fn is_stopping(&self) -> bool {
        let conditions = self.conditions.read();
        conditions.contains_key(Self::SHUTDOWN_DELAY) || conditions.contains_key(Self::RUNNING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unmet_condition_is_enough_to_be_unready() {
        let health = Health::new();
        health.set("listeners", Condition::Met);
        assert!(health.is_ready());
        health.set("users", Condition::Unmet("catching up".into()));
        assert!(!health.is_ready());
        health.set("users", Condition::Met);
        assert!(health.is_ready());
        health.set("users", Condition::Degraded("slow".into()));
        assert!(health.is_ready(), "clients may come to a degraded node");
    }
}
