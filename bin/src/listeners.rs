//! Tells scripts and the other commands which addresses the node has bound.

use ciqadamq_cli::Listeners;
use ciqadamq_config::Config;
use tracing::warn;

/// Writes the list. Only a node with the port 0 depends on it, so a failure does not stop the start.
pub fn record(config: &Config, listeners: &Listeners) {
    if let Err(error) = listeners.record(config) {
        warn!(path = %config.db.listeners_file().display(), %error, "the listeners' addresses were not recorded");
    }
}

/// Removes the list. The process must own the data directory.
pub fn forget(config: &Config) {
    if let Err(error) = Listeners::forget(config) {
        warn!(path = %config.db.listeners_file().display(), %error, "an outdated list of listeners stays");
    }
}
