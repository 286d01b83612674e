//! The in-memory state of all sessions, which the commands produce. It uses no files or clocks.
//!
//! Message contents stay on disk, at their [`Place`]. Only a store without a disk keeps them here.

#[cfg(feature = "compat")]
mod writing;

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, HashSet};

use crate::command::Command;
use crate::records::{
    Heard, MessageId, Millis, Origin, Owed, Seq, SessionNo, SessionState, Stage, remember, size_of_subscription,
};

/// Where the bytes of a message are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// In the log, at this offset.
    Log(u64),
    /// In sled, under the message's key.
    Base,
}

/// A message or a Retained Message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stored {
    pub(crate) place: Place,
    pub(crate) len: u32,
    /// The number of queue entries that need the message.
    pub(crate) owed: u32,
    pub(crate) expires_at: Millis,
    /// sled has this message's key. This is not reliable for a topic, which may have been cleared and set again since.
    pub(crate) in_base: bool,
}

/// A key of sled.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Key {
    Session(SessionNo),
    Message(MessageId),
    Retained(String),
    /// The receipts for one node.
    Heard(u64),
}

/// The result of adding a message to a session's queue.
enum Owes {
    New,
    Already,
    Nothing,
}

/// The whole state of the store.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) sessions: HashMap<SessionNo, SessionState>,
    pub(crate) by_client: HashMap<String, SessionNo>,
    pub(crate) messages: HashMap<MessageId, Stored>,
    pub(crate) retained: BTreeMap<String, Stored>,
    /// The receipts for each other node.
    pub(crate) heard: BTreeMap<u64, Heard>,
    /// The keys that differ from sled. A key that is no longer in the state must be removed from sled.
    pub(crate) touched: HashSet<Key>,
    pub(crate) next_session: SessionNo,
    pub(crate) next_message: MessageId,
    /// The bytes of all messages and Retained Messages.
    pub(crate) bytes: u64,
    /// The number of entries in all queues.
    pub(crate) owed: u64,
    /// The bytes of all sessions, without their queues.
    pub(crate) session_bytes: u64,
    /// The message contents under [`crate::Durability::Memory`], kept for resending after a reconnect.
    pub(crate) in_memory: Option<HashMap<MessageId, Box<[u8]>>>,
}

