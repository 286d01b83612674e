//! When a queue is full without `Rules::budgets_backlogs`. It then drops its oldest message, whatever its class.

use crate::queue::MESSAGE_OVERHEAD;
use crate::room::{Budget, QueueKind};
use crate::{Limits, Usage};

/// [`Limits::queue_bytes`] is lowered to what is left of the budget.
#[derive(Clone, Copy)]
pub(crate) struct LegacyRoom(Limits);

impl LegacyRoom {
    pub(crate) fn new(limits: Limits, Budget(left): Budget) -> Self {
        let queue_bytes = limits.queue_bytes.min(left.messages.saturating_mul(MESSAGE_OVERHEAD)).min(left.bytes);
        Self(Limits { queue_bytes, ..limits })
    }

    pub(crate) fn is_full(&self, load: Usage, kind: QueueKind) -> bool {
        let Self(limits) = self;
        let length = kind.lengths.map_or(u64::MAX, |count| limits.queue_messages.saturating_mul(count).max(1).into());
        let is_heavy = load.weight() >= limits.queue_bytes;
        let may_grow = kind.is_online || load.messages > length;
        load.messages >= length && (is_heavy || !may_grow)
    }

    /// Whether a stream's lane that had the load `before` must drop a message, now that it has taken one.
    pub(crate) fn lane_overflows(&self, load: Usage, before: Usage) -> bool {
        let Self(limits) = self;
        load.messages > limits.queue_messages.max(1).into() && load.weight() > limits.queue_bytes.max(before.weight())
    }
}
