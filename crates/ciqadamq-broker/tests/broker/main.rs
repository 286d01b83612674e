//! The plugin in one process with the engine.
#![allow(clippy::unwrap_used)]

mod bridges;
mod hook_messages;
mod hook_order;
mod replaced_payloads;
mod start_up;
mod support;
