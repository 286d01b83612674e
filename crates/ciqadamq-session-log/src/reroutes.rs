//! Remembers which sessions have been [rerouted](ciqadamq_session_state::Applied::rerouted) so recently that another node
//! may not know of it yet.
//!
//! [`LEASE_OVER`] after this node has applied an entry, every other node has applied it too or has no lease. Older
//! changes therefore need no call to another node.

use ciqadamq_session_state::SessionId;
use tokio::time::Instant;

use crate::lease::LEASE_OVER;

/// Sessions share this many slots. A session in the slot of a rerouted one only waits needlessly. The number is prime,
/// because session numbers often rise in regular steps.
const SLOTS: usize = 4093;

/// The latest change in each slot.
pub(crate) struct Reroutes(Vec<Reroute>);

#[derive(Clone, Copy)]
struct Reroute {
    index: u64,
    applied_at: Instant,
}

impl Reroutes {
    /// Counts all sessions as rerouted at `index`, because a snapshot does not say when each has changed.
    pub(crate) fn of_snapshot(index: u64, now: Instant) -> Self {
        Self(vec![Reroute { index, applied_at: now }; SLOTS])
    }

    pub(crate) fn note(&mut self, sessions: &[SessionId], index: u64, now: Instant) {
        for session in sessions {
            self.0[slot(*session)] = Reroute { index, applied_at: now };
        }
    }

    /// The index of an entry that includes the session's latest change, if a node with a lease may still lack it.
    pub(crate) fn recent(&self, session: SessionId, now: Instant) -> Option<u64> {
        let Reroute { index, applied_at } = self.0[slot(session)];
        (now < applied_at + LEASE_OVER).then_some(index)
    }
}

fn slot(session: SessionId) -> usize {
    (session.0 % SLOTS as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::LEASE;

    #[test]
    fn a_change_is_recent_until_every_earlier_lease_has_ended() {
        let (changed, other) = (SessionId(1), SessionId(2));
        let start = Instant::now();
        let mut reroutes = Reroutes::of_snapshot(10, start);
        assert_eq!(reroutes.recent(other, start + LEASE), Some(10));
        reroutes.note(&[changed], 11, start + LEASE);
        assert_eq!(reroutes.recent(other, start + LEASE_OVER), None);
        assert_eq!(reroutes.recent(changed, start + 2 * LEASE), Some(11));
        assert_eq!(reroutes.recent(changed, start + LEASE + LEASE_OVER), None);
    }
}
