#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod access;
mod client;
mod intake;
mod mapping;
mod metrics;
mod plugin;
mod protocol;
mod socket;

pub use mapping::StoredMessages;
pub use plugin::{AmqpConfig, AmqpDeps, register};
