//! Aligns the periodic tasks of a process. Waking a thread costs an idle node more than the checks that the thread then
//! makes, so these tasks share their wake-ups.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The first tick of this period after the present time.
pub fn next_tick(period: Duration) -> Instant {
    let origin = *ORIGIN;
    tick_after(Instant::now(), origin, period)
}

/// Waits for the [`next_tick`].
pub fn sleep_to_tick(period: Duration) -> Sleep {
    sleep_until(next_tick(period))
}

fn tick_after(now: Instant, origin: Instant, period: Duration) -> Instant {
    let passed_nanos = now.saturating_duration_since(origin).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    now + (period - Duration::from_nanos(passed_nanos as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_that_begin_to_wait_at_different_times_wake_together() {
        let origin = Instant::now();
        let tick = |now, period| {
            tick_after(origin + Duration::from_millis(now), origin, Duration::from_millis(period)) - origin
        };
        for (now, period) in [(901, 100), (999, 100), (760, 250), (500, 500), (3, 1000)] {
            assert_eq!(tick(now, period), Duration::from_secs(1), "{now} {period}");
        }
    }

    #[test]
    fn a_wait_lasts_one_period_at_most() {
        let origin = Instant::now();
        let period = Duration::from_millis(100);
        assert_eq!(tick_after(origin, origin, period), origin + period);
        assert_eq!(tick_after(origin, origin + 5 * period / 2, period), origin + period);
        assert_eq!(tick_after(origin + period, origin, Duration::ZERO), origin + period);
    }
}
