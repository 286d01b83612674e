//! Brings back a node that has forgotten entries, or whose history differs from the cluster's.
//!
//! A node that may have forgotten *abstains* from elections until it has caught up. A node that has *diverged* also stops
//! its raft, copies its files to `diverged/`, and replaces its users and its log with the leader's snapshot. It keeps its
//! incarnation and its vote, so the membership does not change.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use ciqadamq_consensus::runtime::{spawn, spawn_blocking};
use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_core::{Command, ExecuteError, PasswordHash, Revision, Username};
use futures::future::join_all;
use tokio::time::sleep;

use super::error::{Divergence, LogError, RejoinError};
use super::log::LogStore;
use super::node::Node;
use super::not_ready::{Forgotten, NotReady};
use super::proposer::Proposer;
use super::repair;
use super::standing::Marks;
use crate::disk;

/// The copy of the last discarded store, in the directory of the users.
const COPY: &str = "diverged";
const PARTIAL_COPY: &str = "diverged.new";
/// How often one snapshot is requested again, a heartbeat apart.
const DOWNLOAD_RETRIES: u32 = 120;
/// Revisions skipped at once.
const SKIP_AT_ONCE: u64 = 256;

impl Node {
    /// Stops voting until this node has caught up.
    pub(crate) fn abstain(&self, reason: Forgotten) {
        if !self.standing.change(|marks| marks.abstains = true) {
            return;
        }
        tracing::warn!(%reason, "users: this node may have forgotten entries; it does not vote until it has caught up");
        self.miss(NotReady::Forgotten(reason));
        let standing = self.standing.clone();
        // The caller must not wait for the disk.
        spawn(spawn_blocking(move || {
            if let Err(error) = standing.save_blocking() {
                tracing::error!(%error, "users: a restart would let this node vote too early");
            }
        }));
    }

    /// Stops serving at once. The task that watches the raft does the rest.
    pub(crate) fn diverge(&self, reason: Divergence) {
        let mark = |marks: &mut Marks| {
            marks.is_diverged = true;
            marks.abstains = true;
        };
        if !self.standing.change(mark) {
            return;
        }
        self.probes.forget_writes();
        self.events.divergences.fetch_add(1, Ordering::Relaxed);
        let revision = self.store.last_applied().0;
        tracing::error!(%reason, revision, "users: this node has diverged; it refuses logins until it has rejoined");
        self.miss(NotReady::Diverged(reason));
        self.diverged.notify_one();
    }
}

/// Abstains if the log is older than the users, which it may be after a rewind of the log alone. Blocks.
pub(super) fn check_log(node: &Node, log: &LogStore) -> Result<(), LogError> {
    let Some(applied) = *node.progress.applied().borrow() else { return Ok(()) };
    if log.last() >= Some(applied) {
        return Ok(());
    }
    node.abstain(Forgotten::AppliedEntry { index: applied.index });
    // The start of the raft removes the evidence.
    node.standing.save_blocking()?;
    log.raise_vote(&applied)
}

/// Replaces the users and the log of a diverged node, whose raft must be stopped. Any step can be repeated after a crash.
pub(super) async fn rejoin(node: &Node, log: &LogStore) -> Result<(), RejoinError> {
    let path = node.store.config().path.clone();
    let revision = node.store.last_applied();
    if !node.has_kept_copy.load(Ordering::Acquire) {
        let source = path.clone();
        let copied = spawn_blocking(move || keep_copy(&source)).await?;
        copied.map_err(|source| RejoinError::Copy { path: path.join(COPY), source })?;
        node.has_kept_copy.store(true, Ordering::Release);
    }
    node.standing.change(|marks| marks.discarded_until = marks.discarded_until.max(revision));
    node.standing.save().await?;

    let leader = node.heard().ok_or(RejoinError::NoLeader)?;
    let covering = leader.committed.unwrap_or_default();
    let source = leader.vote.leader_id.node_id;
    let mut downloaded = repair::download(node, source, covering).await;
    // The first request makes the leader build the snapshot. Asking for a later entry would make it start again.
    for _ in 0..DOWNLOAD_RETRIES {
        let is_same_leader = node.heard().is_some_and(|now| now.vote == leader.vote);
        if downloaded.is_ok() || !is_same_leader {
            break;
        }
        sleep(node.config.timing.heartbeat).await;
        downloaded = repair::download(node, source, covering).await;
    }
    let (meta, bytes) = downloaded.map_err(|error| RejoinError::Download { node: source, source: error })?;
    let last = meta.last_log_id.unwrap_or(covering);
    let log = log.clone();
    let reset = move || log.raise_vote(&last).and_then(|()| log.reset(&last));
    spawn_blocking(reset).await??;
    node.progress.replace(&meta, bytes).await?;

    node.leadership().forget_comparisons(|_| true);
    node.leadership().forget_conflicts();
    node.has_kept_copy.store(false, Ordering::Release);
    node.standing.change(|marks| marks.is_diverged = false);
    node.standing.save().await?;
    tracing::warn!(source, copy = %path.join(COPY).display(), "users: rejoined with the leader's users");
    Ok(())
}

/// Clears the marks of a node that has caught up. `before` are its marks from before it asked the leader.
///
/// Rights are compared by revision, and sessions still carry revisions of a discarded history. A later revocation with a
/// lower revision would not end them, so the directory first skips past those.
pub(super) async fn finish(node: &Node, proposer: &Proposer, before: Marks) -> Result<(), NotReady> {
    if before == Marks::default() {
        return Ok(());
    }
    if before.is_diverged || node.standing.marks() != before {
        return Err(NotReady::Recovering);
    }
    while let missing @ 1.. = before.discarded_until.0.saturating_sub(node.store.last_applied().0) {
        skip_revisions(proposer, missing.min(SKIP_AT_ONCE)).await?;
    }
    node.standing.change(|marks| {
        if *marks == before {
            *marks = Marks::default();
        }
    });
    node.standing.save().await.map_err(Arc::new)?;
    tracing::info!("users: this node has caught up and votes again");
    Ok(())
}

/// Proposes commands that every version rejects. Each still takes a revision.
async fn skip_revisions(proposer: &Proposer, count: u64) -> Result<(), NotReady> {
    let username = Username::new("-")?;
    let command = Command::Rehash { username, expected: Revision::EXTERNAL, password: PasswordHash(String::new()) };
    for outcome in join_all((0..count).map(|_| proposer.propose(command.clone()))).await {
        match outcome {
            Ok(_) | Err(ExecuteError::Rejected(_)) => {}
            Err(error) => return Err(NotReady::SkipRevisions(error)),
        }
    }
    Ok(())
}

/// Replaces the copy of an earlier divergence only when the new one is complete.
fn keep_copy(store: &Path) -> io::Result<()> {
    let partial = store.join(PARTIAL_COPY);
    let complete = store.join(COPY);
    if partial.exists() {
        fs::remove_dir_all(&partial)?;
    }
    copy_directory(store, &partial)?;
    if complete.exists() {
        fs::remove_dir_all(&complete)?;
    }
    fs::rename(partial, complete)
}

fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    disk::prepare_directory(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == COPY || name == PARTIAL_COPY {
            continue;
        }
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &to.join(name))?;
        } else {
            fs::copy(entry.path(), to.join(name))?;
        }
    }
    Ok(())
}
