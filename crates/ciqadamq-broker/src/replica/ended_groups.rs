//! A copy of [`State::ended_groups`] that publishers can read without the state's lock.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ciqadamq_core::filter_matches;
use ciqadamq_session_state::{QueueHolder, State, SubscriptionKey};

use crate::base::limits::holder::{Holder, is_of_bridge};

#[derive(Default)]
pub(crate) struct EndedGroups(ArcSwap<Vec<SubscriptionKey>>);

impl EndedGroups {
    pub(super) fn follow(&self, state: &State) {
        if self.0.load().as_slice() != state.ended_groups() {
            self.0.store(Arc::new(state.ended_groups().to_vec()));
        }
    }

    /// The newest ended group that would have taken a message. A bridge's group ends only if its entry is removed.
    pub(crate) fn matching(&self, topic: &str) -> Option<Holder> {
        let ended = self.0.load();
        let mut matching = ended.iter().rev().filter(|key| filter_matches(&key.filter, topic));
        let key = matching.find(|key| !key.share.as_deref().is_some_and(is_of_bridge))?;
        Some(Holder::of(QueueHolder::Group(key)))
    }
}
