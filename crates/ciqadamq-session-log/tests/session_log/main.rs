//! The log with a real state machine, real files and in-process peers.
#![allow(clippy::unwrap_used, reason = "test helpers")]

mod cluster;
mod damage;
#[path = "../support/directory.rs"]
mod directory;
mod failover;
mod members;
mod node;
mod replication;
mod single;
mod storage;
