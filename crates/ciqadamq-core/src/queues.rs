//! Named queues, which AMQP clients declare, bind and consume.
//!
//! A queue collects the messages whose routing keys match one of its bindings. The routing key of an MQTT message is its
//! topic with dots for slashes.

mod connection;
mod dead_letters;
mod details;
mod options;
mod policies;
mod settings;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::connection::{
    Assignment, ConsumerRank, Publication, PublishOutcome, QueueConnection, QueueConnector, QueueLogin,
    QueueLoginRefusal, QueueProgress, Routing, Settlement, StoredMessage,
};
pub use self::dead_letters::{AnnexReader, DeadLettering, Death, DeathReason, Provenance, QueueDeclaration};
pub use self::details::{HttpTarget, QueueConsumer, QueueDetails};
pub use self::options::QueueOptions;
pub use self::policies::{
    AppliedPolicies, POLICIES_MAX, PolicyDefinition, PolicyName, PolicyScope, PolicyValue, QueuePolicies, QueuePolicy,
};
pub use self::settings::{QueueArgument, QueueSettings};
use crate::{Binding, Exchanges, Page};

/// [`SessionInfo::protocol`](crate::SessionInfo::protocol) of an AMQP 0-9-1 connection.
pub const AMQP_PROTOCOL: u8 = 91;
/// The RabbitMQ version that the broker stands in for. Clients choose their behaviour by it.
pub const RABBITMQ_VERSION: &str = "4.2.5";
/// The longest queue name, binding key and routing key, in bytes.
pub const QUEUE_NAME_BYTES_MAX: usize = 255;

/// Lists and changes queues for an administrator. Lists come from this node's replica.
#[async_trait]
pub trait Queues: Send + Sync {
    /// The queues whose names sort after this one. The empty string lists all.
    fn list_queues(&self, after: &str, limit: usize) -> Page<QueueStatus>;

    /// One queue.
    fn queue(&self, name: &str) -> Option<QueueStatus>;

    /// The keys of a queue's [plain](Binding::is_plain) bindings, in order.
    fn bindings(&self, name: &str) -> Vec<String>;

    /// Returns when the change is durable and in effect on every node. Only a connection can consume, or declare an
    /// exclusive queue.
    ///
    /// The rights of the user `on_behalf_of` apply to the dead letters of a queue that the request creates.
    async fn change_queue(
        &self,
        on_behalf_of: Option<&str>,
        name: &str,
        request: QueueRequest,
    ) -> Result<QueueReply, QueueError>;

    /// The exchanges.
    fn exchanges(&self) -> &dyn Exchanges;

    /// The policies.
    fn policies(&self) -> &dyn QueuePolicies;
}

/// A request about one queue. The order of variants and fields is part of the session log's format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueRequest {
    /// Creates the queue, or checks that it has these settings.
    Declare(QueueSettings),
    /// Checks that the queue exists.
    Inspect,
    /// Adds a binding key. `*` matches one word, and `#` any number of words.
    Bind(Box<str>),
    /// Removes a binding key.
    Unbind(Box<str>),
    /// Discards the messages that no consumer has.
    Purge,
    /// Deletes the queue with its messages.
    Delete {
        /// Refuse if it has consumers.
        if_unused: bool,
        /// Refuse if messages wait.
        if_empty: bool,
    },
    /// Adds a consumer.
    Consume {
        /// The consumer must be the only one, and no other may be added.
        is_exclusive: bool,
    },
    /// Removes a consumer.
    Cancel,
    /// Assigns the next message to the connection, regardless of its credit.
    Get,
    /// [`Self::Declare`] with dead-lettering. This and the following requests need cluster version 4.
    DeclareWith(Box<QueueDeclaration>),
    /// Adds a binding to any exchange.
    BindTo(Binding),
    /// Removes such a binding.
    UnbindFrom(Binding),
    /// [`Self::DeclareWith`] with options, or with dead letters for the MQTT exchange. It needs cluster version 5.
    DeclareFully(QueueSettings, Option<Box<DeadLettering>>, QueueOptions),
}

impl QueueRequest {
    /// The request of the lowest cluster version that adds a binding.
    pub fn bind(binding: Binding) -> Self {
        if binding.is_plain() { Self::Bind(binding.key) } else { Self::BindTo(binding) }
    }

    /// The request of the lowest cluster version that removes a binding.
    pub fn unbind(binding: Binding) -> Self {
        if binding.is_plain() { Self::Unbind(binding.key) } else { Self::UnbindFrom(binding) }
    }

