//! The configuration, the plugins, and how a node starts, reloads and stops.

mod config;
#[cfg(unix)]
mod file_permissions;
#[cfg(unix)]
mod journal;
#[cfg(unix)]
mod last_requests;
mod lifecycle;
pub mod official_plugins;
mod plugins;
#[cfg(unix)]
pub mod reload;
#[cfg(unix)]
mod shutdown_delay;
pub mod tls_files;
