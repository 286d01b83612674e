//! The contents of the log, and the results of applying them.

mod command;
mod discard;
mod effect;
mod group;
mod identity;
mod operation;
mod policy;
mod userid;
mod versioned;

pub use self::command::{
    Ack, Attach, Audience, Claim, Command, Detach, Entry, Inbound, Limits, Message, Record, Request, Retain, Will,
};
pub use self::discard::{Discard, DiscardCause, HolderKind};
pub use self::effect::{CloseReason, DropReason, Effect, Effects, EndReason, Notice, Refusal, Reply};
pub use self::group::GroupChange;
pub use self::identity::{Identities, SessionIdentity};
pub use self::operation::{
    Author, Client, Decline, Delay, FromAmqp, Idempotency, KeyedMessage, LagReport, Leave, ListedUser, Management,
    Nack, Operation, Publication, RoutedMessage, TopologyChange,
};
pub use self::policy::{AccountPolicy, Affinity, BackendPolicy, DeliveryPolicy, Overflow, Policy};
pub use self::userid::{Token, UseridChange};
pub(crate) use self::versioned::History;
pub use self::versioned::{Applied, Change, LATEST_VERSION, OfflineNotices, VersionedEntry};
