//! How much may be in flight, which depends on the distance between the nodes.
//!
//! Between near nodes each step waits for the one before, because larger batches save more than an overlap would. Between
//! distant nodes that wait would add half a round trip to each step, and would limit the rate.

use std::time::Duration;

use ciqadamq_core::NodeId;

use super::Group;

pub(super) const BATCH_BYTES_MAX: usize = 256 << 10;
/// The most bytes in flight, in batches. More would raise one publisher's rate, and the latency of all others.
const FULL_BATCHES_MAX: usize = 5;
/// The most calls that begin within one round trip.
const OVERLAP_MAX: u32 = 8;
/// The shortest time between calls that overlap. Each call costs task wake-ups, however little it carries.
const SPACING_MIN: Duration = Duration::from_millis(1);
/// The leader responds to a batch after two round trips and two syncs.
const ROUND_TRIPS_PER_BATCH: usize = 3;
/// The time that a batch may spend in queues and on disks, before fewer bytes are sent.
const QUEUEING_MAX: Duration = Duration::from_millis(40);

/// The limits for one round trip.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Window {
    pub(super) round_trip: Duration,
}

impl Window {
    /// Whether steps overlap at all.
    pub(super) fn overlaps(self) -> bool {
        self.overlap() > 0
    }

    /// The time from one batch or entry to the next, while the first is in flight.
    pub(super) fn spacing(self) -> Duration {
        SPACING_MIN.max(self.round_trip / OVERLAP_MAX)
    }

    /// The number of one node's batches in flight.
    pub(super) fn batches(self) -> usize {
        1 + ROUND_TRIPS_PER_BATCH * self.overlap()
    }

    /// The most bytes that one node has in flight, in full batches.
    pub(super) fn full_batches(self) -> usize {
        if self.overlaps() { FULL_BATCHES_MAX.min(2 + self.overlap()) } else { 1 }
    }

    /// A batch that takes longer has waited behind too many bytes. The leader's own batches save a round trip.
    pub(super) fn batch_time(self, is_leader: bool) -> Duration {
        self.round_trip * (ROUND_TRIPS_PER_BATCH as u32 - u32::from(is_leader)) + QUEUEING_MAX
    }

    /// The number of the leader's uncommitted entries. It writes one while the others are replicated.
    pub(super) fn entries(self) -> usize {
        2 + self.overlap()
    }

    /// The number of appends in flight to a follower that takes `service` for each. More would only wait there, and
    /// each would need its own sync.
    pub(super) fn appends(self, service: Duration) -> usize {
        1 + self.per_round_trip(service.max(self.spacing()))
    }

    fn overlap(self) -> usize {
        self.per_round_trip(self.spacing())
    }

    fn per_round_trip(self, interval: Duration) -> usize {
        self.round_trip.div_duration_f32(interval).round() as usize
    }
}

impl Group {
    /// The window for a commit under this leader. It goes by the round trip to the leader, or to this node's nearest
    /// quorum if that is longer.
    pub(super) fn window(&self, leader: NodeId) -> Window {
        let Some(peers) = self.cluster.get().map(|cluster| &cluster.peers) else { return Window::default() };
        let mut times: Vec<_> = peers.others().into_iter().filter_map(|node| peers.round_trip(node)).collect();
        times.sort_unstable();
        let to_quorum = times.get(times.len().saturating_sub(1) / 2).copied();
        Window { round_trip: to_quorum.max(peers.round_trip(leader)).unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(micros: u64) -> Window {
        Window { round_trip: Duration::from_micros(micros) }
    }

    #[test]
    fn near_nodes_send_one_thing_at_a_time() {
        for near in [window(0), window(400)] {
            assert!(!near.overlaps());
            assert_eq!((near.batches(), near.full_batches(), near.entries()), (1, 1, 2));
            assert_eq!(near.appends(Duration::ZERO), 1);
        }
    }

    #[test]
    fn the_window_stops_growing_with_the_distance() {
        let limits = |window: Window| (window.batches(), window.full_batches(), window.appends(Duration::ZERO));
        assert_eq!(limits(window(20_000)), limits(window(2_000_000)));
    }

    #[test]
    fn a_follower_with_a_slow_disk_gets_one_append_at_a_time() {
        let appends = |millis| window(20_000).appends(Duration::from_millis(millis));
        assert_eq!([2, 10, 100].map(appends), [9, 3, 1]);
    }
}
