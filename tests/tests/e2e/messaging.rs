//! How messages travel.

mod broadcasts;
mod delayed;
mod expiry;
mod fair_groups;
mod fanout;
mod flow_control;
mod latest_state;
mod main_job;
mod qos;
mod queue;
pub mod resubscribing;
mod resumed;
pub mod retained;
pub mod shares;
mod wills;
