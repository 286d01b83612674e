//! Access to stored queues by position, for a caller that keeps their order in memory.

use std::sync::atomic::Ordering;

use crate::command::Command;
use crate::state::State;
use crate::{Commit, MessageId, Millis, Notes, Recipient, Refusal, Seq, SessionNo, Store};

/// The result of [`Store::append`].
pub struct Appended {
    /// The number of the message.
    pub id: MessageId,
    /// Its position in each recipient's queue. `None` if that session has ended.
    pub positions: Vec<Option<Seq>>,
    /// The message may be delivered and acknowledged when this is done.
    pub commit: Commit,
}

impl Store {
    /// Like [`publish_with`](Self::publish_with), but a queue may be longer than there are Packet Identifiers.
    ///
    /// The caller must not send a message while an earlier one with the same identifier is in flight.
    pub fn append(
        &self,
        message: &[u8],
        expires_at: Millis,
        recipients: &[Recipient],
        notes: Notes,
    ) -> Result<Appended, Refusal> {
        self.append_at(State::next_position, message, expires_at, recipients, notes)
    }

    /// Records that a message was sent, without waiting for the disk.
    pub fn sent(&self, no: SessionNo, seq: Seq) {
        self.command(no, |no| Command::Sent { no, seq });
    }

    /// Removes a message from a queue, without waiting for the disk. Returns whether it was there.
    pub fn dequeue(&self, no: SessionNo, seq: Seq) -> bool {
        let mut core = self.inner.core.lock();
        let is_queued = core.state.sessions.get(&no).is_some_and(|session| session.position(seq).is_some());
        if is_queued {
            core.push(Command::Done { no, seq });
            core.frame.urgent = true;
            self.notify(core);
        }
        is_queued
    }

    /// Like [`dequeue`](Self::dequeue), and counts the message as expired.
    pub fn expire(&self, no: SessionNo, seq: Seq) {
        self.inner.tally.expired.fetch_add(self.dequeue(no, seq).into(), Ordering::Relaxed);
    }

    /// The bytes of a queued message. Reads from the disk.
    pub fn queued_message(&self, no: SessionNo, seq: Seq) -> Option<Vec<u8>> {
        let id = {
            let core = self.inner.core.lock();
            let session = core.state.sessions.get(&no)?;
            session.queue.get(session.position(seq)?)?.message
        };
        self.message(id)
    }

    /// The length of a message in bytes, and the time at which it expires.
    pub fn size_and_expiry(&self, id: MessageId) -> Option<(u32, Millis)> {
        self.inner.core.lock().state.messages.get(&id).map(|stored| (stored.len, stored.expires_at))
    }
}
