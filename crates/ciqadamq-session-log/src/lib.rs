#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod backup;
mod bookmark;
mod clock;
mod config;
mod copies;
mod digests;
mod driver;
mod error;
mod group;
pub mod inspect;
mod lease;
mod log;
mod metrics;
mod pacing;
mod pipeline;
mod protocol;
mod replica;
mod reroutes;
mod rewinds;
mod status;
mod stops;
mod stopwatch;
mod store;
mod terms;
mod types;

pub use backup::{CapturedPayloads, Commits};
pub use bookmark::Bookmark;
#[cfg(feature = "simulation")]
pub use ciqadamq_consensus::simulation;
pub use config::{ClusterDeps, DiskHook, Durability, LogConfig};
pub use driver::{Changes, Driver};
pub use error::{Fault, OpenError};
pub use group::limits::{derived_idempotency_keys, derived_memory_limit};
pub use lease::Availability;
pub use log::{LogStatus, SessionLog};
pub use pacing::Lockstep;
pub use rewinds::Rewind;
pub use stops::LongStop;
pub use store::Payload;
