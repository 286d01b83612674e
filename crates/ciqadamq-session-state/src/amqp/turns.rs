//! Chooses the connection that gets a queue's next message, from version 4 on. The order of fields is part of the
//! format.
//!
//! The connections with the highest priority take turns. A turn has one message for each of a connection's consumers.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::ConsumerRank;
use serde::{Deserialize, Serialize};

use super::queue::NamedQueue;
use crate::SessionId;
use crate::sessions::Share;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Turns {
    /// The ranks of the members that have reported one.
    pub(crate) ranks: BTreeMap<SessionId, ConsumerRank>,
    /// The messages that [`Share::last_served`] has had in its turn.
    pub(crate) served: u32,
}

impl NamedQueue {
    /// The next session among those that have room, and the number of messages that it has then had in its turn.
    pub(crate) fn next_consumer(
        &self,
        share: &Share,
        is_ready: impl Fn(SessionId) -> bool,
    ) -> Option<(SessionId, u32)> {
        let last = share.last_served;
        let ring = share.online.range((Excluded(last), Unbounded)).chain(share.online.range(..=last));
        let mut ready = ring.copied().filter(|session| is_ready(*session));
        let priority = |session: SessionId| self.rank(session).priority;
        let next = if self.turns.ranks.is_empty() {
            ready.next()?
        } else {
            ready.reduce(|best, other| if priority(other) > priority(best) { other } else { best })?
        };
        let has_turn = share.online.contains(&last) && self.turns.served < self.rank(last).consumers;
        if has_turn && is_ready(last) && priority(last) == priority(next) {
            return Some((last, self.turns.served + 1));
        }
        Some((next, 1))
    }

    fn rank(&self, session: SessionId) -> ConsumerRank {
        let consumers = self.members.get(&session).map_or(0, |member| member.consumers);
        self.turns.ranks.get(&session).copied().unwrap_or(ConsumerRank { priority: 0, consumers })
    }
}
