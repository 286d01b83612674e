//! This node's estimate of the log time: Unix time that advances with the monotonic clock.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ciqadamq_consensus::runtime::Safeguard;
use ciqadamq_session_state::Millis;
use tokio::time::Instant;

use crate::config::WallClock;

const UNKNOWN: Millis = Millis::MIN;

pub(crate) struct Clock {
    wall: WallClock,
    origin: Instant,
    /// The log time at `origin`.
    at_origin: AtomicI64,
}

impl Clock {
    pub(crate) fn new(wall: WallClock) -> Self {
        Self { wall, origin: Instant::now(), at_origin: AtomicI64::new(UNKNOWN) }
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
