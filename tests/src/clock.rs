//! The wall clock.

use std::time::UNIX_EPOCH;

/// The time in Unix seconds.
pub fn unix_secs() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// The time in Unix milliseconds.
pub fn unix_millis() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}
