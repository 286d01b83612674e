//! The payloads that have a [`crate::Bookmark`]. One that the state has released is *deferred*: it stays in the store like
//! a live one, until its last bookmark ends.

use std::sync::atomic::{AtomicU64, Ordering};

use ciqadamq_session_state::PayloadId;
use tokio::time::Instant;

use super::{Payload, Payloads};

/// Numbers the marks of all stores, because an identifier may name other content in a store's successor.
static NEXT_SERIAL: AtomicU64 = AtomicU64::new(0);

/// The bookmarks of one payload.
#[derive(Clone)]
pub(super) struct Mark {
    serial: u64,
    bookmarks: usize,
    pub(super) deferred_at: Option<Instant>,
}

impl Payloads {
    /// Counts a bookmark, and returns its serial number. Returns `None` if the payload is not here.
    pub(crate) fn add_bookmark(&mut self, id: PayloadId) -> Option<u64> {
        self.get(id)?;
        let new = || Mark { serial: NEXT_SERIAL.fetch_add(1, Ordering::Relaxed), bookmarks: 0, deferred_at: None };
        let mark = self.marks.entry(id).or_insert_with(new);
        mark.bookmarks += 1;
        Some(mark.serial)
    }

    pub(crate) fn bookmarked(&self, id: PayloadId, serial: u64) -> Option<Payload> {
        self.marks.get(&id).filter(|mark| mark.serial == serial)?;
        self.get(id)
    }

    /// Returns the bytes that became garbage in a segment.
    pub(crate) fn remove_bookmark(&mut self, id: PayloadId, serial: u64) -> u64 {
        let Some(mark) = self.marks.get_mut(&id).filter(|mark| mark.serial == serial) else { return 0 };
        mark.bookmarks -= 1;
        let is_due = mark.bookmarks == 0 && self.marks.remove(&id).is_some_and(|mark| mark.deferred_at.is_some());
        if is_due { self.remove(id) } else { 0 }
    }

    /// The payloads that were deferred up to this time.
    pub(crate) fn deferred(&self, until: Instant) -> impl Iterator<Item = PayloadId> {
        self.marks.iter().filter(move |(_, mark)| mark.deferred_at.is_some_and(|at| at <= until)).map(|(id, _)| *id)
    }

    /// Releases those payloads in spite of their bookmarks. Returns the bytes that became garbage in segments.
    pub(crate) fn release_deferred(&mut self, until: Instant) -> u64 {
        let due: Vec<_> = self.deferred(until).collect();
        due.into_iter().map(|id| self.release_now(id)).sum()
    }

    pub(crate) fn is_deferred(&self, id: PayloadId) -> bool {
        self.marks.get(&id).is_some_and(|mark| mark.deferred_at.is_some())
    }

    pub(super) fn release_now(&mut self, id: PayloadId) -> u64 {
        self.marks.remove(&id);
        self.remove(id)
    }
}
