//! Tells the operator of a background task that has panicked. tokio would only print the panic.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::{Condition, Health};

/// The condition that stands for all background tasks.
pub const TASKS_CONDITION: &str = "tasks";

/// Like a panic hook, this belongs to the process, so that a task needs nothing of its node to be watched.
static REPORT_TO: Mutex<Weak<Health>> = Mutex::new(Weak::new());

impl Health {
    /// Makes the watched tasks of this process report here.
    pub fn watch_tasks(self: &Arc<Self>) {
        *REPORT_TO.lock() = Arc::downgrade(self);
    }
}

/// Wraps a task that nobody awaits. `name` tells the operator what it does. The task may end or be cancelled.
///
/// A panic leaves the node ready, because the same input could stop that task on every node.
pub async fn watched<F: Future>(name: &'static str, task: F) -> F::Output {
    let _watch = Watch(name);
    task.await
}

/// Like [`watched`], for the work of a thread.
pub fn watched_thread<T>(name: &'static str, work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    move || {
        let _watch = Watch(name);
        work()
    }
}

struct Watch(&'static str);

impl Drop for Watch {
    fn drop(&mut self) {
        // The first report stays. It names the cause, and may have made the node unready.
        if std::thread::panicking()
            && let Some(health) = REPORT_TO.lock().upgrade()
            && !health.conditions().contains_key(TASKS_CONDITION)
        {
            let text = format!("the task for {} has stopped; restart the node", self.0);
            health.set(TASKS_CONDITION, Condition::Degraded(text));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;
    use std::task::{Context, Waker};
    use std::thread;

    use super::*;

    /// Polls a task once, and drops it.
    fn panics(task: impl Future<Output = ()> + Send + 'static) -> bool {
        let poll = || pin!(watched("links", task)).poll(&mut Context::from_waker(Waker::noop()));
        thread::spawn(poll).join().is_err()
    }

    #[test]
    fn the_first_panic_is_reported_and_an_end_or_a_cancellation_is_not() {
        let health = Arc::new(Health::new());
        health.watch_tasks();
        assert!(!panics(async {}) && !panics(pending()) && health.conditions().is_empty());

        assert!(panics(async { panic!("a bug") }));
        for name in ["links", "hashes"] {
            assert!(thread::spawn(watched_thread("hashes", || panic!("a bug"))).join().is_err());
            let expected = Condition::Degraded(format!("the task for {name} has stopped; restart the node"));
            assert_eq!(health.conditions()[TASKS_CONDITION], expected);
            health.remove(TASKS_CONDITION);
        }
    }
}
