//! The log with a real state machine, real files and in-process peers.
#![allow(clippy::unwrap_used, reason = "test helpers")]

mod bookmarks;
mod catch_up;
mod cluster;
mod compaction;
mod damage;
#[path = "../support/directory.rs"]
mod directory;
mod erasure;
mod failover;
mod flush;
mod histories;
mod members;
mod node;
mod read_errors;
mod recovery;
mod repair;
mod replication;
mod single;
mod storage;
mod thresholds;
