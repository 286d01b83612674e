//! Decides whether a node with `await_restore` must still wait. The decision follows from the two logs and stores nothing.

use std::time::Duration;

use ciqadamq_core::Revision;
use ciqadamq_session_state::State;
use tokio::time::{sleep, timeout};

use super::{BackupService, early_sessions};

/// Changes of users and the return of a quorum do not wake the wait, so it looks this often.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The session log of a cluster in service changes without a pause.
const PAUSE: Duration = Duration::from_millis(5);

impl BackupService {
    /// Whether the cluster is empty or in the middle of a restore. It also returns `true` if it cannot tell.
    pub async fn lacks_data(&self) -> bool {
        let deps = &self.deps;
        let is_restored = || deps.log.state().restore_progress().map(|progress| progress.is_done);
        if let Some(is_done) = is_restored() {
            return !is_done;
        }
        if self.is_empty() {
            return true;
        }
        // The users may come from a restore whose beginning this replica has not applied yet.
        if deps.log.config().is_clustered && deps.commits.catch_up().await.is_err() {
            return true;
        }
        is_restored() == Some(false)
    }

    /// Whether this node's replicas have no data, and no restore has begun.
    pub fn is_empty(&self) -> bool {
        // The revision outlasts the deletion of all users.
        let has_had_users = self.deps.directory.revision() != Revision::default();
        let state = self.deps.log.state();
        !has_had_users && state.restore_progress().is_none() && !has_data(&state)
    }

    /// Waits until [`Self::lacks_data`] is false.
    pub async fn until_data(&self) {
        let mut applied = self.deps.log.applied();
        while self.lacks_data().await {
            sleep(PAUSE).await;
            // After a timeout the loop looks again too.
            let _ = timeout(LOOK_EVERY, applied.changed()).await;
        }
    }
}

/// The idle queues of bridges are no data, because a node without `await_restore` creates them by itself.
fn has_data(state: &State) -> bool {
    let has_messages = state.queued_in_groups() + state.delayed_count() > 0;
    let has_clients = early_sessions::of_clients(state).next().is_some();
    let has_bans = state.bans_after("").next().is_some();
    has_messages || has_clients || has_bans || !state.has_only_sessions()
}
