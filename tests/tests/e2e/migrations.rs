//! Sites that come from another broker or from an earlier release.

mod compatibility;
mod manual;
#[cfg(unix)]
mod other_brokers;
mod rabbitmq;
