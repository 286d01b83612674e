//! Sites that come from another broker or from an earlier release.

pub mod compatibility;
mod manual;
#[cfg(unix)]
mod other_brokers;
pub mod rabbitmq;
