//! Messages that wait for the end of a delay.

mod changes;

use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

pub(crate) use self::changes::{add_delayed, delay, index_delayed, publish_delayed, remove_delayed, remove_delayed_of};
use crate::collections::{Owned, owner};
use crate::{Millis, Owner, PayloadId, State};

owner!(ByDelayed);

/// Names a delayed message. They are published in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Delayed {
    /// When its delay ends.
    pub due_at: Millis,
    /// [`crate::Message::content`].
    pub payload: PayloadId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DelayedMessage {
    pub(crate) topic: Box<str>,
    pub(crate) size: u32,
    /// `None` for superusers and plugins. Version 4 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) owner: Option<Box<Owner>>,
}

impl State {
    /// The number of delayed messages.
    pub fn delayed_count(&self) -> usize {
        self.data.delayed.len()
    }

    /// The number of those that count against a user name.
    pub fn delayed_count_of(&self, username: &str) -> usize {
        self.index.delayed_by_user.get(username).map_or(0, |owned| owned.len())
    }

    /// Continues through those after one of them, with their topics.
    pub fn delayed_of(&self, username: &str, after: Option<Delayed>) -> impl Iterator<Item = (Delayed, &str)> {
        let owned = self.index.delayed_by_user.get(username).into_iter();
        let later = owned.flat_map(move |owned| owned.range((after.map_or(Unbounded, Excluded), Unbounded)));
        later.filter_map(|delayed| Some((*delayed, &*self.data.delayed.get(delayed)?.topic)))
    }

    /// The logins behind those.
    pub fn delayed_logins(&self, username: &str) -> impl Iterator<Item = &Owner> {
        let owned = self.index.delayed_by_user.get(username).into_iter().flatten();
        owned.filter_map(|delayed| self.delayed_owner(*delayed))
    }

    /// The user names that have delayed messages and sort after this one, in order.
    pub fn delayed_users_after<'a>(&'a self, username: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.index.delayed_by_user.range::<str, _>((Excluded(username), Unbounded)).map(|(name, _)| &**name)
    }

    /// The bytes that a delayed message counts as. `None` if there is no such message.
    pub fn delayed_size(&self, delayed: Delayed) -> Option<u32> {
        self.data.delayed.get(&delayed).map(|message| message.size)
    }

    /// The login that a delayed message counts against.
    pub fn delayed_owner(&self, delayed: Delayed) -> Option<&Owner> {
        self.data.delayed.get(&delayed)?.owner.as_deref()
    }

    /// The delayed messages after this one, with their topics. The leader publishes those that are due.
    pub fn delayed_after(&self, after: Option<Delayed>) -> impl Iterator<Item = (Delayed, &str)> {
        let entries = self.data.delayed.range_from(after.as_ref().map_or(Unbounded, Excluded));
        entries.map(|(key, message)| (*key, &*message.topic))
    }
}
