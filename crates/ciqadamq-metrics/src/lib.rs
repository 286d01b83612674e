//! Exports rmqtt's statistics as Prometheus metrics.
//!
//! The official `rmqtt-counter` has a hook for every event, which slows a busy broker: a hook for each delivery made a
//! fan-out cost a seventh more. This crate reads its gauges at each scrape, and uses hooks only for dropped and
//! unrouted messages. Received and delivered messages are counted by the code that handles them anyway.

mod gauges;
mod hooks;
mod plugin;

pub use hooks::PRIORITY;
pub use plugin::register;
