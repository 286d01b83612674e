//! This node's estimate of the log time: Unix time that advances with the monotonic clock.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ciqadamq_consensus::runtime::Safeguard;
use ciqadamq_session_state::Millis;
use tokio::time::Instant;

use crate::config::WallClock;

const UNKNOWN: Millis = Millis::MIN;
/// A wall clock that is this close to the cluster's time counts as right.
const CALENDAR_TOLERANCE: u64 = 1000;

pub(crate) struct Clock {
    wall: WallClock,
    origin: Instant,
    /// The log time at `origin`.
    at_origin: AtomicI64,
    /// The time of [`Self::calendar`] at `origin`. It is unknown while this node hears no other.
    calendar_at_origin: AtomicI64,
}

impl Clock {
    pub(crate) fn new(wall: WallClock) -> Self {
        Self {
            wall,
            origin: Instant::now(),
            at_origin: AtomicI64::new(UNKNOWN),
            calendar_at_origin: AtomicI64::new(UNKNOWN),
        }
    }

    pub(crate) fn wall(&self) -> Millis {
        (self.wall)()
    }

    /// `None` until this node has heard a leader or a majority of the wall clocks.
    pub(crate) fn known(&self) -> Option<Millis> {
        let at_origin = self.at_origin.load(Relaxed);
        (at_origin != UNKNOWN).then(|| at_origin.saturating_add(millis(self.origin.elapsed())))
    }

    /// Falls back to the wall clock while the log time is unknown.
    pub(crate) fn now(&self) -> Millis {
        self.known().filter(|_| Safeguard::LogTime.is_on()).unwrap_or_else(|| self.wall())
    }

    /// How far the wall clock is ahead of the log time.
    pub(crate) fn skew(&self) -> Millis {
        self.known().map_or(0, |now| self.wall().saturating_sub(now))
    }

    /// See [`crate::SessionLog::calendar_time`].
    pub(crate) fn calendar(&self) -> Millis {
        let (wall, at_origin) = (self.wall(), self.calendar_at_origin.load(Relaxed));
        let agreed = at_origin.saturating_add(millis(self.origin.elapsed()));
        if at_origin == UNKNOWN || wall.abs_diff(agreed) < CALENDAR_TOLERANCE { wall } else { agreed }
    }

    /// Sets the calendar time from what the other nodes' wall clocks show now.
    ///
    /// It is the log time, which one wrong clock cannot move. The log time never goes back, however, so it stays ahead
    /// after a majority of the clocks was wrong. It therefore counts only within the range of the wall clocks.
    pub(crate) fn set_calendar(&self, others: &[Millis]) {
        let at_origin = others.iter().min().zip(others.iter().max()).map(|(earliest, latest)| {
            let wall = self.wall();
            self.at_origin_for(self.now().clamp(wall.min(*earliest), wall.max(*latest)))
        });
        self.calendar_at_origin.store(at_origin.unwrap_or(UNKNOWN), Relaxed);
    }

    /// Jumps forward to `time`, if that is later.
    pub(crate) fn advance_to(&self, time: Millis) {
        self.at_origin.fetch_max(self.at_origin_for(time), Relaxed);
    }

    /// Changes the log time as little as possible, so that it lies between `earliest` and `latest`.
    pub(crate) fn keep_between(&self, earliest: Millis, latest: Millis) {
        self.at_origin.fetch_min(self.at_origin_for(latest), Relaxed);
        self.advance_to(earliest);
    }

    fn at_origin_for(&self, time: Millis) -> Millis {
        time.saturating_sub(millis(self.origin.elapsed()))
    }
}

pub(crate) fn millis(duration: Duration) -> Millis {
    duration.as_millis().try_into().unwrap_or(Millis::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const RIGHT: Millis = 1_800_000_000_000;
    const DAY: Millis = 86_400_000;

    /// The error of the calendar time in days, for these errors of the other times.
    fn days_off(wall: Millis, log_time: Millis, others: &[Millis]) -> Millis {
        let clock = Clock::new(Arc::new(move || RIGHT + wall * DAY));
        clock.advance_to(RIGHT + log_time * DAY);
        clock.set_calendar(&Vec::from_iter(others.iter().map(|days| RIGHT + days * DAY)));
        (clock.calendar() - RIGHT + DAY / 2).div_euclid(DAY)
    }

    #[test]
    fn one_wrong_clock_does_not_move_the_calendar_time() {
        for wrong in [-1, 1] {
            for (wall, others) in [(wrong, &[0, 0][..]), (wrong, &[0]), (0, &[wrong, 0]), (0, &[wrong])] {
                assert_eq!(days_off(wall, 0, others), 0, "{wall} beside {others:?}");
            }
        }
    }

    #[test]
    fn a_wrong_log_time_does_not_move_the_calendar_time() {
        assert_eq!([days_off(0, 1, &[0, 0]), days_off(0, 1, &[]), days_off(0, -1, &[])], [0; 3]);
    }
}
