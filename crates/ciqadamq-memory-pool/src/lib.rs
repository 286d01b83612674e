//! Limits the memory of all messages on their way into a node.
//!
//! A sample of the used memory comes too late for a sender that is faster than the disk: a hundred requests of 4 MB
//! arrive between two samples. A message therefore needs a [`Permit`] for its cost, from one [`MemoryPool`] for MQTT,
//! AMQP, the HTTP APIs and the bridges. The permit ends when the message is committed, refused or handed to its
//! receivers.
//!
//! A backend's large body has two permits in turn: one as an upload while it arrives, and then one as a complete message.
//! It keeps the first until it has the second, so the bodies that wait for the disk are limited too.
//!
//! Two rules for the callers keep the pool free of deadlocks:
//!
//! - A permit never waits for a receiver. A worker that publishes before it acknowledges therefore makes progress.
//! - A task that waits for a permit goes on completing the messages whose permits it holds.

mod claim;
mod ledger;
mod metrics;
mod pace;
mod pool;

pub use self::claim::{Claim, FREE_BYTES_MAX, SMALL_BYTES_MAX, UNCOUNTED_UPLOAD_BYTES};
pub use self::ledger::Restriction;
pub use self::pace::Pace;
pub use self::pool::{MemoryPool, Permit, Reservation};
