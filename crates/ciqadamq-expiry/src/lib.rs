//! Corrects the intervals that rmqtt computes for messages, sessions and Keep Alive.
//!
//! rmqtt's storage plugins ask a *fitter* how long to keep a message (MQTT 5.0 §3.3.2.3.3). This plugin wraps the
//! fitter, so that they keep a message for at most `mqtt.message_expiry_secs`, unless it is retained. The module
//! `fitter` lists three further corrections.
//!
//! The plugin deletes no message and changes none. That limit does not apply to AMQP queues, so each message must keep
//! the interval that its publisher has set. `ciqadamq-connection` and the session log expire the messages in their own
//! queues.

mod fitter;
mod plugin;

pub use plugin::register;
