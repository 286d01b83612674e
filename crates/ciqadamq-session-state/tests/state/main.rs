//! Tests of the state machine and the node logic, through the public interface.
#![allow(clippy::unwrap_used, reason = "test support code")]

mod amqp;
mod backend_queues;
mod cluster;
mod delayed;
mod divergence;
mod entry_costs;
mod epochs;
mod events;
mod formats;
mod greed;
mod groups;
mod idempotency_keys;
mod lags;
mod model;
mod month;
mod outbox;
mod packet_ids;
mod reroutes;
mod retained;
mod rig;
mod rooms;
mod simulation;
mod store;
mod stories;
mod streams;
mod thresholds;
mod turns;
mod upgrades;
mod userids;
mod values;
mod work_queues;
