//! Limits how long rmqtt's storage plugins keep a message (MQTT 5.0 §3.3.2.3.3), and corrects three of rmqtt's intervals.
//!
//! The plugin changes no message. The limit applies to sessions and not to AMQP queues, so a message must keep its
//! publisher's interval. `ciqadamq-connection` and the session log apply the limit to their own queues.

mod fitter;
mod plugin;

pub use plugin::register;
