//! Remembers roughly how far a cluster node's log is committed, so that a start can apply it before a leader responds.
//!
//! Any earlier entry is a safe answer too, so the file may be outdated, damaged or missing. A recent entry also
//! lets a restarted node recognise a history that contradicts its own. It would take later entries for uncommitted ones,
//! and drop them without a report.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ciqadamq_consensus::wire::Position;
use ciqadamq_session_state::FORMAT_VERSION;

use super::entries::CACHE_BYTES_MAX;
use super::format::{self, Tag};
use super::{Disk, Store};
use crate::types::LogId;

const NAME: &str = "committed";
const TAG: Tag = b"CQLK";

pub(super) fn load(disk: &Arc<Disk>) -> Option<LogId> {
    let (_, position, _) = format::load::<Position>(disk, NAME, TAG).ok()??;
    Some(position.into())
}

impl Store {
    /// The last entry of the log that was committed before this store was opened, as far as this node knows. Only the
    /// first call returns it.
    pub(crate) fn take_committed_at_start(&self) -> Option<LogId> {
        self.committed_at_start.lock().take()
    }

    /// Whether the last [`Self::record_commit`] has stopped short of the index `needed`, or the entries since then no
    /// longer fit the cache.
    pub(crate) fn should_record_commit(&self, needed: Option<u64>) -> bool {
        let committed = self.entries.lock().committed.map(|id| id.index);
        let is_behind = needed.min(committed) > self.recorded_commit.lock().map(|id| id.index);
        let is_due = is_behind || self.recent_bytes.load(Relaxed) > CACHE_BYTES_MAX;
        self.config.is_clustered && self.disk.is_some() && is_due
    }

    pub(crate) fn record_commit(&self) -> io::Result<()> {
        self.recent_bytes.store(0, Relaxed);
        let committed = self.entries.lock().committed;
        let Some((disk, id)) = self.disk.as_ref().zip(committed) else { return Ok(()) };
        *self.recorded_commit.lock() = Some(id);
        format::save(disk, NAME, (TAG, FORMAT_VERSION), &Position::from(id), &[])
    }
}
