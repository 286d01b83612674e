//! Lets a connection return to a payload for as long as its client needs to read it.

use std::sync::{Arc, Weak};

use ciqadamq_session_state::PayloadId;

use crate::replica::Replica;
use crate::{Payload, SessionLog};

/// Keeps a payload in this node's store, also after the state has released it.
///
/// Unlike a [`Payload`], it pins neither memory nor a file: the payload still moves to a segment, and is compacted.
pub struct Bookmark {
    replica: Weak<Replica>,
    id: PayloadId,
    serial: u64,
}

impl SessionLog {
    /// A bookmark for content that the state refers to. Call it under the state's lock.
    pub fn bookmark(&self, id: PayloadId) -> Option<Bookmark> {
        let replica = &self.group.replica;
        let serial = replica.payloads.write().add_bookmark(id)?;
        Some(Bookmark { replica: Arc::downgrade(replica), id, serial })
    }
}

impl Bookmark {
    /// Finds the payload where it is now. Hold the result for one read only.
    ///
    /// Returns `None` once a snapshot has replaced the state. A released payload is also gone if it is damaged, or if
    /// [`crate::LogConfig::erase_within`] allows no longer wait.
    pub fn payload(&self) -> Option<Payload> {
        self.replica.upgrade()?.payloads.read().bookmarked(self.id, self.serial)
    }

    /// Whether only bookmarks keep the payload, so that it counts against no limit of the store.
    pub fn is_released(&self) -> bool {
        self.replica.upgrade().is_some_and(|replica| replica.payloads.read().is_deferred(self.id))
    }
}

impl Drop for Bookmark {
    fn drop(&mut self) {
        if let Some(replica) = self.replica.upgrade() {
            replica.release_payloads(|payloads| payloads.remove_bookmark(self.id, self.serial));
        }
    }
}
