//! Decides from the used memory when to shed queues, pause publishers and refuse clients. It reads no clock.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use ciqadamq_memory_pool::Restriction;
use ciqadamq_os::resources::HASH_TO_PERCENT;
use ciqadamq_os::resources::memory::CONNECTION_BYTES;

use crate::base::mailbox::alarm::AlarmState;
use crate::delivery::shedding::Goal;

const SHED_FROM_PERCENT: u64 = 75;
const SHED_TO_PERCENT: u64 = 60;
/// Queues may always take this much. Otherwise every client would be disconnected when something other than the queues
/// fills the memory.
const KEPT_PERCENT: u64 = 6;
/// While the node sheds, large messages wait if the unstored ones take this much. The shedding goes on below it.
const HOLD_FROM_PERCENT: u64 = 2 * KEPT_PERCENT;
/// The shedding has had two turns after this time. Small messages and those of other nodes could prolong the hold for ever.
const HOLD_MAX: Duration = Duration::from_secs(4);
/// Like [`KEPT_PERCENT`], while uploads are paused and texts go on. A paused upload never completes, so it must not keep the alarm on.
const KEPT_LAST_PERCENT: u64 = 1;
/// The complete messages that wait for the memory pool may take this much more.
const KEPT_WAITING_PERCENT: u64 = 25;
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
    /// Since when the unstored messages have been above [`HOLD_FROM_PERCENT`] while the node sheds.
    holding_since: Option<Instant>,
    /// The most memory that messages in transit have recently taken, and when that was.
    transit_peak: Option<(Instant, u64)>,
    /// The node's own memory and its store's size when it and the other processes together reached [`ALARM_TO_PERCENT`].
    before_crowding: Option<[u64; 2]>,
}

#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) used_bytes: u64,
    /// 0 is no limit.
    pub(super) limit_bytes: u64,
    /// The part of the used memory that the process takes, without the buffers of its sockets.
    pub(super) own_bytes: u64,
    /// The part that the messages on their way in take, with or without a permit.
    pub(super) input_bytes: u64,
    /// The part that the connections' output takes.
    pub(super) output_bytes: u64,
    /// The part of the output that large messages for clean sessions, or at QoS 0, take.
    pub(super) unstored_bytes: u64,
    /// The size of the stored messages, as the store counts it. Most of it is on the disk.
    pub(super) store_bytes: u64,
    pub(super) connections: u64,
}

pub(super) struct Countermeasures {
    pub(super) alarm: AlarmState,
    /// Set during the alarm.
    pub(super) restriction: Option<Restriction>,
    /// The shedding gives each receiver a second, in which a backend could fill the rest of the memory with further pictures.
    /// Large messages therefore wait for it.
    pub(super) holds_large_messages: bool,
    pub(super) refuses_untrusted: bool,
    pub(super) is_exhausted: bool,
    /// A checkpoint's copy of the state must not go on growing.
    pub(super) is_almost_exhausted: bool,
    /// The connections must keep the kernel's queues short. The output's budget sees only those of full sockets.
    pub(super) is_short: bool,
    pub(super) buffered_bytes_max: u64,
    /// The memory that the connections must free now.
    pub(super) shedding: Option<Goal>,
    /// The time until the next measurement.
    pub(super) pause: Duration,
}

impl Pressure {
    pub(super) fn new(hash_bytes: u64) -> Self {
        Self { hash_bytes, ..Self::default() }
    }

