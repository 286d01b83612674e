//! Slows down a client that repeats a refused login without a pause.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// A repeated login gets one refusal in each such interval.
const INTERVAL: Duration = Duration::from_millis(500);
/// The number of refusals that are sent without a pause before that rate applies.
const BURST: u32 = 10;
/// The size of the hash table of refused logins. A new login replaces the one that has its slot.
const SLOTS: usize = 16_384;

/// A hash of what a client sends again in a repeated login: its address, Client Identifier and credentials.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct LoginKey(u64);

pub(crate) struct Pacing {
    hasher: RandomState,
    /// A token bucket for each login, kept as the time at which it is full again.
    slots: Mutex<Vec<Option<(LoginKey, Instant)>>>,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { hasher: RandomState::new(), slots: Mutex::new(vec![None; SLOTS]) }
    }
}

impl Pacing {
    pub(crate) fn key(&self, login: impl Hash) -> LoginKey {
        LoginKey(self.hasher.hash_one(login))
    }

    /// Waits before a refusal is sent, for at most [`INTERVAL`]. An accepted login never waits.
    pub(crate) async fn before_refusal(&self, key: LoginKey) {
        let pause = self.note_refusal(key, Instant::now());
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }

    fn note_refusal(&self, key: LoginKey, now: Instant) -> Duration {
        let slot = &mut self.slots.lock()[key.0 as usize % SLOTS];
        let paid_until = slot.filter(|(known, _)| *known == key).map_or(now, |(_, until)| until.max(now));
        let pause = (paid_until + INTERVAL).saturating_duration_since(now + INTERVAL * BURST).min(INTERVAL);
        *slot = Some((key, paid_until.min(now + INTERVAL * BURST) + INTERVAL));
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_login_that_is_repeated_without_a_pause_waits() {
        let pacing = Pacing::default();
        let mut now = Instant::now();
        let mut pauses = Vec::new();
        for _ in 0..BURST + 3 {
            let pause = pacing.note_refusal(LoginKey(1), now);
            pauses.push(pause);
            now += pause;
        }
        assert_eq!(pauses, [vec![Duration::ZERO; BURST as usize], vec![INTERVAL; 3]].concat());
        assert_eq!(pacing.note_refusal(LoginKey(2), now), Duration::ZERO);
        for _ in 0..100 {
            now += INTERVAL;
            assert_eq!(pacing.note_refusal(LoginKey(1), now), Duration::ZERO);
        }
    }
}