    /// The binding that it adds or removes.
    pub fn binding(&self) -> Option<Binding> {
        match self {
            Self::Bind(key) | Self::Unbind(key) => Some(Binding::to_mqtt(key)),
            Self::BindTo(binding) | Self::UnbindFrom(binding) => Some(binding.clone()),
            _ => None,
        }
    }

    /// The declaration, if this request declares a queue.
    pub fn declaration(&self) -> Option<QueueDeclaration> {
        match self {
            Self::Declare(settings) => Some(QueueDeclaration::new(settings.clone(), None)),
            Self::DeclareWith(declaration) => Some(QueueDeclaration::clone(declaration)),
            Self::DeclareFully(settings, target, options) => {
                Some(QueueDeclaration::new(settings.clone(), target.as_deref().cloned()).with_options(*options))
            }
            _ => None,
        }
    }

    /// The first cluster version that has this request.
    pub fn version(&self) -> u16 {
        match self {
            Self::DeclareFully(..) => 5,
            Self::DeclareWith(_) | Self::BindTo(_) | Self::UnbindFrom(_) => 4,
            _ => 3,
        }
    }
}

/// The result of a [`QueueRequest`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueReply {
    /// Identifies the queue until it is deleted.
    pub id: u64,
    /// The messages that a purge or a deletion has discarded. For other requests, those that wait.
    pub messages: u64,
    /// Its consumers.
    pub consumers: u32,
    /// See [`QueueSettings::is_quorum`].
    pub is_quorum: bool,
}

/// A queue and its counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueueStatus {
    /// Identifies the queue until it is deleted.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// What it was declared with.
    pub settings: QueueSettings,
    /// Messages that wait for a consumer.
    pub ready: u64,
    /// Their stored size.
    pub ready_bytes: u64,
    /// Messages that connections have and have not acknowledged.
    pub unacknowledged: u64,
    /// Its consumers on all nodes.
    pub consumers: u32,
    /// The number of its bindings.
    pub bindings: usize,
    /// Where the queue sends rejected, expired and overflowing messages.
    pub dead_lettering: Option<DeadLettering>,
    /// Its other arguments.
    pub options: QueueOptions,
    /// The policies that apply. They can override the declared arguments.
    pub policies: AppliedPolicies,
    /// Dead letters that it keeps until their exchange takes them.
    pub held: u64,
    /// The queue's message counters, which exist from cluster version 5 on.
    pub traffic: QueueTraffic,
    /// The arguments in force, with its policies and the broker's defaults. Only [`Queues`] fills this in.
    pub effective: Option<QueueDeclaration>,
}

/// The messages that have passed a queue. The order of the fields is part of the session log's format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTraffic {
    /// The messages that have entered the queue.
    pub published: u64,
    /// The deliveries to consumers, including redeliveries.
    pub delivered: u64,
    /// The deliveries that were redeliveries.
    pub redelivered: u64,
    /// The messages that consumers have acknowledged, or have taken with `no-ack`.
    pub acknowledged: u64,
}

impl QueueStatus {
    /// The queue's complete declaration.
    pub fn declaration(&self) -> QueueDeclaration {
        QueueDeclaration::new(self.settings.clone(), self.dead_lettering.clone()).with_options(self.options)
    }
}

/// Why a request or a message is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum QueueError {
    #[error("there is no such queue")]
    NotFound,
    #[error("the queue is exclusive to another connection")]
    Locked,
    #[error("the queue exists with another value of '{0}'")]
    Differs(&'static str),
    #[error("the queue has consumers")]
    InUse,
    #[error("the queue is not empty")]
    NotEmpty,
    #[error("the queue is in exclusive use")]
    ExclusiveUse,
    #[error("the user or the broker has reached its limit of queues, exchanges or bindings")]
    TooMany,
    /// Names a feature, in the plural.
    #[error("{0} are not supported")]
    Unsupported(&'static str),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Denied(String),
    /// A connection must close. A change may still take effect.
    #[error("{0}")]
    Unavailable(String),
    #[error("no exchange '{0}'")]
    NoExchange(String),
    #[error("the exchange exists with another value of '{0}'")]
    ExchangeDiffers(&'static str),
    #[error("the exchange has bindings")]
    ExchangeInUse,
    #[error("the queue exists with another value of 'exclusive'")]
    ExclusiveDiffers,
}
