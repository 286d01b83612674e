//! Waiting for conditions.

use std::thread;
use std::time::{Duration, Instant};

/// How long a test waits for an expected event. It is long because test machines are busy, and only a failing test
/// waits for all of it.
pub const WAIT: Duration = Duration::from_secs(15);

/// Calls `ask` until it returns a value.
///
/// # Panics
/// After [`WAIT`], naming `what`.
#[track_caller]
pub fn eventually<T>(what: &str, ask: impl FnMut() -> Option<T>) -> T {
    eventually_within(WAIT, what, ask)
}

/// [`eventually`] with another timeout.
#[track_caller]
pub fn eventually_within<T>(timeout: Duration, what: &str, ask: impl FnMut() -> Option<T>) -> T {
    let Some(answer) = poll(timeout, ask) else { panic!("still not after {timeout:?}: {what}") };
    answer
}

/// Waits for a condition, and returns whether it came true in time.
pub fn happens_within(timeout: Duration, mut is_true: impl FnMut() -> bool) -> bool {
    poll(timeout, || is_true().then_some(())).is_some()
}

/// Sleeps between two attempts of a wait. A long wait asks less often, because each question costs the broker CPU time.
pub(crate) fn pause_since(began: Instant) {
    thread::sleep((began.elapsed() / 10).clamp(Duration::from_millis(20), Duration::from_millis(200)));
}

fn poll<T>(timeout: Duration, mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        let answer = ask();
        if answer.is_some() || began.elapsed() >= timeout {
            return answer;
        }
        pause_since(began);
    }
}
