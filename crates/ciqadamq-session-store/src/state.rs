//! The sessions that the commands produce. The contents of messages stay on disk, at their [`Place`].
//!
//! sled holds values from different moments of a checkpoint, so a replay may apply a command that a session has already seen.

use std::collections::{BTreeMap, HashMap};

use crate::command::Command;
use crate::records::{Heard, Inbound, MessageId, Millis, Origin, Owed, Seq, SessionNo, SessionState, Stage, remember};

/// Where the bytes of a message are.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Place {
    Log {
        at: u64,
        len: usize,
    },
    /// In sled, under the message's key.
    Base,
}

/// A message or a Retained Message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stored {
    pub(crate) place: Place,
    pub(crate) expires_at: Millis,
}

/// The whole state of the store.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) sessions: BTreeMap<SessionNo, SessionState>,
    by_client: HashMap<String, SessionNo>,
    /// Includes the messages that no queue needs any more.
    pub(crate) messages: HashMap<MessageId, Stored>,
    pub(crate) retained: BTreeMap<String, Stored>,
    /// The receipts for each other node.
    pub(crate) heard: BTreeMap<u64, Heard>,
}

impl State {
    /// Call this between loading sled and the replay. If two sessions share a Client Identifier, this ends the older
    /// one, which an interrupted checkpoint has left in sled.
    pub(crate) fn index_clients(&mut self) {
        let clients: Vec<_> = self.sessions.iter().map(|(no, it)| (it.record.client_id.clone(), *no)).collect();
        for (client_id, no) in clients {
            self.claim(client_id, no);
        }
    }

    /// Applies a command whose message, if it has one, is at `place`.
    pub(crate) fn apply(&mut self, command: Command<'_>, place: Place) {
        match command {
            Command::Session { no, record } => {
                self.claim(record.client_id.clone(), no);
                self.sessions.entry(no).or_default().record = record;
            }
            Command::End { no } => drop(self.sessions.remove(&no)),
            Command::Subscribe { no, filter, options } => {
                self.change(no, |session| drop(session.subscriptions.insert(filter.into(), options.into())));
            }
            Command::Unsubscribe { no, filter } => {
                self.change(no, |session| drop(session.subscriptions.remove(filter)))
            }
            Command::Publish { id, expires_at, recipients, inbound, .. } => {
                self.messages.entry(id).or_insert(Stored { place, expires_at });
                for (no, owed) in recipients {
                    self.change(no, |session| enqueue(session, owed));
                }
                if let Some((no, inbound)) = inbound {
                    self.change(no, |session| {
                        release(session, inbound.packet_id);
                        session.inbound.push(inbound);
                    });
                }
            }
            Command::Inbound { no, inbound } => self.change(no, |session| update_inbound(session, inbound)),
            Command::Sent { no, seq } => self.change(no, |session| advance(session, seq, Stage::Sent)),
            Command::Received { no, seq } => self.change(no, |session| advance(session, seq, Stage::Received)),
            Command::Done { no, seq } => self.change(no, |session| dequeue(session, seq)),
            Command::Released { no, packet_id } => self.change(no, |session| release(session, packet_id)),
            Command::Retain { topic, expires_at, .. } => {
                self.retained.insert(topic.into(), Stored { place, expires_at });
            }
            Command::Clear { topic } => {
                self.retained.remove(topic);
            }
            Command::Heard { node, boot, number, origin } => {
                self.heard.entry(node).or_default().note(boot, number, origin);
            }
            Command::Origin(Origin { node, message }) => self.heard.entry(node).or_default().note_origin(message),
            Command::Taken { node, tag } => remember(&mut self.heard.entry(node).or_default().taken, tag),
            Command::CutOff { no, at, before } => self.change(no, |session| cut_off(session, at, before)),
        }
    }

    /// Takes the sessions offline that were online when the process ended.
    pub(crate) fn cut_off_online_sessions(&mut self, at: Millis) {
        for session in self.sessions.values_mut().filter(|session| session.record.disconnected_at.is_none()) {
            let before = session.perhaps_sent_before();
            cut_off(session, at, before);
        }
    }

    /// After the replay, this is 0 in an undamaged store.
    pub(crate) fn sessions_with_missing_messages(&self) -> usize {
        let is_missing = |owed: &Owed| owed.holds_message() && !self.messages.contains_key(&owed.message);
        self.sessions.values().filter(|session| session.queue.iter().any(is_missing)).count()
    }

    /// Gives a Client Identifier to a session, and ends the one that had it.
    fn claim(&mut self, client_id: String, no: SessionNo) {
        if let Some(other) = self.by_client.insert(client_id, no).filter(|other| *other != no) {
            self.sessions.remove(&other);
        }
    }

    /// A command for a session that has ended does nothing.
    fn change(&mut self, no: SessionNo, edit: impl FnOnce(&mut SessionState)) {
        if let Some(session) = self.sessions.get_mut(&no) {
            edit(session);
        }
    }
}

fn enqueue(session: &mut SessionState, owed: Owed) {
    if let Err(at) = session.queue.binary_search_by_key(&owed.seq, |other| other.seq) {
        session.queue.insert(at, owed);
    }
}

fn advance(session: &mut SessionState, seq: Seq, stage: Stage) {
    if let Some(at) = session.position(seq) {
        session.queue[at].stage = stage;
        session.queue[at].perhaps_sent = false;
    }
}

fn dequeue(session: &mut SessionState, seq: Seq) {
    if let Some(at) = session.position(seq) {
        session.queue.remove(at);
    }
}

fn release(session: &mut SessionState, packet_id: u16) {
    session.inbound.retain(|inbound| inbound.packet_id != packet_id);
}

fn update_inbound(session: &mut SessionState, inbound: Inbound) {
    match session.inbound.iter_mut().find(|other| other.packet_id == inbound.packet_id) {
        Some(known) => *known = inbound,
        None => session.inbound.push(inbound),
    }
}

fn cut_off(session: &mut SessionState, at: Millis, before: Seq) {
    session.record.disconnected_at = Some(at);
    session.waiting_at_qos_2().take_while(|owed| owed.seq < before).for_each(|owed| owed.perhaps_sent = true);
}
