//! A rate limit on messages and bytes per second, with a burst.
//!
//! Messages and bytes each have a virtual clock, which every charge moves ahead of the real time. A sender that is
//! ahead by more than the burst must wait for the excess. Nothing is refused or lost: the caller stops reading
//! meanwhile, and TCP slows the sender down.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// What one connection may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Rate {
    /// Messages per second; 0 means no limit.
    pub messages: u32,
    /// Bytes of topic, payload and User Properties per second; 0 means no limit.
    pub bytes: u64,
}

/// A sender may send at once as much as its rate allows in this time.
const BURST: Duration = Duration::from_secs(2);

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// One connection's usage. Only that connection's task uses it, so its atomics are not contended.
#[derive(Debug, Default)]
pub struct Meter {
    messages_ns: AtomicU64,
    bytes_ns: AtomicU64,
    owed_ns: AtomicU64,
}

impl Meter {
    /// Charges one message of `bytes`. Returns whether the sender must wait before the next; see [`Meter::take_owed`].
    pub fn charge(&self, rate: Rate, bytes: usize) -> bool {
        if rate == Rate::default() {
            return false;
        }
        let wait = self.charge_at(rate, bytes, EPOCH.elapsed());
        if let Some(wait) = wait {
            self.owed_ns.store(nanos(wait), Ordering::Relaxed);
        }
        wait.is_some()
    }

    /// Returns and clears the wait that the last charge has caused.
    pub fn take_owed(&self) -> Option<Duration> {
        // The common case of no wait needs only a load and no write.
        let owed = self.owed_ns.load(Ordering::Relaxed);
        if owed == 0 {
            return None;
        }
        self.owed_ns.store(0, Ordering::Relaxed);
        Some(Duration::from_nanos(owed))
    }

    fn charge_at(&self, rate: Rate, bytes: usize, now: Duration) -> Option<Duration> {
        let now = nanos(now);
        let second: u64 = 1_000_000_000;
        let per_message = second.checked_div(rate.messages.into()).unwrap_or(0);
        let for_bytes = (bytes as u64).saturating_mul(second).checked_div(rate.bytes).unwrap_or(0);
        let ahead = advance(&self.messages_ns, now, per_message).max(advance(&self.bytes_ns, now, for_bytes));
        let wait = ahead.saturating_sub(nanos(BURST));
        (wait > 0).then(|| Duration::from_nanos(wait))
    }
}

/// Advances a clock by `cost`, starting no earlier than `now`. Returns how far it is then ahead of `now`.
fn advance(clock: &AtomicU64, now: u64, cost: u64) -> u64 {
    let next = clock.load(Ordering::Relaxed).max(now).saturating_add(cost);
    clock.store(next, Ordering::Relaxed);
    next - now
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: Rate = Rate { messages: 10, bytes: 1000 };

    /// Sends `count` messages as fast as the meter allows, and returns the time that this takes.
    fn send(rate: Rate, count: u32, bytes: usize) -> Duration {
        let meter = Meter::default();
        let mut now = Duration::from_secs(1000);
        let begun = now;
        for _ in 0..count {
            now += meter.charge_at(rate, bytes, now).unwrap_or_default();
        }
        now - begun
    }

    #[test]
    fn a_burst_passes_and_a_flood_goes_at_the_rate() {
        assert_eq!(send(RATE, 20, 1), Duration::ZERO);
        assert_eq!(send(RATE, 120, 1), Duration::from_secs(10));
    }

    #[test]
    fn bytes_count_as_well_as_messages() {
        assert_eq!(send(RATE, 2, 1000), Duration::ZERO);
        assert_eq!(send(RATE, 7, 1000), Duration::from_secs(5));
    }

    #[test]
    fn without_a_limit_a_sender_never_waits() {
        assert_eq!(send(Rate::default(), 1000, usize::MAX), Duration::ZERO);
        assert!(!Meter::default().charge(Rate::default(), 1));
        assert_eq!(send(Rate { messages: 10, bytes: 0 }, 20, 1 << 40), Duration::ZERO);
    }

    #[test]
    fn the_burst_allowance_recovers_while_nothing_is_sent() {
        let meter = Meter::default();
        let start = Duration::from_secs(5);
        for _ in 0..20 {
            assert_eq!(meter.charge_at(RATE, 1, start), None);
        }
        assert_eq!(meter.charge_at(RATE, 1, start), Some(Duration::from_millis(100)));
        for _ in 0..20 {
            assert_eq!(meter.charge_at(RATE, 1, start + Duration::from_secs(3)), None);
        }
    }

    #[test]
    fn a_wait_is_returned_only_once() {
        let meter = Meter::default();
        let rate = Rate { messages: 1, bytes: 0 };
        assert!(!meter.charge(rate, 1) && meter.take_owed().is_none());
        while !meter.charge(rate, 1) {}
        assert!(meter.take_owed().is_some());
        assert!(meter.take_owed().is_none());
    }

    #[test]
    fn a_huge_message_does_not_overflow() {
        let meter = Meter::default();
        let rate = Rate { messages: 1, bytes: 1 };
        assert!(meter.charge_at(rate, usize::MAX, Duration::from_secs(1)).is_some());
        assert!(meter.charge_at(rate, usize::MAX, Duration::from_secs(2)).is_some());
    }
}