impl State {
    /// Applies a command; `at` is the log's offset of the bytes of the message in it.
    pub(crate) fn apply(&mut self, command: Command<'_>, at: u64) {
        match command {
            Command::Session { no, record } => {
                self.next_session = self.next_session.max(no + 1);
                if let Some(other) = self.by_client.insert(record.client_id.clone(), no)
                    && other != no
                {
                    self.end(other);
                }
                // During a replay, an earlier command may have ended a session that sled still has.
                let in_base = self.touched.contains(&Key::Session(no));
                self.session_bytes += record.size();
                match self.sessions.entry(no) {
                    Entry::Occupied(mut session) => {
                        self.session_bytes -= session.get().record.size();
                        session.get_mut().record = record;
                    }
                    Entry::Vacant(place) => {
                        place.insert(SessionState { record, in_base, ..SessionState::default() });
                    }
                }
                self.touch_session(no);
            }
            Command::End { no } => self.end(no),
            Command::Subscribe { no, filter, options } => {
                if let Some(session) = self.sessions.get_mut(&no) {
                    self.session_bytes += size_of_subscription(filter, options);
                    if let Some(old) = session.subscriptions.insert(filter.to_owned(), options.to_vec()) {
                        self.session_bytes -= size_of_subscription(filter, &old);
                    }
                    self.touch_session(no);
                }
            }
            Command::Unsubscribe { no, filter } => {
                if let Some(session) = self.sessions.get_mut(&no) {
                    if let Some(old) = session.subscriptions.remove(filter) {
                        self.session_bytes -= size_of_subscription(filter, &old);
                    }
                    self.touch_session(no);
                }
            }
            Command::Publish { id, expires_at, recipients, inbound, message } => {
                self.next_message = self.next_message.max(id + 1);
                let (mut new, mut all) = (0, 0);
                for (no, owed) in recipients {
                    match self.owe(no, owed) {
                        Owes::New => (new, all) = (new + 1, all + 1),
                        Owes::Already => all += 1,
                        Owes::Nothing => {}
                    }
                }
                if let Some(stored) = self.messages.get_mut(&id) {
                    stored.owed += new;
                } else if all > 0 {
                    // During a replay, sessions from sled may refer to a message that sled does not have yet.
                    // Conversely, sled may have a message that was released with its session and must still be removed
                    // there.
                    let in_base = !self.touched.insert(Key::Message(id));
                    let len = message.len() as u32;
                    let stored = Stored { place: Place::Log(at), len, owed: all, expires_at, in_base };
                    self.messages.insert(id, stored);
                    self.bytes += u64::from(len);
                    if let Some(messages) = &mut self.in_memory {
                        messages.insert(id, message.into());
                    }
                }
                if let Some((no, inbound)) = inbound
                    && let Some(session) = self.sessions.get_mut(&no)
                {
                    session.inbound.retain(|other| other.packet_id != inbound.packet_id);
                    session.inbound.push(inbound);
                    self.touch_session(no);
                }
            }
            Command::Inbound { no, inbound } => {
                if let Some(session) = self.sessions.get_mut(&no) {
                    let known = session.inbound.iter_mut().find(|other| other.packet_id == inbound.packet_id);
                    match known {
                        Some(known) => *known = inbound,
                        None => session.inbound.push(inbound),
                    }
                    self.touch_session(no);
                }
            }
            Command::Sent { no, seq } => self.advance(no, seq, Stage::Sent),
            Command::Received { no, seq } => self.advance(no, seq, Stage::Received),
            Command::Done { no, seq } => self.done(no, seq),
            Command::Released { no, packet_id } => {
                if let Some(session) = self.sessions.get_mut(&no) {
                    session.inbound.retain(|inbound| inbound.packet_id != packet_id);
                    self.touch_session(no);
                }
            }
            Command::Retain { topic, expires_at, message } => {
                let len = message.len() as u32;
                let stored = Stored { place: Place::Log(at), len, owed: 0, expires_at, in_base: false };
                self.bytes += u64::from(len);
                if let Some(old) = self.retained.insert(topic.to_owned(), stored) {
                    self.bytes -= u64::from(old.len);
                }
                self.touched.insert(Key::Retained(topic.to_owned()));
            }
            Command::Clear { topic } => {
                if let Some(old) = self.retained.remove(topic) {
                    self.bytes -= u64::from(old.len);
                    self.touched.insert(Key::Retained(topic.to_owned()));
                }
            }
            Command::Heard { node, boot, number, origin } => {
                self.heard.entry(node).or_default().note(boot, number, origin);
                self.touched.insert(Key::Heard(node));
            }
            Command::Origin(Origin { node, message }) => {
                self.heard.entry(node).or_default().note_origin(message);
                self.touched.insert(Key::Heard(node));
            }
            Command::Taken { node, tag } => {
                remember(&mut self.heard.entry(node).or_default().taken, tag);
                self.touched.insert(Key::Heard(node));
            }
            Command::CutOff { no, at, before } => {
                if let Some(session) = self.sessions.get_mut(&no) {
                    session.record.disconnected_at = Some(at);
                    session
                        .waiting_at_qos_2()
                        .take_while(|owed| owed.seq < before)
                        .for_each(|owed| owed.perhaps_sent = true);
                    self.touch_session(no);
                }
            }
        }
    }

    fn owe(&mut self, no: SessionNo, owed: Owed) -> Owes {
        let Some(session) = self.sessions.get_mut(&no) else { return Owes::Nothing };
        session.next_seq = session.next_seq.max(owed.seq + 1);
        match session.queue.binary_search_by_key(&owed.seq, |o| o.seq) {
            Ok(at) => {
                let held = &session.queue[at];
                return if held.message == owed.message && held.holds_message() {
                    Owes::Already
                } else {
                    Owes::Nothing
                };
            }
            Err(at) => session.queue.insert(at, owed),
        }
        self.owed += 1;
        self.touch_session(no);
        Owes::New
    }

    fn advance(&mut self, no: SessionNo, seq: Seq, stage: Stage) {
        let Some(session) = self.sessions.get_mut(&no) else { return };
        let Some(at) = session.position(seq) else { return };
        let owed = &mut session.queue[at];
        let (message, before) = (owed.message, std::mem::replace(&mut owed.stage, stage));
        owed.perhaps_sent = false;
        self.touch_session(no);
        // After PUBREC only the Packet Identifier is needed.
        if stage == Stage::Received && before != Stage::Received {
            self.release(message);
        }
    }

