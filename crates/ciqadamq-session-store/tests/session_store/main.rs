//! The store, from outside: against a model with crashes, killed processes, damage, full disks.
#![allow(clippy::unwrap_used)]

mod damage;
mod faults;
mod killed;
mod migration;
mod model;
mod queues;
mod starts;
mod stock_server;
mod support;
mod version_2_0;
