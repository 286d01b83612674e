//! Tests of the state machine and the node logic, through the public interface.
#![allow(clippy::unwrap_used, reason = "test support code")]

mod cluster;
mod simulation;
mod stories;
mod values;
mod versions;
