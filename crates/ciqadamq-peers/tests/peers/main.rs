//! The client between nodes, against servers on real sockets.
#![allow(clippy::unwrap_used, missing_docs)]

mod calls;
mod dialling;
mod streams;
mod upgrades;
