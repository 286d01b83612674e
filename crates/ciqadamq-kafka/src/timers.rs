//! Lets a test shorten the long waits of a development build. A release build ignores the variable.

use std::env;
use std::sync::LazyLock;
use std::time::Duration;

/// The time itself, or a fifth of it while `CIQADAMQ_TEST_SHORT_TIMERS` is set.
pub(crate) fn effective(time: Duration) -> Duration {
    static IS_SHORT: LazyLock<bool> = LazyLock::new(|| env::var_os("CIQADAMQ_TEST_SHORT_TIMERS").is_some());
    if cfg!(debug_assertions) && *IS_SHORT { time / 5 } else { time }
}
