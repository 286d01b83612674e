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
mod resubscribing;
mod resumed;
mod retained;
mod shares;
mod wills;
