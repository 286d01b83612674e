//! Sizes the writes and the kernel's queue by how fast the socket takes bytes. No I/O and no clock.
//!
//! A response such as PUBACK waits behind the batch that is being written, and behind what the kernel has not
//! transmitted yet. Each holds about a quarter of a second of traffic.

use crate::transfer::SMALL_BYTES;

pub(crate) type Millis = u64;

const PERIOD: Millis = 1000;
pub(crate) const BYTES_MIN: usize = 4 * 1024;
/// The highest limit for the kernel's send queue. It keeps a fast link busy between two writes, and more would only
/// cost memory when the client stops reading.
const KERNEL_BYTES_MAX: usize = 256 * 1024;
/// The bytes that may wait are a period's bytes divided by this. Waiting bytes count as written, so a larger fraction
/// would make the allowance keep growing.
const SHARE: usize = 4;

#[derive(Default)]
pub(crate) struct Batching {
    period_start: Millis,
    written: usize,
    written_before: usize,
    /// The limit that is set in the kernel, or 0 if none is set.
    kernel_limit: usize,
    saves_memory: bool,
}

impl Batching {
    /// Returns the size of the next batch. Call it when the socket has taken the previous batch.
    #[inline]
    pub(crate) fn batch_bytes(&mut self, now: Millis) -> usize {
        self.advance(now);
        self.allowance()
    }

    /// The size of the next piece of a shared payload. A socket has room while the kernel holds less than half its limit,
    /// and a piece fills the other half.
    pub(crate) fn piece_bytes(&self) -> usize {
        (self.kernel_limit / 2).max(SMALL_BYTES)
    }

    /// Counts a write, and returns the kernel's new limit if that must change. The limit is a power of four, so that it
    /// rarely changes.
    pub(crate) fn count(&mut self, bytes: usize, now: Millis) -> Option<usize> {
        self.advance(now);
        self.written = self.written.saturating_add(bytes);
        self.adjust_kernel_limit()
    }

    /// Limits the batches and the kernel's queue to one small piece, or ends that. Returns the kernel's new limit if that
    /// must change.
    #[inline]
    pub(crate) fn save_memory(&mut self, saves_memory: bool) -> Option<usize> {
        self.saves_memory = saves_memory;
        if saves_memory && self.kernel_limit > SMALL_BYTES { self.adjust_kernel_limit() } else { None }
    }

    fn adjust_kernel_limit(&mut self) -> Option<usize> {
        let limit = 1 << (self.allowance().min(KERNEL_BYTES_MAX).ilog2() & !1);
        (std::mem::replace(&mut self.kernel_limit, limit) != limit).then_some(limit)
    }

    #[inline]
    fn advance(&mut self, now: Millis) {
        let elapsed = now.saturating_sub(self.period_start);
        if elapsed >= PERIOD {
            self.written_before = self.written / (elapsed / PERIOD) as usize;
            self.written = 0;
            self.period_start = now;
        }
    }

    #[inline]
    fn allowance(&self) -> usize {
        let by_speed = BYTES_MIN + self.written.max(self.written_before) / SHARE;
        if self.saves_memory { by_speed.min(SMALL_BYTES) } else { by_speed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes for ten seconds to a link of this many bytes a second. Returns the last batch size and all kernel limits.
    fn saturate(rate: usize) -> (usize, Vec<usize>) {
        let mut batching = Batching::default();
        let mut limits = Vec::new();
        let mut total = 0;
        let mut batch = 0;
        while total < 10 * rate {
            let now = (total * 1000 / rate) as Millis;
            batch = batching.batch_bytes(now).min(128 * 1024);
            total += batch;
            limits.extend(batching.count(batch, now));
        }
        (batch, limits)
    }

    #[test]
    fn a_slow_link_gets_small_batches_and_a_short_queue() {
        let (batch, limits) = saturate(16_000);
        assert!(batch < 10_000, "{batch}");
        assert_eq!(limits, [4096]);
    }

    #[test]
    fn a_shortage_of_memory_shortens_the_queue_of_a_fast_link_until_it_ends() {
        let mut batching = Batching::default();
        assert_eq!(batching.count(10_000_000, 0), Some(KERNEL_BYTES_MAX));
        assert_eq!([true, true].map(|saves| batching.save_memory(saves)), [Some(SMALL_BYTES), None]);
        assert_eq!([batching.batch_bytes(0), batching.piece_bytes()], [SMALL_BYTES; 2]);
        batching.save_memory(false);
        assert_eq!(batching.count(1, 0), Some(KERNEL_BYTES_MAX));
    }

    #[test]
    fn a_fast_link_gets_full_batches_after_a_few_system_calls() {
        let (batch, limits) = saturate(100_000_000);
        assert_eq!(batch, 128 * 1024);
        assert!(limits.len() <= 4 && limits.last() == Some(&KERNEL_BYTES_MAX), "{limits:?}");
    }
}
