//! Keeps [`super::RaftConfig::erase_within`]: removes deleted users and replaced records from this node's files.
//!
//! A *pass* takes a snapshot, purges the log up to it, and rewrites both databases. It runs twice within the limit, if any
//! command was applied since the last one. The file `erased` has the start of the last pass, so restarts do not delay the
//! next.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use ciqadamq_consensus::runtime::{blocking, spawn_blocking};
use ciqadamq_core::{Condition, Health, NodeId, Revision};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::error::{LogError, NotRunning};
use super::node::Node;
use crate::error::StoreError;

const FILE: &str = "erased";
const CONDITION: &str = "user-erasure";
/// The longest pause between two checks, and between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Failed passes are reported after this long, even if the limit leaves more time.
const STUCK_AFTER: Duration = Duration::from_secs(3600);
/// How long one attempt waits for the snapshot and the purge.
const PURGE_WAIT: Duration = Duration::from_secs(60);
const PURGE_POLL: Duration = Duration::from_millis(50);

/// The start of a pass. Once it is complete, the files hold nothing that was replaced up to its revision.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Pass {
    began: SystemTime,
    revision: Revision,
}

#[derive(Debug, Error)]
enum PassError {
    #[error(transparent)]
    NotRunning(#[from] Arc<NotRunning>),
    #[error("the replicated log was not purged")]
    NotPurged,
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Users(#[from] StoreError),
}

impl Pass {
    /// Whether this pass is due after `last`. A clock that has gone back must not delay it.
    fn is_due_after(self, last: Self, period: Duration) -> bool {
        let is_early = self.began.duration_since(last.began).is_ok_and(|elapsed| elapsed < period);
        !is_early && self.revision != last.revision
    }
}

/// Runs the passes, and never returns.
pub(super) async fn run(node: Arc<Node>, health: Arc<Health>) {
    let period = period_of(node.id(), node.config.erase_within);
    let path = node.store.config().path.join(FILE);
    let mut last = match read(&path) {
        Some(last) => last,
        // The limit counts from now for a store that is new, or comes from an earlier release.
        None => save(&path, Pass { began: SystemTime::now(), revision: Revision(0) }).await,
    };
    let mut failing_since = None;
    loop {
        sleep(PAUSE_MAX.min(period / 8)).await;
        let next = Pass { began: SystemTime::now(), revision: node.store.last_applied() };
        if !next.is_due_after(last, period) {
            continue;
        }
        match erase(&node).await {
            Ok(()) => {
                last = save(&path, next).await;
                failing_since = None;
                health.remove(CONDITION);
            }
            Err(error) => {
                let since = *failing_since.get_or_insert_with(|| {
                    tracing::warn!(%error, "deleted users were not erased from the disk; trying again");
                    Instant::now()
                });
                if since.elapsed() >= STUCK_AFTER.min(period) {
                    let text = format!("deleted users may stay on the disk beyond mqtt.erase_within_secs: {error}");
                    health.set(CONDITION, Condition::Degraded(text));
                }
            }
        }
    }
}

/// Half of the limit, and up to 3/8 less by the node's id, so that the nodes do not pause their writes together.
fn period_of(node: NodeId, limit: Duration) -> Duration {
    limit / 16 * (8 - (node % 4) as u32)
}

async fn erase(node: &Node) -> Result<(), PassError> {
    purge_log(node).await?;
    let log = node.log().ok_or(PassError::NotPurged)?;
    spawn_blocking(move || log.rewrite()).await.unwrap_or_else(|panic| Err(LogError::Panicked(panic)))?;
    Ok(node.store.rewrite().await?)
}

/// Drops all applied entries. A member that lacks some of them gets a snapshot instead.
async fn purge_log(node: &Node) -> Result<(), PassError> {
    let (raft, deadline) = (node.raft()?, Instant::now() + PURGE_WAIT);
    let applied = node.progress.state().map_err(|_| PassError::NotPurged)?.last;
    let Some(last) = applied else { return Ok(()) };
    while node.log().is_some_and(|log| log.purged() < applied) && Instant::now() < deadline {
        let has_snapshot = raft.metrics().borrow().snapshot >= applied;
        let trigger = raft.trigger();
        let requested = if has_snapshot { trigger.purge_log(last.index).await } else { trigger.snapshot().await };
        requested.map_err(|_| PassError::NotPurged)?;
        sleep(PURGE_POLL).await;
    }
    if node.log().is_some_and(|log| log.purged() >= applied) { Ok(()) } else { Err(PassError::NotPurged) }
}

fn read(path: &Path) -> Option<Pass> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        // A damaged file makes the next pass due.
        bytes => {
            let stored = bytes.ok().and_then(|bytes| postcard::from_bytes(&bytes).ok());
            Some(stored.unwrap_or(Pass { began: SystemTime::UNIX_EPOCH, revision: Revision(0) }))
        }
    }
}

/// The file is not synced, because an older or damaged one only brings the next pass forward.
async fn save(path: &Path, pass: Pass) -> Pass {
    let path = path.to_owned();
    let write = move || fs::write(path, postcard::to_stdvec(&pass).map_err(io::Error::other)?);
    if let Err(error) = blocking(write).await {
        tracing::warn!(%error, "the time of the user store's last erasure was not saved");
    }
    pass
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_is_due_after_a_change_once_its_time_has_come_or_the_clock_has_gone_back() {
        let at = |secs, revision| Pass {
            began: SystemTime::UNIX_EPOCH + Duration::from_secs(secs),
            revision: Revision(revision),
        };
        let is_due = |next: Pass| next.is_due_after(at(1000, 5), period_of(0, Duration::from_secs(160)));
        assert_eq!([at(1079, 6), at(1080, 6), at(9000, 5), at(999, 6)].map(is_due), [false, true, false, true]);
    }
}
