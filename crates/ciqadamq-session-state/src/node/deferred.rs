//! Remembers the lanes of work queues whose acknowledgements wait for the next batch.
//!
//! Nothing waited for those acknowledgements when they came. A later entry can bring the next message of such a lane.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::scheduler::LaneId;
use crate::{ShareId, State};

/// A node and its outboxes share one set. It has at most one entry for each message that the node's connections hold.
#[derive(Debug, Clone, Default)]
pub(super) struct DeferredLanes(Arc<Mutex<BTreeSet<(ShareId, LaneId)>>>);

impl DeferredLanes {
    /// Call it once the outbox has the acknowledgement.
    pub(super) fn insert(&self, queue: ShareId, lane: LaneId) {
        self.lock().insert((queue, lane));
    }

    /// Call it before collecting the acknowledgements.
    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    pub(super) fn is_any_awaited(&self, state: &State) -> bool {
        self.lock().iter().any(|(queue, lane)| {
            let work = state.data.shares.get(queue).and_then(|group| group.work.as_ref());
            work.is_some_and(|work| work.scheduler.awaits_end_in(*lane, false))
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<(ShareId, LaneId)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
