//! Tests of the store's guarantees, through its public API and on a real disk.
#![allow(clippy::unwrap_used)]

mod accounts;
mod closing;
mod concurrency;
mod disk_full;
mod durability;
mod model;
mod opening;
mod snapshots;
mod support;
