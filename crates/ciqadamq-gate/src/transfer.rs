//! Moves bytes between a [`Stream`](crate::Stream) and the MQTT or AMQP state machine. It never waits for a write.

mod batching;
mod parts;
mod wire;

pub use parts::{Parts, SMALL_BYTES, release_while_waiting};
pub use wire::Wire;
