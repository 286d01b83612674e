//! The configuration, the plugins, and how a node starts, reloads and stops.

mod config;
#[cfg(unix)]
mod file_permissions;
#[cfg(unix)]
mod journal;
#[cfg(unix)]
mod last_requests;
mod lifecycle;
mod official_plugins;
mod plugins;
#[cfg(unix)]
mod reload;
#[cfg(unix)]
mod shutdown_delay;
mod tls_files;
