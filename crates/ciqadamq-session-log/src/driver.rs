//! The interface to the program that proposes changes and acts on their effects.

use ciqadamq_session_state::{Change, Effects, OfflineNotices, State, StreamNotice};

/// A batch of changes for the leader.
#[derive(Debug, Default)]
pub struct Changes {
    /// May be empty.
    pub changes: Vec<Change>,
    /// Their encoded size.
    pub bytes: usize,
    /// Whether a single node syncs them before it applies them. A cluster always does.
    pub needs_sync: bool,
    /// Whether a client cannot go on before the commit, so that the batch must not wait for further changes.
    pub is_urgent: bool,
    /// How many of its acknowledgements may hold further messages back. The log stops waiting for further changes while
    /// that raises their rate.
    pub awaited_acks: usize,
}

impl Changes {
    /// Wraps the result of [`ciqadamq_session_state::Node::poll_changes`], and takes a pass over it to find its size.
    pub fn new(changes: Vec<Change>, needs_sync: bool) -> Self {
        Self { bytes: changes.iter().map(Change::encoded_len).sum(), changes, needs_sync, ..Self::default() }
    }

    pub(crate) fn append(&mut self, mut other: Self) {
        self.changes.append(&mut other.changes);
        self.needs_sync |= other.needs_sync;
        self.bytes += other.bytes;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// The source of proposals and the consumer of effects. A driver must not block. In the lock order, its locks come
/// after the lock of the state.
pub trait Driver: Send + Sync {
    /// The next changes: up to `bytes_max`, or a single larger one. Called after [`crate::SessionLog::wake`], after an
    /// apply and every 100 ms, but only while there is a leader. Between distant nodes, earlier batches may still be
    /// on their way; they reach the log first.
    fn poll_changes(&self, state: &State, bytes_max: usize) -> Changes;

    /// The changes that have not been applied may be lost, and must be polled again.
    fn retry(&self);

    /// The log is being closed, and takes no further changes. Nothing should wait for the result of earlier ones.
    fn closed(&self) {}

    /// An entry was applied. The state is write-locked, and both stored and released payloads are readable.
    /// `is_durable` is `false` if a single node could not write the entry.
    fn applied(&self, state: &State, effects: Effects, is_durable: bool);

    /// Precedes [`Self::applied`] if the entry has changed streams in a way that this process reports.
    fn streamed(&self, _state: &State, _notices: Vec<StreamNotice>) {}

    /// Whether the effects that this driver gets must include [`ciqadamq_session_state::Notice::QueuedOffline`].
    fn offline_notices(&self) -> OfflineNotices {
        OfflineNotices::Report
    }

    /// Whether the driver is still processing the effects of earlier entries. The leader then postpones expiry, which
    /// would cause more effects.
    fn is_busy(&self) -> bool {
        false
    }

    /// A snapshot replaced the state, which is write-locked.
    fn installed(&self, state: &State);

    /// Like [`Self::installed`], but the whole store was replaced. The new state need not continue the history of the
    /// old one.
    fn replaced(&self, state: &State) {
        self.installed(state);
    }
}