    pub(super) fn review(&mut self, sample: Sample, now: Instant) -> Countermeasures {
        let Sample { used_bytes: used, limit_bytes, output_bytes, connections, .. } = sample;
        let limit = if limit_bytes == 0 { u64::MAX } else { limit_bytes };
        let percent = self.one_percent_of(limit);

        let alarm_percent = if self.has_alarm { ALARM_TO_PERCENT } else { ALARM_FROM_PERCENT };
        self.has_alarm = used > alarm_percent * percent;

        let late_clients = LATE_CLIENTS_PERCENT * percent / CONNECTION_BYTES;
        let caps_clients = used > CAP_CLIENTS_FROM_PERCENT * percent;
        self.connections_max = caps_clients.then(|| self.connections_max.unwrap_or(connections + late_clients));
        let is_at_cap = self.connections_max.is_some_and(|max| connections >= max);
        let refuse_all_from = REFUSE_ALL_FROM_PERCENT * (limit / 100);
        let is_exhausted = used > refuse_all_from;

        let awaits_release =
            self.last_shed.is_some_and(|(at, before)| now - at < RELEASE_TIME && used <= before + percent);
        let sheds = used > SHED_FROM_PERCENT * percent && !awaits_release;
        if sheds {
            self.last_shed = Some((now, used));
        }

        let needs_hold = used > SHED_FROM_PERCENT * percent && sample.unstored_bytes > HOLD_FROM_PERCENT * percent;
        self.holding_since = needs_hold.then(|| self.holding_since.unwrap_or(now));

        let buffer_room = (BUFFER_TO_PERCENT * percent).saturating_sub(used.saturating_sub(output_bytes));
        let last_room = (LAST_ROOM_PERCENT * (limit / 100)).max(LAST_ROOM_BYTES_MIN);
        let free_bytes = limit.saturating_sub(used);
        let is_almost_exhausted = free_bytes < last_room;

        // Messages that pass can grow the store, and a node whose store fills its limit cannot restart. Other processes
        // and messages in transit do not outlast a restart, so texts go on while those explain the alarm.
        let transit_bytes = self.recent_transit_bytes(sample, now);
        let stored_bytes_max = sample.own_bytes.min(used).saturating_sub(transit_bytes);
        let is_crowded = used.saturating_sub(transit_bytes) > ALARM_TO_PERCENT * percent;
        let has_grown = self.has_store_grown(is_crowded.then_some([stored_bytes_max, sample.store_bytes]), percent);
        let is_used_up = used.saturating_sub(sample.input_bytes) > refuse_all_from;
        let pauses_messages =
            self.has_alarm && (stored_bytes_max > ALARM_TO_PERCENT * percent || has_grown || is_used_up);
        let pauses_uploads = pauses_messages || (self.has_alarm && is_almost_exhausted);
        let kept_percent = if pauses_uploads && !pauses_messages { KEPT_LAST_PERCENT } else { KEPT_PERCENT };

        Countermeasures {
            alarm: AlarmState {
                is_on: self.has_alarm,
                pauses_messages,
                pauses_uploads,
                pauses_read_ahead: is_almost_exhausted,
            },
            restriction: self.has_alarm.then_some(Restriction {
                free_bytes: if pauses_messages { 0 } else { free_bytes },
                takes_uploads: !pauses_uploads,
            }),
            holds_large_messages: self.holding_since.is_some_and(|since| now - since < HOLD_MAX),
            refuses_untrusted: is_at_cap || is_exhausted,
            is_exhausted,
            is_almost_exhausted,
            is_short: used > BUFFER_TO_PERCENT * percent,
            buffered_bytes_max: buffer_room.clamp(BUFFERS_MIN_PERCENT * percent, BUFFERS_MAX_PERCENT * percent),
            shedding: sheds.then(|| Goal {
                excess_bytes: (used - SHED_TO_PERCENT * percent) as usize,
                kept_bytes: (kept_percent * percent) as usize,
                kept_waiting_bytes: (KEPT_WAITING_PERCENT * percent) as usize,
                kept_trusted_bytes: (KEPT_PERCENT * percent) as usize,
            }),
            pause: Duration::from_millis(free_bytes / GROWTH_BYTES_PER_MILLI).clamp(PAUSE_MIN, PAUSE_MAX),
        }
    }

    /// Whether the store has taken the memory between the alarm's two levels. `sizes` is `None` below the lower one.
    ///
    /// Beside another process, the store must stop in time too, or its consumers could no longer log in. Both sizes must
    /// have grown, because connections take memory without messages, and pictures fill the store without taking memory.
    fn has_store_grown(&mut self, sizes: Option<[u64; 2]>, percent: u64) -> bool {
        self.before_crowding = sizes.map(|sizes| self.before_crowding.unwrap_or(sizes));
        let growth_max = (ALARM_FROM_PERCENT - ALARM_TO_PERCENT) * percent;
        let mut pairs = sizes.into_iter().flatten().zip(self.before_crowding.into_iter().flatten());
        sizes.is_some() && pairs.all(|(now, before)| now > before + growth_max)
    }

    /// The memory of the messages on their way in and out. It includes what they have freed within [`RELEASE_TIME`],
    /// which would otherwise look like stored data.
    fn recent_transit_bytes(&mut self, sample: Sample, now: Instant) -> u64 {
        let current = sample.input_bytes + sample.output_bytes;
        let higher = self.transit_peak.filter(|(at, peak)| *peak > current && now - *at < RELEASE_TIME);
        self.transit_peak.insert(higher.unwrap_or((now, current))).1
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
