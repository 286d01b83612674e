//! Runs MQTT and AMQP client connections on top of the session log. Its API is internal.
//!
//! Each connection is one task ([`front`]). It joins a byte stream from the gate, the protocol state machine, rmqtt's
//! hooks and this node's [`replica`] of the sessions. The log decides who has a Client Identifier, and holds everything
//! that outlives a connection. An offline session exists only there.
//!
//! Every message enters through [`publish`], and reaches its recipients in up to two ways ([`delivery`]):
//!
//! * Through the log, to persistent sessions and shared groups at QoS 1 and 2, and to named queues. A retained message
//!   takes this path to all subscribers, so that they see a topic's states in one order.
//! * Directly to a connection's mailbox, on this node or another, for clean sessions and at QoS 0.
//!
//! Other plugins see the sessions through [`engine`], which has the only implementation of rmqtt's `Shared` on the node.
//!
//! The modules are layers, and each imports only those before it: [`base`], [`replica`], [`sessions`], [`delivery`],
//! [`publish`], [`front`], [`engine`], [`admin`] and [`start`]. `cargo xtask lint` checks that.
//!
//! [`Start::register`] builds the sessions, which need no other plugin. [`Start::restore`] builds the parts that need
//! the router, the cluster and the admission.

mod admin;
mod base;
mod delivery;
mod engine;
mod front;
mod publish;
mod replica;
mod sessions;
mod start;

pub use admin::connections::Connections;
pub use admin::monitor::agreement::Fingerprints;
pub use admin::resources::ResourceMonitor;
pub use base::limits::holder::HTTP_QUEUE_KIND;
pub use base::settings::Settings;
pub use front::bridges::{
    BridgeConsumer, BridgeError, BridgeMemory, BridgeMessage, BridgePublisher, BridgeQueue, BridgeReceipt,
    BridgeReporter, Bridges, Job, QueueLimits, Unpublishable, Verdict, WorkConsumer, WorkQueue,
};
pub use publish::shortcuts::{HookShortcuts, UnusedHooks};
pub use sessions::retention::RetainedBy;
pub use start::{Deps, Membership, Plugins, Start, StoragePlugins, Store};
