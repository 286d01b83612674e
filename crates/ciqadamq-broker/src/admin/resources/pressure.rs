//! Decides from the used memory when to shed queues, pause publishers and refuse clients. It reads no clock.

use std::time::{Duration, Instant};

use ciqadamq_os::resources::HASH_TO_PERCENT;
use ciqadamq_os::resources::memory::CONNECTION_BYTES;

const SHED_FROM_PERCENT: u64 = 75;
const SHED_TO_PERCENT: u64 = 60;
/// Queues may always take this much. Otherwise every client would be disconnected when something other than the queues
/// fills the memory.
const KEPT_PERCENT: u64 = 6;
/// The connections' output may fill the memory up to here, within the next two limits on its own size. This is below
/// [`SHED_FROM_PERCENT`], so that the buffers of slow clients get nobody disconnected.
const BUFFER_TO_PERCENT: u64 = 70;
const BUFFERS_MIN_PERCENT: u64 = 4;
const BUFFERS_MAX_PERCENT: u64 = 25;
/// From here on, untrusted logins get only [`LATE_CLIENTS_PERCENT`] more. That keeps a flood of connections from raising
/// the alarm, and leaves the rest to the backend's consumers.
const CAP_CLIENTS_FROM_PERCENT: u64 = 85;
const LATE_CLIENTS_PERCENT: u64 = 1;
const ALARM_FROM_PERCENT: u64 = 90;
/// The alarm ends at this level. It is above the memory that connections alone can take, so that they cannot keep the
/// alarm on.
const ALARM_TO_PERCENT: u64 = 88;
/// With less free memory than this part of the limit, the memory is almost exhausted.
const LAST_ROOM_PERCENT: u64 = 5;
/// The same in bytes, for small limits. It is twice what one entry with messages for large rooms can copy.
const LAST_ROOM_BYTES_MIN: u64 = 16 << 20;
/// The paused publishers may then hold this much together.
const LAST_INPUT_PERCENT: u64 = 2;
const REFUSE_ALL_FROM_PERCENT: u64 = 97;
/// The levels are never lowered further than this for a password hash.
const LIMIT_MIN_PERCENT: u64 = 75;
/// The allocator takes this long to return freed memory. Until then, only further growth is a reason to shed again.
const RELEASE_TIME: Duration = Duration::from_secs(2);
/// The fastest growth that the measurements must keep up with.
const GROWTH_BYTES_PER_MILLI: u64 = 4 << 20;
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Pressure {
    /// The memory of one password hash.
    hash_bytes: u64,
    has_alarm: bool,
    connections_max: Option<u64>,
    /// The time and the used memory of the last shedding.
    last_shed: Option<(Instant, u64)>,
}

#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) used_bytes: u64,
    /// 0 is no limit.
    pub(super) limit_bytes: u64,
    /// The part of the used memory that the connections' output takes.
    pub(super) output_bytes: u64,
    pub(super) connections: u64,
}

pub(super) struct Countermeasures {
    /// Publishers must pause.
    pub(super) has_alarm: bool,
    pub(super) refuses_untrusted: bool,
    pub(super) is_exhausted: bool,
    /// A checkpoint's copy of the state must not go on growing.
    pub(super) is_almost_exhausted: bool,
    /// The input of all connections from which paused publishers are read no further.
    pub(super) input_bytes_max: u64,
    /// The connections must keep the kernel's queues short. The output's budget sees only those of full sockets.
    pub(super) is_short: bool,
    pub(super) buffered_bytes_max: u64,
    /// The memory that queues must free now.
    pub(super) excess_bytes: Option<u64>,
    /// The memory that they may keep in any case.
    pub(super) kept_bytes: u64,
    /// The time until the next measurement.
    pub(super) pause: Duration,
}

impl Pressure {
    pub(super) fn new(hash_bytes: u64) -> Self {
        Self { hash_bytes, ..Self::default() }
    }

    pub(super) fn review(&mut self, sample: Sample, now: Instant) -> Countermeasures {
        let Sample { used_bytes: used, limit_bytes, output_bytes, connections } = sample;
        let limit = if limit_bytes == 0 { u64::MAX } else { limit_bytes };
        let percent = self.one_percent_of(limit);

        let alarm_percent = if self.has_alarm { ALARM_TO_PERCENT } else { ALARM_FROM_PERCENT };
        self.has_alarm = used > alarm_percent * percent;

        let late_clients = LATE_CLIENTS_PERCENT * percent / CONNECTION_BYTES;
        let caps_clients = used > CAP_CLIENTS_FROM_PERCENT * percent;
        self.connections_max = caps_clients.then(|| self.connections_max.unwrap_or(connections + late_clients));
        let is_at_cap = self.connections_max.is_some_and(|max| connections >= max);
        let is_exhausted = used > REFUSE_ALL_FROM_PERCENT * (limit / 100);

        let awaits_release =
            self.last_shed.is_some_and(|(at, before)| now - at < RELEASE_TIME && used <= before + percent);
        let sheds = used > SHED_FROM_PERCENT * percent && !awaits_release;
        if sheds {
            self.last_shed = Some((now, used));
        }

        let buffer_room = (BUFFER_TO_PERCENT * percent).saturating_sub(used.saturating_sub(output_bytes));
        let last_room = (LAST_ROOM_PERCENT * (limit / 100)).max(LAST_ROOM_BYTES_MIN);
        let is_almost_exhausted = limit.saturating_sub(used) < last_room;
        let time_to_limit = Duration::from_millis(limit.saturating_sub(used) / GROWTH_BYTES_PER_MILLI);
        Countermeasures {
            has_alarm: self.has_alarm,
            refuses_untrusted: is_at_cap || is_exhausted,
            is_exhausted,
            is_almost_exhausted,
            input_bytes_max: if is_almost_exhausted { LAST_INPUT_PERCENT * percent } else { u64::MAX },
            is_short: used > BUFFER_TO_PERCENT * percent,
            buffered_bytes_max: buffer_room.clamp(BUFFERS_MIN_PERCENT * percent, BUFFERS_MAX_PERCENT * percent),
            excess_bytes: sheds.then(|| used - SHED_TO_PERCENT * percent),
            kept_bytes: KEPT_PERCENT * percent,
            pause: time_to_limit.clamp(PAUSE_MIN, PAUSE_MAX),
        }
    }

