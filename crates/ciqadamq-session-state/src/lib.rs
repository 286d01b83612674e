#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod amqp;
mod apply;
mod collections;
mod delayed;
mod entry;
mod events;
mod gaps;
mod idempotency;
mod model;
mod node;
mod publish;
mod queue;
mod retained;
mod routes;
mod rules;
mod scheduler;
mod sessions;
mod state;
mod store;
mod streams;
mod timers;
mod transfer;
mod types;
mod userids;
mod wire;

pub use amqp::{
    Creator, ExchangeCommand, Flow, ObjectLimit, QueueCommand, QueueFlow, Referral, Resolution, SavedLetters, Ticket,
    exchange_result, queue_result,
};
pub use ciqadamq_core::GroupDeclaration;
pub use delayed::Delayed;
pub use entry::{
    AccountPolicy, Ack, Affinity, Applied, Attach, Audience, Author, BackendPolicy, Change, Claim, Client, CloseReason,
    Command, Decline, Delay, DeliveryPolicy, Detach, Discard, DiscardCause, DropReason, Effect, Effects, EndReason,
    Entry, FromAmqp, GroupChange, HolderKind, Idempotency, Identities, Inbound, KeyedMessage, LATEST_VERSION,
    LagReport, Leave, Limits, ListedUser, Management, Message, Nack, Notice, OfflineNotices, Operation, Overflow,
    Policy, Publication, Record, Refusal, Reply, Request, Retain, RoutedMessage, SessionIdentity, Token,
    TopologyChange, UseridChange, VersionedEntry, Will,
};
pub use events::{EVENT_PREFIX, LossReason, MessageEvent, MessageEventKind, Presence, PushReason, UserEvent};
pub use gaps::{EPOCH_TOPIC, SessionEpoch};
pub use idempotency::IdempotencyKey;
pub use model::{Class, ClusterSettings, SyncNeed};
pub use node::{Event, Node, NodeConfig, Outbound, Outbox, OutboxGuard, ProposeError, Submitter, Urgency};
pub use queue::{Delivery, PACKET_IDS};
pub use retained::{Retained, SHORT_SEARCH_VISITS, SearchStep};
pub use routes::{Estimate, Estimator, Matches, Recipient, Route};
pub use rules::Feature;
pub use sessions::{
    Adoption, DueWill, FailingMember, GroupSummary, LaneStatus, Origin, Service, Session, Subscriptions, WorkLanes,
    lane_of_sender, new_sessions_max,
};
pub use state::{BEAT_SECS, Outstanding, SenderLoad, SharedQueue, State, Unacknowledged, Violation};
pub use store::{
    Account, COPY_BYTES, KEY_MEMORY, MESSAGE_MEMORY, MemoryLimit, MemoryUse, QueueHolder, QueueSummary, RoutingHeaders,
    SavedCreation, Thresholds, Totals, Usage,
};
pub use streams::{Broadcast, StreamNotice};
pub use transfer::{
    Addressee, BackupId, EncodingError, FORMAT_VERSION, Import, ImportPhase, ImportedDelivery, ImportedSession, Letter,
    PreparedEntry, Receipt, Restore, RestoreProgress, Saved, SavedExtra, SavedExtras, SavedItems, SavedSession,
    Snapshot, Stage,
};
pub use types::{
    Blob, ConnectionId, Epoch, Handle, Millis, NodeId, Options, Owner, PayloadId, Process, QoS, RaftGroupId,
    RetainHandling, SessionId, ShareId, Subscription, SubscriptionKey,
};
pub use userids::{BANS_MAX, Restriction};
