//! Decides how many messages the reader of a work queue holds.
//!
//! The turns of the lanes, a sender's quota, the queue's length and a full store reach only the messages that wait in the
//! group. The window is therefore narrow wherever one of them would otherwise lose its effect.

use std::num::NonZeroU16;

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::{EVENT_PREFIX, Limits};

use super::QueueLimits;

/// With this many messages for each request, no request waits for a commit.
const MESSAGES_PER_REQUEST: u64 = 4;
/// A queue keeps at most this part more than its length.
const LENGTH_DIVISOR: u64 = 16;
/// One reader holds at most this part of the store.
const STORE_DIVISOR: u64 = 64;
/// The size of a text or an event with its properties, rounded up.
const USUAL_BYTES: u64 = 1024;

/// What the width of one queue's window depends on.
pub(super) struct Width<'a> {
    pub(super) filter: &'a str,
    pub(super) limits: QueueLimits,
    pub(super) store: Limits,
    pub(super) requests_max: u16,
}

impl Width<'_> {
    /// The settings that a reader has asked for, with the window that it gets.
    pub(super) fn narrow(&self, mut work: WorkSettings) -> WorkSettings {
        let allowed = self.most(work.is_ordered).max(MESSAGES_PER_REQUEST * u64::from(self.requests_max));
        let allowed = u16::try_from(allowed).ok().and_then(NonZeroU16::new).unwrap_or(NonZeroU16::MAX);
        work.fixed_window = work.fixed_window.map(|wanted| wanted.min(allowed));
        work
    }

    fn most(&self, is_ordered: bool) -> u64 {
        // Without order, one sender could fill the window, and pass its quota by as much. No event has a quota.
        if !is_ordered && !self.filter.starts_with(EVENT_PREFIX) {
            return 0;
        }
        let part = |limit: u64, divisor: u64| if limit == 0 { u64::MAX } else { limit / divisor };
        let of_length = part(self.limits.messages_max.map_or(0, Into::into), LENGTH_DIVISOR);
        let of_messages = part(self.store.messages_max(), STORE_DIVISOR);
        let of_bytes = part(self.store.store_bytes, STORE_DIVISOR * USUAL_BYTES);
        of_length.min(of_messages).min(of_bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;

    const NO_LIMITS: Limits = Limits {
        queue_messages: 0,
        queue_bytes: 0,
        store_messages: 0,
        store_bytes: 0,
        retained_per_user: 0,
        store_memory: ciqadamq_session_state::MemoryLimit::None,
    };

    fn window(filter: &str, is_ordered: bool, messages_max: u64, store: Limits) -> u16 {
        let work = WorkSettings { is_ordered, fixed_window: NonZeroU16::new(3200), ..WorkSettings::default() };
        let limits = QueueLimits { is_durable: true, messages_max: NonZeroU64::new(messages_max) };
        Width { filter, limits, store, requests_max: 16 }.narrow(work).fixed_window.unwrap().get()
    }

    #[test]
    fn only_texts_need_order_for_a_wide_window() {
        assert_eq!(window("chatsync/+", true, 0, NO_LIMITS), 3200);
        assert_eq!(window("chatsync/+", false, 0, NO_LIMITS), 64);
        assert_eq!(window("$events/delivered/+", false, 0, NO_LIMITS), 3200);
    }

    #[test]
    fn a_short_queue_and_a_small_store_narrow_the_window_down_to_four_for_each_request() {
        assert_eq!([1, 16_000, 1_000_000].map(|length| window("a", true, length, NO_LIMITS)), [64, 1000, 3200]);
        assert_eq!(window("a", true, 0, Limits { store_messages: 64_000, ..NO_LIMITS }), 1000);
        assert_eq!(window("a", true, 0, Limits { store_bytes: 64 << 20, ..NO_LIMITS }), 1024);
        assert_eq!(window("a", true, 0, Limits { store_messages: 2_000_000, store_bytes: 2 << 30, ..NO_LIMITS }), 3200);
    }
}
