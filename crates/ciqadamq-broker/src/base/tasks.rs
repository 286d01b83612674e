//! Runs the background tasks, and makes the node unready if one of them stops.

use std::sync::Arc;

use ciqadamq_core::{Condition, Health, TASKS_CONDITION};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tracing::error;

use crate::base::env::guarded;

/// Tasks that run until they are cancelled. Dropping this cancels them.
pub(crate) struct Tasks {
    health: Arc<Health>,
    running: Mutex<JoinSet<()>>,
}

impl Tasks {
    pub(crate) fn new(health: Arc<Health>) -> Self {
        Self { health, running: Mutex::default() }
    }

    /// Starts a task, which must neither return nor panic. `name` tells the operator what it does.
    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let health = self.health.clone();
        self.running.lock().spawn(async move {
            guarded(task).await;
            report_stopped(&health, name);
        });
    }

    pub(crate) fn cancel_all(&self) {
        self.running.lock().abort_all();
    }
}

/// Makes the node unready until it restarts. A task is not started again, because it may have left its work half done.
pub(crate) fn report_stopped(health: &Health, name: &str) {
    error!(task = name, "a background task has stopped; restart the node");
    health.set(TASKS_CONDITION, Condition::Unmet(format!("the task for {name} has stopped; restart the node")));
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    /// The node's conditions after its only task has ended.
    async fn conditions_after(task: impl Future<Output = ()> + Send + 'static, is_cancelled: bool) -> Vec<Condition> {
        let tasks = Tasks::new(Arc::default());
        tasks.spawn("Wills", task);
        if is_cancelled {
            tasks.cancel_all();
        }
        assert!(tasks.running.into_inner().join_next().await.is_some());
        tasks.health.conditions().into_values().collect()
    }

    #[tokio::test]
    async fn a_task_that_panics_or_returns_makes_the_node_unready() {
        let unready = [Condition::Unmet("the task for Wills has stopped; restart the node".into())];
        assert_eq!(conditions_after(async { panic!("a bug") }, false).await, unready);
        assert_eq!(conditions_after(async {}, false).await, unready);
    }

    #[tokio::test]
    async fn a_cancelled_task_leaves_the_node_ready() {
        assert_eq!(conditions_after(pending(), true).await, []);
    }
}
