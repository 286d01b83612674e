#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod accounts;
mod apply;
mod backup;
mod command;
mod dead_letters;
mod delayed;
mod delivery;
mod discard;
mod effect;
mod encoding;
mod event;
mod exact;
mod exchange;
mod identity;
mod import;
mod input;
mod inspection;
mod invariants;
mod listing;
mod named_queue;
mod node;
mod operation;
mod packed;
mod paged;
mod payloads;
mod policy;
mod presence;
mod queue;
mod queue_policies;
mod ranking;
mod rebuild;
mod referral;
mod retained;
mod room;
mod routes;
mod rules;
mod session;
mod sparse;
mod state;
mod stream;
mod stub;
mod table;
mod totals;
mod tracked;
mod types;
mod versioned;

pub use accounts::{Account, RoutingHeaders, SavedCreation};
pub use backup::{BackupId, Restore, RestoreProgress, Saved, SavedExtra, SavedItems, SavedSession};
pub use command::{
    Ack, Attach, Audience, Claim, Command, Detach, Entry, Inbound, Limits, Message, Record, Request, Retain, Will,
};
pub use dead_letters::SavedLetters;
pub use delayed::Delayed;
pub use delivery::Delivery;
pub use discard::{Discard, DiscardCause, HolderKind};
pub use effect::{CloseReason, DropReason, Effect, Effects, EndReason, Notice, Refusal, Reply};
pub use encoding::{EncodingError, FORMAT_VERSION, PreparedEntry, Snapshot};
pub use event::{LossReason, MessageEvent, MessageEventKind, PushReason};
pub use exchange::{ExchangeCommand, RoutedMessage, exchange_result};
pub use identity::{Identities, SessionIdentity};
pub use import::{Addressee, Import, ImportPhase, ImportedDelivery, ImportedSession, Letter, Receipt, Stage};
pub use inspection::{SenderLoad, SharedQueue};
pub use invariants::Violation;
pub use listing::{QueueHolder, QueueSummary};
pub use named_queue::{Flow, KeyedMessage, QueueCommand, QueueFlow, queue_result};
pub use node::{Event, Node, NodeConfig, Outbound, Outbox, OutboxGuard, ProposeError, Urgency};
pub use operation::{Client, Decline, Delay, Leave, Operation};
pub use payloads::Usage;
pub use policy::{AccountPolicy, Affinity, DeliveryPolicy, Overflow, Policy};
pub use presence::{EVENT_PREFIX, Presence, UserEvent};
pub use queue::PACKET_IDS;
pub use referral::{Creator, Referral, Resolution, Ticket};
pub use retained::Retained;
pub use routes::{Estimate, Estimator, Matches, Recipient, Route};
pub use session::{DueWill, GroupSummary, Session};
pub use state::{BEAT_SECS, State};
pub use stream::{Broadcast, StreamNotice};
pub use totals::Totals;
pub use types::{
    Blob, ConnectionId, Epoch, Handle, Millis, NodeId, Options, Owner, PayloadId, Process, QoS, RaftGroupId,
    RetainHandling, SessionId, ShareId, Subscription, SubscriptionKey,
};
pub use versioned::{Applied, Change, LATEST_VERSION, OfflineNotices, VersionedEntry};
