//! The parts of the state that only a running [`Store`](crate::Store) needs.

use std::collections::HashSet;

use super::{Key, State, Stored};
use crate::records::{HEARD_MAX, MessageId, Origin, Owed, PACKET_IDS, Seq, SessionNo, SessionState, packet_id};

impl State {
    /// Reserves the next position whose Packet Identifier no queued message has, and is not `promised`.
    ///
    /// `None` if the session has ended, or all identifiers are taken.
    pub(crate) fn reserve_seq(&mut self, no: SessionNo, promised: &HashSet<u16>) -> Option<Seq> {
        let session = self.sessions.get_mut(&no)?;
        if session.queue.len() as u64 >= PACKET_IDS {
            return None;
        }
        let next = session.next_seq;
        let is_free =
            |seq: &Seq| session.sharing_packet_id(*seq).next().is_none() && !promised.contains(&packet_id(*seq));
        let seq = (next..next + PACKET_IDS).find(is_free)?;
        session.next_seq = seq + 1;
        Some(seq)
    }

    /// Reserves the next position with this Packet Identifier. `None` if the identifier is in use or out of range.
    pub(crate) fn reserve_seq_of(&mut self, no: SessionNo, wanted: u16) -> Option<Seq> {
        let session = self.sessions.get_mut(&no)?;
        let offset = u64::from(wanted).checked_sub(1).filter(|offset| *offset < PACKET_IDS)?;
        let in_this_round = session.next_seq - session.next_seq % PACKET_IDS + offset;
        let seq = if in_this_round < session.next_seq { in_this_round + PACKET_IDS } else { in_this_round };
        if session.sharing_packet_id(seq).next().is_some() {
            return None;
        }
        session.next_seq = seq + 1;
        Some(seq)
    }

    /// Takes back the receipt for a message that could not be stored, so that its sender may repeat it.
    pub(crate) fn forget_origin(&mut self, Origin { node, message }: Origin) {
        if let Some(heard) = self.heard.get_mut(&node) {
            heard.origins.retain(|known| *known != message);
            self.touched.insert(Key::Heard(node));
        }
    }

    /// Restores a topic's previous Retained Message.
    pub(crate) fn put_back(&mut self, topic: &str, before: Option<Stored>) {
        let after = self.retained.remove(topic);
        self.bytes -= after.map_or(0, |stored| u64::from(stored.len));
        if let Some(stored) = before {
            self.bytes += u64::from(stored.len);
            self.retained.insert(topic.to_owned(), stored);
        }
        self.touched.insert(Key::Retained(topic.to_owned()));
    }

    /// The approximate size of the whole state in sled, in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.bytes + self.owed * 32 + self.session_bytes
    }

    /// An upper estimate of the bytes that the next checkpoint writes.
    pub(crate) fn size_of_touched(&self) -> u64 {
        let size = |key: &Key| match key {
            Key::Session(no) => self.sessions.get(no).map_or(0, SessionState::size),
            Key::Message(id) => self.messages.get(id).map_or(0, |stored| u64::from(stored.len)),
            Key::Retained(topic) => {
                self.retained.get(topic).map_or(0, |stored| topic.len() as u64 + u64::from(stored.len))
            }
            Key::Heard(_) => HEARD_MAX as u64 * 20,
        };
        self.touched.iter().map(|key| 64 + size(key)).sum()
    }

    /// Expands the low 32 bits of a message number. The result is correct for the last 2^32 messages.
    pub(crate) fn message_of(&self, ticket: u32) -> MessageId {
        let newest = self.next_message.saturating_sub(1);
        newest.saturating_sub(u64::from((newest as u32).wrapping_sub(ticket)))
    }

    /// Frees the memory of the message table after it has mostly emptied.
    pub(crate) fn shrink(&mut self) {
        const LARGE: usize = 1 << 16;
        if self.messages.capacity() > LARGE && self.messages.len() < self.messages.capacity() / 8 {
            self.messages.shrink_to_fit();
        }
    }
}

impl SessionState {
    /// The earlier messages with the Packet Identifier of position `seq`. An identifier recurs once a round.
    pub(crate) fn sharing_packet_id(&self, seq: Seq) -> impl Iterator<Item = &Owed> {
        let rounds = self.queue.front().map_or(0, |front| (seq - front.seq) / PACKET_IDS);
        (1..=rounds).filter_map(move |round| self.queue.get(self.position(seq - round * PACKET_IDS)?))
    }

    /// An upper estimate of the size of [`encode`](Self::encode).
    pub(crate) fn size(&self) -> u64 {
        self.size_of_facts() + (self.queue.len() * 32 + self.inbound.len() * 18) as u64
    }
}
