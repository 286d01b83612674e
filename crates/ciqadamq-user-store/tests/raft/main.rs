//! The replicated user directory: several nodes in one process, with a network that tests can cut.
#![allow(clippy::unwrap_used, missing_docs)]

mod alone;
mod divergence;
mod faults;
mod forgetting;
mod interrupted;
mod leadership;
mod log;
mod members;
#[cfg(feature = "plugin")]
mod plugin;
mod support;
mod together;
mod visibility;
