//! Decides from the resident memory when to shed queues and when to refuse clients. It reads no clock.

use std::time::{Duration, Instant};

const SHED_FROM_PERCENT: u64 = 75;
const SHED_TO_PERCENT: u64 = 60;
/// Queues may always take this much. Memory that something else holds must not cost every client its connection.
const KEPT_PERCENT: u64 = 6;
const REFUSE_FROM_PERCENT: u64 = 90;
const REFUSE_TO_PERCENT: u64 = 85;
/// The allocator takes this long to return freed memory. Until then, only further growth is a reason to shed again.
const RELEASE_TIME: Duration = Duration::from_secs(2);
/// The fastest growth that the measurements must keep up with.
const GROWTH_BYTES_PER_MILLI: u64 = 4 << 20;

#[derive(Default)]
pub(super) struct Pressure {
    refuses_clients: bool,
    /// The time and the resident memory of the last shedding.
    last_shed: Option<(Instant, u64)>,
}

pub(super) struct Verdict {
    pub(super) refuses_clients: bool,
    /// The memory that queues must free now.
    pub(super) excess_bytes: Option<u64>,
    /// The memory that they may keep in any case.
    pub(super) kept_bytes: u64,
    /// The time until the next measurement.
    pub(super) pause: Duration,
}

impl Pressure {
    /// A `limit` of 0 is no limit.
    pub(super) fn review(&mut self, resident: u64, limit: u64, now: Instant) -> Verdict {
        let limit: u64 = if limit == 0 { u64::MAX } else { limit };
        let percent: u64 = limit / 100;
        let refuse_at: u64 = if self.refuses_clients { REFUSE_TO_PERCENT } else { REFUSE_FROM_PERCENT };
        self.refuses_clients = resident > refuse_at * percent;
        let awaits_release: bool =
            self.last_shed.is_some_and(|(at, before)| now - at < RELEASE_TIME && resident <= before + percent);
        let sheds: bool = resident > SHED_FROM_PERCENT * percent && !awaits_release;
        if sheds {
            self.last_shed = Some((now, resident));
        }
        Verdict {
            refuses_clients: self.refuses_clients,
            excess_bytes: sheds.then(|| resident - SHED_TO_PERCENT * percent),
            kept_bytes: KEPT_PERCENT * percent,
            pause: Duration::from_millis((limit.saturating_sub(resident) / GROWTH_BYTES_PER_MILLI).clamp(10, 1000)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_are_shed_again_only_after_growth_or_a_pause() {
        let mut pressure = Pressure::default();
        let start = Instant::now();
        let excess = [(0, 750), (0, 760), (1, 765), (1, 780), (2, 780), (3, 780)]
            .map(|(secs, resident)| pressure.review(resident, 1000, start + Duration::from_secs(secs)).excess_bytes);
        assert_eq!(excess, [None, Some(160), None, Some(180), None, Some(180)]);
    }

    #[test]
    fn clients_are_refused_until_the_memory_has_clearly_fallen() {
        let mut pressure = Pressure::default();
        let refuses = [890, 910, 860, 840].map(|bytes| pressure.review(bytes, 1000, Instant::now()).refuses_clients);
        assert_eq!(refuses, [false, true, true, false]);
        assert!(!pressure.review(1 << 40, 0, Instant::now()).refuses_clients);
    }
}
