//! The changes of a batch or an entry.

use ciqadamq_session_state::Change;

use crate::Changes;

/// Changes with their encoded size, which takes a pass over them to find.
#[derive(Default)]
pub(super) struct SizedChanges {
    pub(super) content: Changes,
    pub(super) bytes: usize,
}

impl SizedChanges {
    pub(super) fn new(content: Changes) -> Self {
        Self { bytes: content.changes.iter().map(Change::encoded_len).sum(), content }
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.content.changes.append(&mut other.content.changes);
        self.content.needs_sync |= other.content.needs_sync;
        self.bytes += other.bytes;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.content.changes.is_empty()
    }
}
