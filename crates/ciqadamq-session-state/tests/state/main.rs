//! Tests of the state machine and the node logic, through the public interface.
#![allow(clippy::unwrap_used, reason = "test support code")]

mod allowed_events;
mod cluster;
mod greed;
mod model;
mod month;
mod packet_ids;
mod reroutes;
mod rig;
mod rooms;
mod simulation;
mod stories;
mod turns;
mod values;
mod version_10;
mod version_3;
mod version_4;
mod version_5;
mod version_6;
mod version_7;
mod version_8;
mod versions;
