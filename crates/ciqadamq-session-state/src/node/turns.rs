//! Decides the order of the proposals that do not fit the next batch.
//!
//! Senders take turns by bytes, as in fair queueing: each proposal gets a *finish*, which is the number of
//! bytes that its sender will have sent with it, and the lowest finish goes first. A quarter of all bytes goes to the
//! oldest proposals instead, so a large message or a long burst waits at most four times as long as in a plain queue.
//!
//! The Retained Messages of one topic keep their order too, whoever sends them, because the last one stays.

use std::collections::{BTreeMap, BTreeSet};

use super::proposer::Pending;
use crate::{ConnectionId, SessionIdentity};

/// The oldest proposals get one byte for this many that go by their finish.
const FAIR_BYTES_PER_OLDEST: isize = 3;

/// Whose turn a proposal takes, once [`crate::Node::take_turns`] is in force. Each submitter keeps its own order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Submitter {
    /// A connection. Its acknowledgements and its end take the same turns.
    Connection(ConnectionId),
    /// A change to a session from outside. It takes the turns of the session's connections, so no login overtakes it.
    Session(SessionIdentity),
    /// The messages of the REST API's small requests.
    Api,
    /// The messages of the large request with this number. It never uses the reserve, because a bulk job has many such
    /// requests at once.
    Bulk(u64),
    /// The messages of all plugins.
    Plugins,
    /// The stored messages that the node publishes again: delayed messages and dead letters.
    Store,
    /// The proposal waits for no turn, and no later proposal overtakes it.
    Urgent,
    /// The proposal follows all earlier ones, and later ones may overtake it.
    Node,
    /// An operator's commands, and the ends of sessions. They may overtake what a connection has sent and the node has
    /// not acknowledged.
    Operator,
}

/// The owner of a series of proposals. Connections go by their sessions, because a series may outlast its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sender {
    Session(SessionIdentity),
    Api,
    Bulk(u64),
    Plugins,
    Store,
    Operator,
}

/// Where a new proposal goes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Place {
    Turn(Sender),
    /// Its turn is now. Whatever would precede it goes along, and so do all proposals of this sender.
    Now(Option<Sender>),
    Last,
}

/// The proposals that have no sequence number yet.
#[derive(Debug, Default)]
pub(super) struct Turns {
    by_ticket: BTreeMap<u64, Waiting>,
    /// The finish and ticket of each proposal that has a sender.
    by_finish: BTreeSet<(u64, u64)>,
    senders: BTreeMap<Sender, Series>,
    /// The finish of each topic's last waiting Retained Message.
    retained: BTreeMap<Box<str>, u64>,
    /// The middle of the latest proposal that went by its finish. A sender that had nothing waiting starts here. From the
    /// finish of a picture, it would follow all other pictures of that size. At the start, the clock would stand still
    /// among senders that have one message each.
    clock: u64,
    /// The oldest proposal goes next while this is positive.
    oldest_credit: isize,
}

/// The waiting proposals of one sender.
#[derive(Debug, Default)]
struct Series {
    bytes: usize,
    last_finish: u64,
}

#[derive(Debug)]
struct Waiting {
    proposal: Pending,
    /// The sender and the finish.
    turn: Option<(Sender, u64)>,
}

impl Turns {
    pub(super) fn len(&self) -> usize {
        self.by_ticket.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_ticket.is_empty()
    }

    pub(super) fn bytes_of(&self, sender: Sender) -> usize {
        self.senders.get(&sender).map_or(0, |series| series.bytes)
    }

    /// The finish that a new proposal would get.
    pub(super) fn finish(&self, sender: Option<Sender>, proposal: &Pending) -> u64 {
        let of_sender = sender.and_then(|sender| self.senders.get(&sender)).map(|series| &series.last_finish);
        let of_topic = proposal.change.retained_topic().and_then(|topic| self.retained.get(topic));
        of_sender.max(of_topic).map_or(self.clock, |last| self.clock.max(*last)) + proposal.bytes as u64
    }

    /// Adds a proposal. Without a sender, it waits until it is the oldest.
    pub(super) fn push(&mut self, sender: Option<Sender>, proposal: Pending) {
        let turn = sender.map(|sender| (sender, self.finish(Some(sender), &proposal)));
        if let Some((sender, finish)) = turn {
            let series = self.senders.entry(sender).or_default();
            series.bytes += proposal.bytes;
            series.last_finish = finish;
            self.retained.extend(proposal.change.retained_topic().map(|topic| (topic.into(), finish)));
            self.by_finish.insert((finish, proposal.ticket));
        }
        self.by_ticket.insert(proposal.ticket, Waiting { proposal, turn });
    }

    /// Removes the proposal whose turn it is.
    pub(super) fn pop(&mut self) -> Option<Pending> {
        if self.oldest_credit <= 0 {
            return self.pop_until(u64::MAX).or_else(|| self.pop_oldest());
        }
        let oldest = self.pop_oldest()?;
        self.oldest_credit -= FAIR_BYTES_PER_OLDEST * oldest.bytes as isize;
        Some(oldest)
    }

    /// Removes the proposal with the lowest finish, unless that is above `limit`.
    pub(super) fn pop_until(&mut self, limit: u64) -> Option<Pending> {
        let (finish, ticket) = *self.by_finish.first().filter(|(finish, _)| *finish <= limit)?;
        let proposal = self.remove(ticket)?;
        self.clock = self.clock.max(finish - proposal.bytes as u64 / 2);
        self.oldest_credit += proposal.bytes as isize;
        Some(proposal)
    }

    pub(super) fn pop_oldest(&mut self) -> Option<Pending> {
        self.remove(*self.by_ticket.first_key_value()?.0)
    }

    fn remove(&mut self, ticket: u64) -> Option<Pending> {
        let Waiting { proposal, turn } = self.by_ticket.remove(&ticket)?;
        if let Some((sender, finish)) = turn {
            self.by_finish.remove(&(finish, ticket));
            let series = self.senders.entry(sender).or_default();
            series.bytes -= proposal.bytes;
            if series.bytes == 0 {
                self.senders.remove(&sender);
            }
            if let Some(topic) = proposal.change.retained_topic()
                && self.retained.get(topic) == Some(&finish)
            {
                self.retained.remove(topic);
            }
        }
        Some(proposal)
    }
}
