//! What a message carries in a work queue. The order of the fields is part of the format.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Delivery;
use crate::scheduler::{LaneId, Place};
use crate::types::UniqueId;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Job {
    /// No two messages of a queue have the same, and its backlog is sorted by it. A restore assigns a new one.
    pub(crate) place: Place,
    pub(crate) lane: LaneId,
    /// It is assigned with the first place, and never changes.
    pub(crate) id: UniqueId,
    pub(crate) sender: Option<Arc<str>>,
    /// The sender's user key, if the message counts against that user's quota while it waits.
    pub(crate) payer: Option<u64>,
}

impl Delivery {
    /// For a message of a work queue: an identifier that no other copy or event has, also after a restore.
    pub fn work_id(&self) -> Option<u128> {
        Some(self.job()?.id.opaque())
    }

    /// For a message of a work queue: its number there. A restore changes it.
    pub fn work_place(&self) -> Option<u64> {
        Some(self.job()?.place)
    }

    /// For a message of a work queue: a number that all messages of its lane have.
    pub fn work_lane(&self) -> Option<u64> {
        Some(self.job()?.lane)
    }

    /// For a message of a work queue: the userid of the login that has sent it, if that is known.
    pub fn sender(&self) -> Option<&str> {
        self.job()?.sender.as_deref()
    }
}
