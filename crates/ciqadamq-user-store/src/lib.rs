//! The user directory on sled: one ordered history of changes, durable before it is acknowledged.
//!
//! **The model.** Users change only through [`Command`](ciqadamq_core::Command)s. One thread takes them from a queue in
//! batches, and a deterministic state machine ([`decide`](ciqadamq_core::decide)) applies them. A command's position in
//! the history is its revision. In the broker, a replicated log orders the commands on all nodes ([`ReplicatedUsers`],
//! module `raft`). A standalone [`UserStore`], as used in tests, orders them itself until a log takes over.
//!
//! **Guarantees**
//! - `Ok` means that the change is fsynced and all observers are notified. A later crash or power cut cannot lose it.
//! - Records are read from memory, so logins never wait for the disk and continue if it fails.
//! - Readers see only durable states. Each batch appears atomically, and each page of a listing is consistent.
//! - A write that fails changes nothing for any reader.
//! - A database that is damaged or has lost acknowledged changes is refused, never emptied.
//! - The writer thread owns the only `StateMachine`, and all writes go through it.
//!
//! **Where things are**
//!
//! | file | idea |
//! | --- | --- |
//! | `store.rs` | [`UserStore`], the `UserDirectory` of the broker |
//! | `writer.rs` | the thread: batch, commit, notify, respond |
//! | `state_machine.rs` | applies commands and snapshots to the records |
//! | `records.rs` | the records in memory, which readers see |
//! | `snapshot.rs` | all records as of one revision |
//! | `database.rs`, `disk.rs`, `blobs.rs` | sled, opened with all its checks; directory, fsync, free space |
//! | `rewrite.rs` | replaces a sled database with a copy that has no removed values |
//! | `digest.rs` | a digest of all records, which replicas compare |
//! | `codec.rs` | bytes on disk |
//! | `error.rs` | why the store did not open or write |
//! | `raft/` | the replicated log, on openraft |
//! | `plugin.rs` | the entry in rmqtt's list of plugins |

mod blobs;
mod codec;
mod config;
mod database;
mod digest;
mod disk;
mod error;
mod metrics;
#[cfg(feature = "plugin")]
mod plugin;
mod raft;
mod records;
mod rewrite;
mod snapshot;
mod state_machine;
mod store;
mod writer;

pub use config::StoreConfig;
pub use error::OpenError;
pub use metrics::register_metrics;
#[cfg(feature = "plugin")]
pub use plugin::{NAME, register};
pub use raft::{RaftConfig, ReplicatedUsers, StartError, Timing};
pub use snapshot::Snapshot;
pub use store::{Counters, UserStore};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
