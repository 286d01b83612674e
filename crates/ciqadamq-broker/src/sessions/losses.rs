//! Lets lost connections end in batches.
//!
//! A network failure can take most of a node's connections at once. Each end is a proposal, and proposals apply in
//! order, so every other client's next message would wait for all of them.

use tokio::sync::{Notify, Semaphore};
use tokio::task::spawn_blocking;

/// The number of lost connections that may end before the log has to catch up.
const BATCH: usize = 1024;

pub(crate) struct Losses {
    turns: Semaphore,
    used_up: Notify,
}

impl Default for Losses {
    fn default() -> Self {
        Self { turns: Semaphore::new(BATCH), used_up: Notify::new() }
    }
}

impl Losses {
    /// Waits for a place in a batch.
    pub(crate) async fn turn(&self) {
        // The semaphore is never closed.
        if let Ok(turn) = self.turns.acquire().await {
            turn.forget();
        }
        if self.turns.available_permits() == 0 {
            self.used_up.notify_one();
        }
    }

    /// Waits until the current batch is full, and then for `commit`, which must have a time limit. Only one task may call this.
    pub(crate) async fn open_next_batch(&self, commit: impl Future) {
        self.used_up.notified().await;
        // The commit's result does not matter, because connections must also end while the log fails.
        commit.await;
        let_waiting_tasks_run().await;
        self.turns.add_permits(BATCH.saturating_sub(self.turns.available_permits()));
    }
}

/// Lets the tasks that are ready run first. Unlike `yield_now`, this also waits for tokio's global queue, because a
/// task that is spawned from another thread goes to the end of that queue.
async fn let_waiting_tasks_run() {
    // Both fail only when the runtime shuts down.
    if let Ok(last) = spawn_blocking(|| tokio::spawn(async {})).await {
        last.await.ok();
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt as _;
    use tokio::task::unconstrained;

    use super::*;

    #[tokio::test]
    async fn each_commit_lets_one_batch_end() {
        let losses = Losses::default();
        let take_turns = || std::iter::from_fn(|| unconstrained(losses.turn()).now_or_never()).count();
        assert!(losses.open_next_batch(async {}).now_or_never().is_none());
        assert_eq!(take_turns(), BATCH);
        losses.open_next_batch(async {}).await;
        assert_eq!(take_turns(), BATCH);
        assert!(losses.open_next_batch(pending::<()>()).now_or_never().is_none());
        assert_eq!(take_turns(), 0);
    }
}