    fn done(&mut self, no: SessionNo, seq: Seq) {
        let Some(session) = self.sessions.get_mut(&no) else { return };
        let Some(owed) = session.position(seq).and_then(|at| session.queue.remove(at)) else { return };
        if session.queue.is_empty() && session.queue.capacity() > 64 {
            session.queue.shrink_to_fit();
        }
        self.owed -= 1;
        self.touch_session(no);
        if owed.holds_message() {
            self.release(owed.message);
        }
    }

    fn end(&mut self, no: SessionNo) {
        let Some(session) = self.sessions.remove(&no) else { return };
        self.session_bytes -= session.size_of_facts();
        if self.by_client.get(&session.record.client_id) == Some(&no) {
            self.by_client.remove(&session.record.client_id);
        }
        self.owed -= session.queue.len() as u64;
        session.queue.iter().filter(|owed| owed.holds_message()).for_each(|owed| self.release(owed.message));
        self.gone(Key::Session(no), session.in_base);
    }

    fn release(&mut self, id: MessageId) {
        let Some(stored) = self.messages.get_mut(&id) else { return };
        stored.owed = stored.owed.saturating_sub(1);
        if stored.owed == 0 {
            let stored = *stored;
            self.messages.remove(&id);
            if let Some(messages) = &mut self.in_memory {
                messages.remove(&id);
            }
            self.bytes -= u64::from(stored.len);
            self.gone(Key::Message(id), stored.in_base);
        }
    }

    fn touch_session(&mut self, no: SessionNo) {
        if let Some(session) = self.sessions.get_mut(&no)
            && !session.touched
        {
            session.touched = true;
            self.touched.insert(Key::Session(no));
        }
    }

    /// Records that a key was removed. The next checkpoint deletes it if sled has it.
    fn gone(&mut self, key: Key, in_base: bool) {
        if in_base {
            self.touched.insert(key);
        } else {
            self.touched.remove(&key);
        }
    }

    /// Recomputes the counters, after loading sled and before the replay. If two sessions share a Client Identifier,
    /// this ends the older one, which an interrupted checkpoint has left in sled.
    pub(crate) fn count(&mut self) {
        self.owed = 0;
        self.messages.values_mut().for_each(|stored| stored.owed = 0);
        for session in self.sessions.values() {
            self.owed += session.queue.len() as u64;
            for owed in session.queue.iter().filter(|owed| owed.holds_message()) {
                if let Some(stored) = self.messages.get_mut(&owed.message) {
                    stored.owed += 1;
                }
            }
        }
        self.bytes = self.messages.values().chain(self.retained.values()).map(|s| u64::from(s.len)).sum();
        self.session_bytes = self.sessions.values().map(SessionState::size_of_facts).sum();
        let mut clients: Vec<_> = self.sessions.iter().map(|(no, s)| (*no, s.record.client_id.clone())).collect();
        clients.sort_unstable();
        self.by_client.clear();
        for (no, client_id) in clients {
            if let Some(older) = self.by_client.insert(client_id, no) {
                self.end(older);
            }
        }
    }

    /// After the replay, drops messages that no queue needs, and queue entries whose message is missing.
    ///
    /// Returns the number of sessions with a missing message, which is 0 in an undamaged store.
    pub(crate) fn settle(&mut self) -> usize {
        let mut dangling = Vec::new();
        for (no, session) in &mut self.sessions {
            let before = session.queue.len();
            session.queue.retain(|owed| !owed.holds_message() || self.messages.contains_key(&owed.message));
            if session.queue.len() != before {
                dangling.push(*no);
            }
            // Most sessions stay offline for long, so free the spare capacity.
            session.queue.shrink_to_fit();
        }
        dangling.iter().for_each(|no| self.touch_session(*no));
        self.count();
        let unowed: Vec<_> =
            self.messages.iter().filter(|(_, s)| s.owed == 0).map(|(id, s)| (*id, s.in_base)).collect();
        for (id, in_base) in unowed {
            self.messages.remove(&id);
            self.gone(Key::Message(id), in_base);
        }
        self.count();
        dangling.len()
    }
}

#[cfg(test)]
#[cfg(feature = "compat")]
mod tests;
