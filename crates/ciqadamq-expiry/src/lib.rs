//! Message expiry (MQTT 5.0 §3.3.2.3.3) for every protocol version, with a maximum that the server sets.
//!
//! rmqtt drops an expired message only when it is about to deliver it. This crate adds two things:
//!
//! * **The cap.** An interval longer than `mqtt.message_expiry_secs` is reduced to it. rmqtt gives that interval to a
//!   message without one, also in v3.1.1.
//! * **The sweep.** It frees the messages in an offline session's queue once they are older than the cap. They would
//!   otherwise stay in memory until the client reconnects or the session ends.
//!
//! The crate also corrects three of rmqtt's intervals (see [`fitter`]): a Retained Message without an interval never
//! expires, a silent connection closes on time, and a DISCONNECT cannot make a clean session persistent.
//!
//! A queue belongs to its session's task and supports only push and pop, so the sweep cannot filter it safely. The
//! sweep therefore empties only queues that have received nothing for a whole cap, in which every message has expired.
//! The session's own task removes expired messages from other queues when the next one arrives.

mod fitter;
mod hooks;
mod plugin;
#[cfg(feature = "compat")]
mod stock;
#[cfg(feature = "compat")]
mod sweep;

pub use hooks::PRIORITY;
pub use plugin::{register_cap, register_for_connections};
#[cfg(feature = "compat")]
pub use stock::register;
