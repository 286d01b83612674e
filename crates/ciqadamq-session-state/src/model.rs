//! The one form of each command. [`crate::wire`] decodes every released form into it.
//!
//! The model borrows from its entry, so that decoding copies nothing.

mod class;
mod settings;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::num::NonZeroU16;

use ciqadamq_core::{AllowedEvents, ConsumerRank, DeathReason, PolicyName, QueuePolicy, Revision, Routing};

pub use self::class::{Class, SyncNeed};
pub use self::settings::ClusterSettings;
use crate::sessions::Role;
use crate::wire::SettingsPart;
use crate::{
    Ack, Attach, Author, BackupId, Delay, Delayed, Epoch, ExchangeCommand, Flow, GroupChange, Handle, Idempotency,
    Identities, Import, Inbound, LagReport, Leave, ListedUser, LossReason, Message, Nack, PayloadId, Process,
    QueueCommand, Resolution, Restore, SavedExtra, ShareId, Subscription, SubscriptionKey, Ticket, Token, UseridChange,
};

/// One change of an entry. [`crate::Record`] and [`crate::Change`] describe the variants.
pub(crate) enum Step<'a> {
    Join { process: Process, replaces: Option<u64> },
    Proposal { process: Process, sequence: u64, identities: Identities, action: Action<'a> },
    NodeDown(Process),
    Expire(u32),
    DropUnreadable(&'a [PayloadId]),
    Configure(SettingsPart<'a>),
}

/// What a node proposes. [`crate::Command`] and [`crate::Operation`] describe the variants.
pub(crate) enum Action<'a> {
    Beat,
    Rejoin,
    Connect(Connect<'a>),
    /// A message of a connection, or without a handle one of the API or a plugin.
    Publish(Option<Handle>, Publish<'a>),
    Session(Handle, SessionAction<'a>),
    Manage(Manage<'a>),
    Delay(&'a Delay),
    PublishDelayed(Delayed, Option<&'a Message>),
    PublishWill {
        client_id: &'a str,
        epoch: Epoch,
        message: Option<&'a Message>,
    },
    Revoke {
        username: &'a str,
        before: Revision,
        clear_retained: bool,
    },
    ChangeUserid(&'a str, &'a UseridChange),
    ForgetPresence(&'a str),
    RenewEpochs,
    ReportLag(LagReport),
    ChangeGroup(&'a SubscriptionKey, &'a GroupChange),
    PurgeGroup(&'a SubscriptionKey),
    Resolve(Ticket, &'a Resolution),
    SetPolicy(&'a PolicyName, Option<&'a QueuePolicy>),
    Import(&'a Import),
    Restore(BackupId, &'a Restore),
    RestoreExtra(BackupId, u64, &'a SavedExtra),
}

/// A change to one session.
pub(crate) enum SessionAction<'a> {
    Release(NonZeroU16),
    Subscribe(&'a Subscription),
    Unsubscribe(&'a SubscriptionKey),
    Acknowledge(&'a [(u64, Ack)]),
    Nack(Cow<'a, [(u64, Nack)]>),
    Settle(Settle<'a>),
    Bind(u64),
    Widen(NonZeroU16),
    ReportLoss(LossReason),
    Suspend(bool),
    Purge,
    Disconnect,
    TrustPacketIds,
    Leave(Leave),
    End { publish_will: bool },
}

/// A login, with as much of its [`crate::Client`] as its version has carried.
pub(crate) struct Connect<'a> {
    pub(crate) attach: &'a Attach,
    pub(crate) receive_max: Option<NonZeroU16>,
    pub(crate) role: Role,
    pub(crate) token: Option<Token>,
}

/// A borrowed [`crate::Publication`].
pub(crate) struct Publish<'a> {
    pub(crate) message: &'a Message,
    pub(crate) inbound: Option<Inbound>,
    pub(crate) users: &'a [ListedUser],
    pub(crate) has_direct_recipients: bool,
    pub(crate) reaches_sessions: bool,
    pub(crate) way: Way<'a>,
    /// How long a message from AMQP may wait in a named queue.
    pub(crate) expiry_millis: Option<u64>,
    pub(crate) idempotency: Option<&'a Idempotency>,
    pub(crate) events: AllowedEvents,
    pub(crate) is_relayed: bool,
    pub(crate) reaches_clean_backend: bool,
}

/// How a message finds its named queues.
#[derive(Clone, Copy)]
pub(crate) enum Way<'a> {
    Topic,
    Exchange {
        routing: &'a Routing,
        priority: u8,
    },
    /// Version 3 has no exchanges. With `is_direct`, the key is the name of a queue.
    Key {
        key: &'a str,
        is_direct: bool,
    },
}

/// A consumer's settlements, credit and ranks.
pub(crate) struct Settle<'a> {
    pub(crate) basic: &'a Flow,
    pub(crate) given_up: &'a [(u64, DeathReason)],
    pub(crate) ranks: Option<&'a BTreeMap<ShareId, ConsumerRank>>,
}

/// A borrowed [`crate::Management`].
pub(crate) struct Manage<'a> {
    pub(crate) target: Target<'a>,
    /// The user for whom an administrator acts. Version 5 names it without an `author`.
    pub(crate) username: Option<&'a str>,
    pub(crate) author: Option<&'a Author>,
    pub(crate) retired_creator: Option<&'a str>,
}

#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    Queue(&'a QueueCommand),
    Exchange(&'a ExchangeCommand),
}

impl<'a> Action<'a> {
    /// The session that makes the request.
    pub(crate) fn handle(&self) -> Option<Handle> {
        match self {
            Self::Publish(handle, _) => *handle,
            Self::Session(handle, _) => Some(*handle),
            Self::Manage(Manage { target: Target::Queue(command), .. }) => command.session,
            Self::Manage(Manage { target: Target::Exchange(command), .. }) => command.session,
            Self::Delay(delay) => delay.publisher.map(|(handle, _)| handle),
            Self::Beat | Self::Rejoin | Self::Connect(_) | Self::PublishDelayed(..) | Self::PublishWill { .. } => None,
            Self::Revoke { .. } | Self::ChangeUserid(..) | Self::ForgetPresence(_) | Self::RenewEpochs => None,
            Self::ChangeGroup(..) | Self::PurgeGroup(_) | Self::Resolve(..) | Self::SetPolicy(..) => None,
            Self::Import(_) | Self::Restore(..) | Self::RestoreExtra(..) | Self::ReportLag(_) => None,
        }
    }

    /// The message that it publishes now.
    pub(crate) fn message(&self) -> Option<&'a Message> {
        match self {
            Self::Publish(_, publish) => Some(publish.message),
            Self::PublishDelayed(_, message) | Self::PublishWill { message, .. } => *message,
            Self::Beat | Self::Rejoin | Self::Connect(_) | Self::Session(..) | Self::Manage(_) | Self::Delay(_) => None,
            Self::Revoke { .. } | Self::ChangeUserid(..) | Self::ForgetPresence(_) | Self::RenewEpochs => None,
            Self::ChangeGroup(..) | Self::PurgeGroup(_) | Self::Resolve(..) | Self::SetPolicy(..) => None,
            Self::Import(_) | Self::Restore(..) | Self::RestoreExtra(..) | Self::ReportLag(_) => None,
        }
    }
}
