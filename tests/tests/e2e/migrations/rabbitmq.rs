//! Replacing RabbitMQ: the import, the management API and the compatibility mode.

#[cfg(target_os = "linux")]
mod benchmark;
mod compatible;
mod exchanges;
mod import;
mod listener;
mod live;
mod management;
#[cfg(unix)]
mod policies;
#[cfg(unix)]
mod provisioning;
mod queues;
mod recordings;
mod sessions;
mod settings;
pub mod support;
