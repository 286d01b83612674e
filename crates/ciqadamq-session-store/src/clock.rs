//! The wall clock.

use crate::records::Millis;

/// The current Unix time in milliseconds.
pub(crate) fn now() -> Millis {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    // A clock before 1970 is wrong anyway; nothing expires then.
    since.map_or(0, |d| d.as_millis() as Millis)
}
