//! The dead letters that the state cannot route alone, because it can read neither content nor permissions.
//!
//! The leader's driver reads each [`Referral`] and proposes its [`Resolution`]. The order of fields and variants is part of
//! the format.

use ciqadamq_core::{Address, Revision};
use serde::{Deserialize, Serialize};

use crate::{Delivery, Message, Owner, PayloadId, ShareId, State};

/// Whose rights apply to the dead letters of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Creator {
    /// Nobody has declared the queue since version 5.
    #[default]
    Unknown,
    /// An import, or a superuser of another plugin.
    Administrator,
    /// The built-in user with this name.
    User(Box<str>),
    /// A login whose rights are known only while it is connected.
    External,
}

/// Identifies a [`Referral`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The queue that has given the message up. It may have ended.
    pub queue: ShareId,
    pub(crate) number: PayloadId,
}

/// A dead letter that waits for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Referral {
    /// Goes into [`crate::Operation::Resolve`].
    pub ticket: Ticket,
    /// The creator of its queue.
    pub creator: Creator,
    /// The dead letter.
    pub letter: Delivery,
    /// The key with which it would enter the MQTT exchange. `None` asks for [`Resolution::Origin`].
    pub key: Option<Box<str>>,
}

/// The driver's response to a [`Referral`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Resolution {
    /// Where the message was published to, and its priority. Its queue had no dead-letter exchange then.
    Origin(Address, u8),
    /// It may enter the MQTT exchange. The message is for the subscribers, if there are any.
    Allowed(Option<Box<Message>>),
    /// It may take only the ways that avoid the MQTT exchange.
    Forbidden,
}

impl Creator {
    pub(crate) fn of(login: &Owner) -> Self {
        match login.user() {
            _ if login.login == Revision::EXTERNAL_SUPERUSER => Self::Administrator,
            Some(name) if !login.login.is_external() => Self::User(name.into()),
            _ => Self::External,
        }
    }
}

impl State {
    /// The referrals of the queue whose turn follows `last`. They must be resolved in this order.
    ///
    /// There are none during a restore, which may not have brought their recipients back yet.
    pub fn referrals(&self, last: ShareId) -> impl Iterator<Item = Referral> {
        let next = self.data.referred.next_after(last).filter(|_| !self.is_restoring());
        next.into_iter().flat_map(|(queue, letters)| {
            letters.waiting.items().iter().map(move |letter| {
                let trail = letter.trail().filter(|trail| trail.marks.gap.is_none());
                Referral {
                    ticket: Ticket { queue, number: letter.place().0 },
                    creator: letters.giver.creator.clone(),
                    key: trail.and_then(|trail| Some(trail.address.as_ref()?.key.clone())),
                    letter,
                }
            })
        })
    }
}
