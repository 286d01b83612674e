//! Read access to a store, without the threads and locks of a running one.

use std::path::Path;

use tracing::error;

use crate::base::Base;
use crate::journal::Segments;
use crate::open::{Loaded, cut_offs, load};
use crate::state::{Key, Place, State, Stored};
use crate::{Heard, MessageId, Millis, OpenError, SessionState, StoreConfig};

/// Holds the sessions in memory, and reads messages from the disk.
pub(super) struct Reader {
    config: StoreConfig,
    state: State,
    base: Base,
    log: Segments,
}

impl Reader {
    /// Sessions that were online count as disconnected when the store was last alive.
    pub(super) fn open(dir: &Path) -> Result<Self, OpenError> {
        let config = StoreConfig::at(dir);
        let mut state = State::default();
        let Loaded { base, journal, last_alive, .. } = load(&config, &mut state)?;
        for command in cut_offs(&mut state, last_alive) {
            // These commands carry no message, so the offset is unused.
            state.apply(command, 0);
        }
        Ok(Self { config, state, base, log: journal.segments() })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.config.path
    }

    /// In the order in which they began.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &SessionState> {
        let mut all: Vec<_> = self.state.sessions.iter().collect();
        all.sort_unstable_by_key(|(no, _)| **no);
        all.into_iter().map(|(_, session)| session)
    }

    /// The messages and sessions that each other node has sent.
    pub(super) fn heard(&self) -> impl Iterator<Item = (u64, &Heard)> {
        self.state.heard.iter().map(|(node, heard)| (*node, heard))
    }

    /// The topics that have a Retained Message, and when each expires.
    pub(super) fn retained(&self) -> impl Iterator<Item = (&str, Millis)> {
        self.state.retained.iter().map(|(topic, stored)| (topic.as_str(), stored.expires_at))
    }

    pub(super) fn retained_message(&self, topic: &str) -> Option<Vec<u8>> {
        self.read(Key::Retained(topic.into()), self.state.retained.get(topic)?)
    }

    pub(super) fn message(&self, id: MessageId) -> Option<Vec<u8>> {
        self.read(Key::Message(id), self.state.messages.get(&id)?)
    }

    pub(super) fn expires_at(&self, id: MessageId) -> Option<Millis> {
        self.state.messages.get(&id).map(|stored| stored.expires_at)
    }

    fn read(&self, key: Key, stored: &Stored) -> Option<Vec<u8>> {
        let read = match stored.place {
            Place::Base => self.base.message(&key).map_err(|error| error.to_string()),
            Place::Log(at) => self.log.read(at, stored.len as usize).map_err(|error| error.to_string()),
        };
        read.inspect_err(|reason| error!(?key, reason, "stored message cannot be read")).ok()
    }
}
