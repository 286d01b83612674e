//! Questions about a store's sessions and settings.

use std::ops::Bound;

use crate::store::count;
use crate::{Durability, MessageId, Millis, Owed, SessionNo, SessionState, Stage, Store};

impl Store {
    /// The Topic Filters of a session.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn filters(&self, no: SessionNo) -> Vec<String> {
        let core = self.inner.core.lock();
        core.state.sessions.get(&no).map_or_else(Vec::new, |session| session.subscriptions.keys().cloned().collect())
    }

    /// The number of the next message.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn next_message(&self) -> MessageId {
        self.inner.core.lock().state.next_message
    }

    /// The numbers of a session's unsent and unacknowledged messages.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn owes(&self, no: SessionNo) -> (usize, usize) {
        let core = self.inner.core.lock();
        core.state
            .sessions
            .get(&no)
            .map_or((0, 0), |session| (session.queue.len() - under_way(session), under_way(session)))
    }

    /// Whether a session's queue has the message with this low half of a number.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn is_owed(&self, no: SessionNo, message: u32) -> bool {
        let core = self.inner.core.lock();
        // Callers ask about recent messages.
        let is_it = |session: &SessionState| session.queue.iter().rev().any(|owed| owed.message as u32 == message);
        core.state.sessions.get(&no).is_some_and(is_it)
    }

    /// Whether a session has more than `limit` unsent messages.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn is_longer(&self, no: SessionNo, limit: usize) -> bool {
        let core = self.inner.core.lock();
        let Some(session) = core.state.sessions.get(&no) else { return false };
        // The first test usually avoids the count.
        session.queue.len() > limit && session.queue.len() - under_way(session) > limit
    }

    /// A session's oldest unsent message.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn oldest_queued(&self, no: SessionNo) -> Option<Owed> {
        let core = self.inner.core.lock();
        core.state.sessions.get(&no)?.queue.iter().find(|owed| owed.stage == Stage::Queued).cloned()
    }

    /// The number of a session's unacknowledged messages.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn under_way(&self, no: SessionNo) -> usize {
        let core = self.inner.core.lock();
        core.state.sessions.get(&no).map_or(0, under_way)
    }

    /// Whether any client has a session. The sessions that hold data for other nodes do not count.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn has_sessions(&self) -> bool {
        self.inner.core.lock().state.by_client.keys().any(|client_id| !client_id.starts_with('\0'))
    }

    /// Like [`retained`](Self::retained), for at most 4,096 topics that sort after `after`.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn retained_after(&self, after: &str) -> Vec<(String, Millis)> {
        const MANY: usize = 4_096;
        let core = self.inner.core.lock();
        let behind = core.state.retained.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        behind.take(MANY).map(|(topic, stored)| (topic.clone(), stored.expires_at)).collect()
    }

    /// Counts a message that the caller refused without offering it to the store.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn count_refused(&self) {
        count(&self.inner.tally.refused, 1);
    }

    /// The configured durability.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn durability(&self) -> Durability {
        self.inner.config.durability
    }
}

fn under_way(session: &SessionState) -> usize {
    session.queue.iter().filter(|owed| owed.stage != Stage::Queued).count()
}
