//! The lanes that wait although their failing messages are gone, as when typing indicators expire in an outage.
//!
//! Such a lane cannot show by a retry that the outage is over. But a sender can also crash workers with messages that expire
//! at once, so a lane gets an early attempt only in two ways that cannot be repeated at will: once after another lane's
//! success, and for a message that would outlast the wait anyway.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::LaneId;
use crate::collections::PagedMap;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Vacancies {
    /// An entry lasts as long as the scheduler remembers its lane's failures.
    lanes: PagedMap<LaneId, Vacancy>,
    /// The vacant lanes that have not yet been resumed for another lane's success.
    awaiting_success: PagedMap<LaneId, ()>,
    /// The vacant lanes whose first message may have changed.
    changed: PagedMap<LaneId, ()>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Vacancy {
    /// An empty lane has no message that names its sender.
    sender: Option<Arc<str>>,
    /// Whether a failing message has gone since the lane's latest failure.
    is_vacant: bool,
    was_resumed: bool,
}

impl Vacancies {
    pub(super) fn note_loss(&mut self, lane: LaneId, sender: Option<Arc<str>>) {
        let was_resumed = self.lanes.get(&lane).is_some_and(|vacancy| vacancy.was_resumed);
        self.lanes.insert(lane, Vacancy { sender, is_vacant: true, was_resumed });
        if !was_resumed {
            self.awaiting_success.insert(lane, ());
        }
    }

    pub(super) fn note_failure(&mut self, lane: LaneId) {
        if let Some(vacancy) = self.lanes.get_mut(&lane) {
            vacancy.is_vacant = false;
            self.awaiting_success.remove(&lane);
            self.changed.remove(&lane);
        }
    }

    pub(super) fn note_change(&mut self, lane: LaneId) {
        if self.lanes.get(&lane).is_some_and(|vacancy| vacancy.is_vacant) {
            self.changed.insert(lane, ());
        }
    }

    pub(super) fn forget(&mut self, lane: LaneId) {
        if self.lanes.remove(&lane).is_some() {
            self.awaiting_success.remove(&lane);
            self.changed.remove(&lane);
        }
    }

    pub(super) fn take_changed(&mut self) -> Option<LaneId> {
        take_first(&mut self.changed)
    }

    /// A lane to resume after another lane's success.
    pub(super) fn take_awaiting_success(&mut self) -> Option<LaneId> {
        let lane = take_first(&mut self.awaiting_success)?;
        self.lanes.get_mut(&lane)?.was_resumed = true;
        Some(lane)
    }

    pub(super) fn sender(&self, lane: LaneId) -> Option<&Arc<str>> {
        self.lanes.get(&lane)?.sender.as_ref()
    }
}

fn take_first(lanes: &mut PagedMap<LaneId, ()>) -> Option<LaneId> {
    let (&first, ()) = lanes.iter().next()?;
    lanes.remove(&first);
    Some(first)
}
