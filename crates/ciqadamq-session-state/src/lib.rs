#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod apply;
mod backup;
mod command;
mod effect;
mod encoding;
mod identity;
mod import;
mod listing;
mod node;
mod payloads;
mod queue;
mod retained;
mod routes;
mod session;
mod state;
mod types;
mod versioned;

pub use backup::{BackupId, Restore, RestoreProgress, Saved, SavedSession};
pub use command::{
    Ack, Attach, Audience, Claim, Command, Detach, Entry, Inbound, Limits, Message, Record, Request, Retain, Will,
};
pub use effect::{CloseReason, DropReason, Effect, Effects, EndReason, Notice, Refusal, Reply};
pub use encoding::{EncodingError, FORMAT_VERSION};
pub use identity::{Identities, SessionIdentity};
pub use import::{Addressee, Import, ImportPhase, ImportedDelivery, ImportedSession, Letter, Receipt, Stage};
pub use node::{Event, Node, NodeConfig, Outbound, ProposeError};
pub use payloads::Usage;
pub use queue::{Delivery, PACKET_IDS};
pub use retained::Retained;
pub use routes::{Recipient, Route};
pub use session::{DueWill, Session};
pub use state::{BEAT_SECS, State};
pub use types::{
    Blob, ConnectionId, Epoch, Handle, Millis, NodeId, Options, Owner, PayloadId, Process, QoS, RaftGroupId,
    RetainHandling, SessionId, ShareId, Subscription, SubscriptionKey,
};
pub use versioned::{Applied, Change, LATEST_VERSION, VersionedEntry};
