//! Decides when a queue is full, and which message it then drops.

use super::legacy::LegacyRoom;
use super::memory::{MESSAGE_MEMORY, SLOT_MEMORY};
use super::usage::WHOLE;
use crate::queue::Backlog;
use crate::rules::Rules;
use crate::sessions::QueueRef;
use crate::{Delivery, Limits, QoS, Usage};

/// The part of the store that one queue, one window or one user may have before it counts as too large.
pub(crate) const FAIR_SHARE: u64 = WHOLE / 16;

/// The limits of all queues, while one message enters them.
#[derive(Clone, Copy)]
pub(crate) enum Room {
    Unlimited,
    Legacy(LegacyRoom),
    Limited { limits: Limits, budget: Budget, closed: Closed, rules: Rules },
}

/// Which of the backend's queues take no more messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closed {
    None,
    /// The queues with a fair share of the store.
    Large,
    /// The queues in which a message would wait.
    Waiting,
}

/// The free part of three quarters of the store.
///
/// A backlog grows only while it is smaller than this. The largest ones therefore stop first, and leave room for
/// others.
#[derive(Clone, Copy)]
pub(crate) struct Budget(pub(crate) Usage);

/// The properties that the limits of a queue depend on.
#[derive(Clone, Copy)]
pub(crate) struct QueueKind {
    /// Its length limit, in units of [`Limits::queue_messages`]. `None` if it has only limits of its own.
    pub(crate) lengths: Option<u32>,
    /// Whether a client reads the queue. It may then grow beyond that length, up to [`Limits::queue_bytes`].
    pub(crate) is_online: bool,
    /// Whether the queue holds the backend's input, which does not share the budget.
    pub(crate) is_backend: bool,
    /// Whether the queue has `reject-publish`.
    pub(crate) is_rejecting: bool,
}

impl QueueKind {
    pub(crate) fn of_device(is_online: bool) -> Self {
        Self { lengths: Some(1), is_online, is_backend: false, is_rejecting: false }
    }
}

impl Budget {
    pub(crate) fn left(limits: &Limits, used: Usage) -> Self {
        let left = |limit: u64, used: u64| if limit == 0 { u64::MAX } else { (limit / 4 * 3).saturating_sub(used) };
        Self(limits.of_store().zip(used, left))
    }

    pub(crate) fn is_exceeded_by(self, load: Usage) -> bool {
        load.messages >= self.0.messages || load.bytes >= self.0.bytes || load.memory >= self.0.memory
    }
}

impl Room {
    /// Whether a queue with this load must drop a message to take another.
    ///
    /// A queue can pass its length limit only online. It then keeps the byte limit, also if the connection breaks.
    pub(crate) fn is_full(&self, load: Usage, kind: QueueKind) -> bool {
        let (limits, budget) = match self {
            Self::Unlimited => return false,
            Self::Legacy(room) => return room.is_full(load, kind),
            Self::Limited { limits, budget, .. } => (limits, budget),
        };
        let length = kind.lengths.map_or(u64::MAX, |count| limits.queue_messages.saturating_mul(count).max(1).into());
        let is_long = load.messages >= length;
        let is_heavy = load.weight() >= limits.queue_bytes;
        let may_grow = kind.is_online || load.messages > length;
        if kind.is_backend {
            return is_long && is_heavy;
        }
        let is_backlog = || is_long || is_heavy || load.share(limits) >= FAIR_SHARE;
        is_long && (is_heavy || !may_grow) || load.messages > 0 && budget.is_exceeded_by(load) && is_backlog()
    }

