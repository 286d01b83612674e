//! Runs MQTT client connections and their sessions.
//!
//! Each connection is one task ([`client`]). It joins a byte stream from the gate, the protocol state machine, rmqtt's
//! hooks and a [`session`]. A session is plain data. It outlives its connections and has no task of its own, so a
//! takeover moves nothing: the old connection detaches and the new one attaches.
//!
//! Three rules exclude the races between connections:
//!
//! * Creating, resuming and ending a session require the lock of its Client Identifier ([`table`]).
//! * A session is resumed or ended only after its connection has detached. Detaching never waits for the socket.
//! * A message reaches only sessions that existed when its routing began ([`routing`]).
//!
//! Other plugins see the sessions through [`adapter`], the only implementation of rmqtt's `Shared` on the node.

mod adapter;
mod attach;
mod backlog;
mod broker;
mod client;
mod config;
mod control;
mod lifecycle;
mod message;
mod metrics;
mod plugin;
mod queue;
mod redelivery;
mod restore;
mod routing;
mod session;
mod storage;
mod subscriptions;
mod table;
mod timers;

pub use config::ConnectionConfig;
pub use plugin::{ConnectionDeps, Connections, register};
