//! Who has sent the messages that wait in the backend's queues. The order of fields is part of the format.
//!
//! A queue hands out its messages in order. A message has therefore left when the queue's first one comes after it.

use std::collections::BTreeSet;
use std::ops::Bound::Included;

use serde::{Deserialize, Serialize};

use super::accounts::Payer;
use crate::amqp::Order;
use crate::collections::{PagedMap, Table};
use crate::{ShareId, Usage};

/// A queue, and the place of a message in it.
type Key = (ShareId, Order);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Input {
    /// The user key of each message's sender, and the message's size.
    messages: PagedMap<Key, (u64, u32)>,
    /// By user key. Each has a message.
    senders: Table<u64, SenderLoad>,
    /// The queues from which some of `messages` may have left.
    changed: BTreeSet<ShareId>,
    /// The sums of `messages` by user key and queue. None is empty.
    #[serde(skip)]
    in_queues: PagedMap<(u64, ShareId), Usage>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SenderLoad {
    userid: Box<str>,
    load: Usage,
}

impl Input {
    /// A message counts once for each queue.
    pub(crate) fn load_of(&self, user: u64) -> Usage {
        self.senders.get(&user).map(|sender| sender.load).unwrap_or_default()
    }

    pub(crate) fn load_in(&self, user: u64, queue: ShareId) -> Usage {
        self.in_queues.get(&(user, queue)).copied().unwrap_or_default()
    }

    /// A user's load in each queue that has its messages.
    pub(crate) fn loads_of(&self, user: u64) -> impl Iterator<Item = (ShareId, Usage)> {
        let own = self.in_queues.range_from(Included(&(user, ShareId(0))));
        own.take_while(move |((found, _), _)| *found == user).map(|((_, queue), load)| (*queue, *load))
    }

    /// Derives the sums that a snapshot leaves out.
    pub(crate) fn with_sums(mut self) -> Self {
        for ((queue, _), (user, size)) in self.messages.iter() {
            add_load(&mut self.in_queues, (*user, *queue), *size);
        }
        self
    }

    pub(crate) fn loads(&self) -> impl Iterator<Item = (u64, Usage)> {
        self.senders.iter().map(|(user, sender)| (*user, sender.load))
    }

    pub(crate) fn userid_of(&self, user: u64) -> Option<&str> {
        self.senders.get(&user).map(|sender| &*sender.userid)
    }

    /// The events about one message count once.
    pub(crate) fn insert(&mut self, key: Key, sender: &Payer, size: u32) {
        if self.messages.get(&key).is_some() {
            return;
        }
        self.messages.insert(key, (sender.key, size));
        self.changed.insert(key.0);
        add_load(&mut self.in_queues, (sender.key, key.0), size);
        match self.senders.get_mut(&sender.key) {
            Some(known) => known.load += Usage::of(size),
            None => {
                self.senders.insert(sender.key, SenderLoad { userid: sender.userid.clone(), load: Usage::of(size) })
            }
        }
    }

    pub(crate) fn remove(&mut self, key: Key) {
        let Some((user, size)) = self.messages.remove(&key) else { return };
        if let Some(load) = self.in_queues.get_mut(&(user, key.0)) {
            *load -= Usage::of(size);
            if load.messages == 0 {
                self.in_queues.remove(&(user, key.0));
            }
        }
        let Some(sender) = self.senders.get_mut(&user) else { return };
        sender.load -= Usage::of(size);
        if sender.load.messages == 0 {
            self.senders.remove(&user);
        }
    }

    pub(crate) fn note_change(&mut self, queue: ShareId) {
        if self.oldest_in(queue).is_some() {
            self.changed.insert(queue);
        }
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Forgets the messages that have left their queues, each for one unit of `budget`.
    ///
    /// `first_in` gives the place of a queue's first message.
    pub(crate) fn forget_taken(&mut self, budget: &mut usize, first_in: impl Fn(ShareId) -> Option<Order>) {
        while let Some(&queue) = self.changed.first() {
            let first = first_in(queue);
            while let Some(taken) = self.oldest_in(queue).filter(|oldest| first.is_none_or(|first| *oldest < first)) {
                let Some(left) = budget.checked_sub(1) else { return };
                *budget = left;
                self.remove((queue, taken));
            }
            self.changed.pop_first();
        }
    }

    /// The queue of each message.
    pub(crate) fn queues(&self) -> impl Iterator<Item = ShareId> {
        self.messages.iter().map(|((queue, _), _)| *queue)
    }

    /// Whether the senders' loads are the sums of their messages.
    pub(crate) fn is_consistent(&self) -> bool {
        let mut sums = std::collections::BTreeMap::<u64, Usage>::new();
        self.messages.values().for_each(|(user, size)| *sums.entry(*user).or_default() += Usage::of(*size));
        self.loads().eq(sums)
    }

    fn oldest_in(&self, queue: ShareId) -> Option<Order> {
        let ((found, place), _) = self.messages.range_from(Included(&(queue, Order::FIRST))).next()?;
        (*found == queue).then_some(*place)
    }
}

fn add_load(loads: &mut PagedMap<(u64, ShareId), Usage>, key: (u64, ShareId), size: u32) {
    match loads.get_mut(&key) {
        Some(load) => *load += Usage::of(size),
        None => loads.insert(key, Usage::of(size)),
    }
}
