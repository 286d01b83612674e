//! Raises the limit of open files.

#[cfg(unix)]
use tracing::{info, warn};

/// The open file limit to request. The system's hard limit may be lower.
#[cfg(unix)]
const WANTED: u64 = 1_048_576;

/// Raises the soft limit on open files as far as the hard limit allows.
#[cfg(unix)]
pub fn raise_open_files() {
    match rlimit::increase_nofile_limit(WANTED) {
        Ok(limit) => info!(limit, "open files"),
        Err(error) => warn!(%error, "cannot read or raise the open file limit"),
    }
}

/// Other systems have no such limit of their own.
#[cfg(not(unix))]
pub fn raise_open_files() {}