    /// The used memory above which the alarm starts.
    pub(super) fn alarm_bytes(&self, limit: u64) -> u64 {
        ALARM_FROM_PERCENT * self.one_percent_of(limit)
    }

    /// The unit of the levels. It is smaller under a limit whose last tenth is too small for a password hash,
    /// because a consumer's login during the alarm would otherwise kill the process.
    fn one_percent_of(&self, limit: u64) -> u64 {
        let percent = limit / 100;
        let with_hash = (HASH_TO_PERCENT * percent).saturating_sub(self.hash_bytes) / ALARM_FROM_PERCENT;
        with_hash.clamp(LIMIT_MIN_PERCENT * percent / 100, percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// A node with a limit of 1,000 MB.
    fn using(megabytes: u64) -> Sample {
        Sample { used_bytes: megabytes * MB, limit_bytes: 1000 * MB, output_bytes: 0, connections: 0 }
    }

    #[test]
    fn queues_are_shed_again_only_after_growth_or_a_pause() {
        let mut pressure = Pressure::default();
        let start = Instant::now();
        let excess = [(0, 750), (0, 760), (1, 765), (1, 780), (2, 780), (3, 780)]
            .map(|(secs, used)| pressure.review(using(used), start + Duration::from_secs(secs)).excess_bytes);
        assert_eq!(excess, [None, Some(160 * MB), None, Some(180 * MB), None, Some(180 * MB)]);
    }

    #[test]
    fn the_alarm_lasts_until_the_memory_has_clearly_fallen_and_lets_clients_in() {
        let mut pressure = Pressure::default();
        let verdicts = [890, 910, 890, 870].map(|used| pressure.review(using(used), Instant::now()));
        assert!(verdicts.iter().all(|verdict| !verdict.refuses_untrusted));
        assert_eq!(verdicts.map(|verdict| verdict.has_alarm), [false, true, true, false]);
        assert!(pressure.review(using(980), Instant::now()).is_exhausted);
        let unlimited = pressure.review(Sample { limit_bytes: 0, ..using(1 << 20) }, Instant::now());
        assert!(!unlimited.has_alarm && !unlimited.refuses_untrusted);
    }

    #[test]
    fn a_flood_of_connections_is_refused_before_it_raises_the_alarm() {
        let mut pressure = Pressure::default();
        let mut sample = using(100);
        while !pressure.review(sample, Instant::now()).refuses_untrusted {
            sample.connections += 1;
            sample.used_bytes += CONNECTION_BYTES;
        }
        assert_eq!(sample.used_bytes / MB, 860);
        assert!(!pressure.review(sample, Instant::now()).is_exhausted);
        sample.connections -= 1;
        assert!(!pressure.review(sample, Instant::now()).refuses_untrusted);
    }

    #[test]
    fn the_alarm_leaves_room_for_a_password_hash() {
        let levels = [(128, 20), (512, 20), (128, 500)].map(|(limit, hash)| {
            let sample = |used| Sample { limit_bytes: limit * MB, ..using(used) };
            (0..limit).find(|used| Pressure::new(hash * MB).review(sample(*used), Instant::now()).has_alarm)
        });
        assert_eq!(levels, [Some(103), Some(461), Some(87)]);
    }

    #[test]
    fn a_large_node_holds_entries_back_only_beyond_its_alarm_and_a_small_one_earlier() {
        let levels = [128, 1000].map(|limit| {
            let sample = |used| Sample { limit_bytes: limit * MB, ..using(used) };
            (0..limit).find(|used| Pressure::default().review(sample(*used), Instant::now()).is_almost_exhausted)
        });
        assert_eq!(levels, [Some(112), Some(951)]);
    }

    #[test]
    fn buffers_get_the_memory_that_is_left_within_their_limits() {
        let budgets = [(100, 0), (600, 0), (650, 50), (950, 10)].map(|(used, buffered)| {
            let sample = Sample { output_bytes: buffered * MB, ..using(used) };
            Pressure::default().review(sample, Instant::now()).buffered_bytes_max / MB
        });
        assert_eq!(budgets, [250, 100, 100, 40]);
    }
}
