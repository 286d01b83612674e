//! The messages of a stream in log order, and where its readers stand among them.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::queue::SWEEP_INTERVAL;
use crate::{Delivery, Millis, PayloadId, Usage};

/// A message in a stream. Each reader works out its own copies from the topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broadcast {
    /// The message at its publisher's QoS.
    pub(crate) delivery: Delivery,
    pub(crate) topic: Box<str>,
    /// The Client Identifier, for No Local.
    pub(crate) publisher: Box<str>,
}

/// A session's place in its streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reader {
    /// The session has read all messages up to this one.
    pub(crate) cursor: PayloadId,
    /// Whether the session has the limits of an online queue.
    pub(crate) is_protected: bool,
}

/// A message that has left a lane, and the number of readers that had not read it.
pub(crate) struct Removed {
    pub(crate) delivery: Delivery,
    pub(crate) unread_by: u64,
}

/// Each reader is counted once, at the message that it reads next. A new message therefore touches no session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lane {
    items: VecDeque<(Broadcast, Crowd)>,
    bytes: u64,
    sweep_at: Option<Millis>,
    #[serde(skip)]
    caught_up: Crowd,
    #[serde(skip)]
    readers: u32,
    /// The sum of all readers' unread messages.
    #[serde(skip)]
    unread: u64,
}

/// The readers at one place. Decoding a snapshot counts them again from the sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Crowd {
    #[serde(skip)]
    all: u32,
    #[serde(skip)]
    protected: u32,
}

impl Crowd {
    fn join(&mut self, other: Self) {
        self.all += other.all;
        self.protected += other.protected;
    }
}

impl Lane {
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn unread(&self) -> u64 {
        self.unread
    }

    pub(crate) fn load(&self) -> Usage {
        Usage::new(self.items.len() as u64, self.bytes)
    }

    pub(crate) fn deadline(&self) -> Millis {
        self.sweep_at.unwrap_or(Millis::MAX)
    }

    /// The messages after a cursor.
    pub(crate) fn after(&self, cursor: PayloadId) -> impl ExactSizeIterator<Item = &Broadcast> + DoubleEndedIterator {
        self.items.range(self.position(cursor)..).map(|(broadcast, _)| broadcast)
    }

    /// Whether every reader has read the oldest message.
    pub(crate) fn is_front_read(&self) -> bool {
        self.items.front().is_some_and(|(_, crowd)| crowd.all == 0)
    }

    /// Whether there is a message, and no protected reader waits for the oldest one.
    pub(crate) fn is_front_unprotected(&self) -> bool {
        self.items.front().is_some_and(|(_, crowd)| crowd.protected == 0)
    }

    pub(crate) fn enter(&mut self, reader: Reader) {
        let position = self.position(reader.cursor);
        self.readers += 1;
        self.unread += (self.items.len() - position) as u64;
        self.crowd_at(position).join(Crowd { all: 1, protected: reader.is_protected.into() });
    }

    pub(crate) fn leave(&mut self, reader: Reader) {
        let position = self.position(reader.cursor);
        self.readers -= 1;
        self.unread -= (self.items.len() - position) as u64;
        let crowd = self.crowd_at(position);
        crowd.all -= 1;
        crowd.protected -= u32::from(reader.is_protected);
    }

    /// Appends a message that is newer than every cursor.
    pub(crate) fn push(&mut self, broadcast: Broadcast) {
        self.unread += u64::from(self.readers);
        self.count(&broadcast);
        self.items.push_back((broadcast, std::mem::take(&mut self.caught_up)));
    }

    /// Inserts a message that is older than every cursor.
    pub(crate) fn insert_read(&mut self, broadcast: Broadcast) {
        self.count(&broadcast);
        self.items.insert(self.position(broadcast.delivery.payload), (broadcast, Crowd::default()));
    }

    pub(crate) fn pop(&mut self) -> Option<Removed> {
        let (Broadcast { delivery, .. }, crowd) = self.items.pop_front()?;
        self.bytes -= u64::from(delivery.size);
        self.unread -= u64::from(crowd.all);
        self.crowd_at(0).join(crowd);
        if self.items.is_empty() {
            self.items = VecDeque::new();
            self.sweep_at = None;
        }
        Some(Removed { delivery, unread_by: crowd.all.into() })
    }

    /// Removes the messages that meet a condition.
    pub(crate) fn extract(&mut self, condition: impl Fn(&Delivery) -> bool) -> Vec<Removed> {
        let mut removed = Vec::new();
        let mut unread_by = 0;
        let mut carried = Crowd::default();
        self.bytes = 0;
        self.sweep_at = None;
        for (broadcast, crowd) in std::mem::take(&mut self.items) {
            unread_by += u64::from(crowd.all);
            carried.join(crowd);
            if condition(&broadcast.delivery) {
                self.unread -= unread_by;
                removed.push(Removed { delivery: broadcast.delivery, unread_by });
            } else {
                self.count(&broadcast);
                self.items.push_back((broadcast, std::mem::take(&mut carried)));
            }
        }
        self.caught_up.join(carried);
        removed
    }

    pub(crate) fn expire(&mut self, now: Millis) -> Vec<Removed> {
        if self.deadline() > now {
            return Vec::new();
        }
        let expired = self.extract(|delivery| delivery.expires_at <= now);
        self.sweep_at = self.sweep_at.map(|at| at.max(now.saturating_add(SWEEP_INTERVAL)));
        expired
    }

    fn count(&mut self, broadcast: &Broadcast) {
        self.bytes += u64::from(broadcast.delivery.size);
        self.sweep_at = Some(self.deadline().min(broadcast.delivery.expires_at));
    }

    fn position(&self, cursor: PayloadId) -> usize {
        self.items.partition_point(|(broadcast, _)| broadcast.delivery.payload <= cursor)
    }

    fn crowd_at(&mut self, position: usize) -> &mut Crowd {
        self.items.get_mut(position).map_or(&mut self.caught_up, |(_, crowd)| crowd)
    }
}