    /// Whether one of the backend's queues refuses new messages, so that it does not take the rest of the store.
    pub(crate) fn is_closed(&self, queue: QueueRef<'_>) -> bool {
        let Self::Limited { limits, closed, rules, .. } = self else { return false };
        if *closed == Closed::None || !queue.kind().is_backend {
            return false;
        }
        let repeats = queue.backlog().repeats(*rules);
        let mut load = queue.share().map_or(queue.backlog().load(), |share| share.load()) - repeats.all;
        let drops_events = rules.keeps_backend_input && !self.keeps_rejecting(queue.kind());
        if let Some(share) = queue.share().filter(|_| drops_events) {
            load -= share.events() - repeats.events;
        }
        let would_wait = load.messages > 0 || !queue.has_consumer();
        load.share(limits) >= FAIR_SHARE || *closed == Closed::Waiting && would_wait
    }

    /// Whether a queue drops nothing for lack of room.
    pub(crate) fn keeps_all(&self, kind: QueueKind) -> bool {
        kind.is_backend && matches!(self, Self::Limited { rules, .. } if rules.keeps_backend_input)
            || self.keeps_rejecting(kind)
    }

    /// Whether a queue drops nothing, not even events, because it has asked to refuse messages instead.
    pub(crate) fn keeps_rejecting(&self, kind: QueueKind) -> bool {
        kind.is_rejecting && matches!(self, Self::Limited { rules, .. } if rules.keeps_rejecting_queues)
    }

    /// Whether all queues of a user together have stopped growing, as one backlog would.
    pub(crate) fn is_user_full(&self, load: Usage) -> bool {
        let Self::Limited { limits, budget, .. } = self else { return false };
        load.share(limits) >= FAIR_SHARE && budget.is_exceeded_by(load)
    }

    /// The limits for a message that no queue has refused.
    pub(crate) fn without_refusals(mut self) -> Self {
        if let Self::Limited { closed, .. } = &mut self {
            *closed = Closed::None;
        }
        self
    }

    /// Adds a message behind those of its priority, and returns what was dropped, which may include that message.
    ///
    /// A queue can be over its limit, because the limit varies. It then keeps its size and does not grow.
    pub(crate) fn push(&self, backlog: &mut Backlog, delivery: Delivery, kind: QueueKind) -> Vec<Delivery> {
        let mut dropped = Vec::new();
        let before = backlog.bytes();
        let may_drop = !self.keeps_all(kind);
        while may_drop && before - backlog.bytes() < delivery.size.into() && self.is_full(backlog.load(), kind) {
            let older = match self {
                _ if delivery.qos == QoS::AtMostOnce => None,
                Self::Legacy(_) => backlog.pop(),
                _ => backlog.drop_one(delivery.class()),
            };
            let Some(older) = older else {
                dropped.push(delivery);
                return dropped;
            };
            dropped.push(older);
        }
        match self {
            _ if delivery.level() == 0 => backlog.insert(backlog.items().len(), delivery),
            Self::Limited { rules, .. } => backlog.append_in_order(delivery, *rules),
            _ => backlog.insert_in_order(delivery),
        }
        dropped
    }

    /// Applies the limit to a queue that had the load `before`, and has taken messages at their places.
    pub(crate) fn trim(&self, backlog: &mut Backlog, before: Usage, kind: QueueKind) -> Vec<Delivery> {
        if !matches!(self, Self::Limited { .. }) || self.keeps_all(kind) {
            return Vec::new();
        }
        backlog.drop_while(|load| {
            let has_grown = load.messages > before.messages || load.bytes > before.bytes;
            // As in `push`, the last message may take the queue over the limit.
            let average = load.bytes.checked_div(load.messages).unwrap_or(0);
            let without_one = Usage::new(load.messages.saturating_sub(1), load.bytes - average);
            has_grown && self.is_full(without_one, kind)
        })
    }
}

/// The most messages and bytes that a window may hold. Nothing can be dropped from a connection's window.
pub(crate) fn window_max(limits: &Limits) -> Usage {
    let part = |limit: u64| if limit == 0 { u64::MAX } else { (limit / (WHOLE / FAIR_SHARE)).max(1) };
    let Usage { messages, bytes, memory } = limits.of_store().map(part);
    Usage::new(messages.min((memory / (MESSAGE_MEMORY + SLOT_MEMORY)).max(1)), bytes)
}
