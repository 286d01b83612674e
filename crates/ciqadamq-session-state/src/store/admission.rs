//! Decides whether the store takes something, and defines the thresholds at which its rules change.

use super::eviction::evict_for;
use super::legacy::{LegacyRoom, admit_by_size};
use super::outlived::drop_outlived_events;
use super::room::{Budget, Closed, FAIR_SHARE, Room};
use super::usage::WHOLE;
use crate::apply::Apply;
use crate::{Blob, Limits, MemoryLimit, MemoryUse, Overflow, PayloadId, QoS, Refusal, Usage};

/// From this part of the store on, the backend's queues are held to their share.
const CROWDED: u64 = WHOLE / 4 * 3;
/// From this part of the store on, even the backend's small queues may refuse messages.
const NEARLY_FULL: u64 = WHOLE / 8 * 7;

/// The source of a [`Demand`], which decides the reserve that it may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quota {
    /// A client, which learns of a refusal and can try again.
    Client,
    /// The API or a plugin, which may have no publisher that could.
    Plugin,
    Will,
    Event,
    /// A delayed message that is due. It replaces its stored form, which has this size.
    Delayed {
        size: u32,
    },
    /// Further copies of stored messages, and the content of a backup.
    Stored,
}

/// The messages and bytes that something would add to the store.
pub(crate) struct Demand {
    pub(crate) usage: Usage,
    pub(crate) quota: Quota,
    pub(crate) qos: QoS,
    /// Whether all recipients are online. The message will then not stay long, so it may use a second tenth of reserve
    /// that nothing else can fill.
    pub(crate) is_for_online: bool,
}

impl Quota {
    /// Whether a publisher waits for the result.
    pub(crate) fn has_publisher(self) -> bool {
        matches!(self, Self::Client | Self::Plugin)
    }
}

impl Demand {
    pub(crate) fn new(usage: Usage, quota: Quota) -> Self {
        Self { usage, quota, qos: QoS::AtLeastOnce, is_for_online: false }
    }

    /// The demand of this many further copies of a stored message.
    pub(crate) fn of_copies(copies: usize, quota: Quota) -> Self {
        Self::new(Usage::of_copies(copies as u64), quota)
    }

    /// How far the demand may take the store over its limits, in tenths of them.
    pub(crate) fn reserve_tenths(&self) -> u64 {
        match self.quota {
            _ if self.is_for_online => 2,
            Quota::Delayed { .. } | Quota::Stored => 2,
            Quota::Plugin | Quota::Will | Quota::Event if self.qos != QoS::AtMostOnce => 1,
            _ => 0,
        }
    }
}

/// Makes room if the policy allows that. This may drop messages and end connections.
pub(crate) fn admit(cx: &mut Apply<'_>, demand: &Demand) -> Result<(), Refusal> {
    if !cx.data.rules.has_one_admission {
        return admit_by_size(cx, demand);
    }
    let reserve = demand.reserve_tenths();
    drop_outlived_events(cx, demand);
    // A new message that will wait for a long time drops older ones, and leaves the reserve free.
    let is_lasting = !demand.is_for_online && (demand.quota.has_publisher() || demand.quota == Quota::Will);
    let preferred = if is_lasting { 0 } else { reserve };
    let has_room = fits(cx, demand, preferred) || evict_for(cx, demand, preferred) || fits(cx, demand, reserve);
    if has_room && fits_derived_limit(cx, demand) { Ok(()) } else { Err(Refusal::StoreFull) }
}

/// This limit is apart from [`fits`], because the store drops nothing for it.
fn fits_derived_limit(cx: &Apply<'_>, demand: &Demand) -> bool {
    let MemoryLimit::Derived(limit) = cx.limits.store_memory else { return true };
    let used = cx.index.memory_use(cx.data).against(cx.limits.store_memory);
    fits_limit(used, demand.usage.memory, with_reserve(limit, demand.reserve_tenths()))
}

fn fits_limit(used: u64, added: u64, limit: u64) -> bool {
    limit == 0 || added == 0 || used + added <= limit
}

pub(crate) fn fits(cx: &Apply<'_>, demand: &Demand, reserve_tenths: u64) -> bool {
    fits_beside(cx, cx.index.charged(cx.data), demand.usage, reserve_tenths)
}

pub(crate) fn fits_beside(cx: &Apply<'_>, used: Usage, added: Usage, reserve_tenths: u64) -> bool {
    let limits = cx.limits.of_store().map(|limit| with_reserve(limit, reserve_tenths));
    fits_limit(used.messages, added.messages, limits.messages)
        && fits_limit(used.bytes, added.bytes, limits.bytes)
        && fits_limit(used.memory, added.memory, limits.memory)
}

/// Whether the store is beyond the largest reserve of any limit, also of a derived one, if `excused` does not count.
/// In a store that drops, only the messages have a reserve, because it would drop them for the excess of the sessions too.
pub(crate) fn exceeds_reserve(cx: &Apply<'_>, excused: Usage) -> bool {
    let parts = cx.index.memory_use(cx.data);
    let messages = Usage { memory: parts.messages, ..cx.index.charged(cx.data) }.zip(excused, u64::saturating_sub);
    let without_reserve = |amount: u64| amount - amount / 6;
    let with_sessions = |messages: u64| MemoryUse { messages, ..parts }.against(cx.limits.store_memory);
    let drops = cx.data.settings.overflow == Overflow::DropOldest && cx.limits.store_memory.configured_bytes() > 0;
    let memory = match drops {
        true => with_sessions(without_reserve(messages.memory)),
        false => without_reserve(with_sessions(messages.memory)),
    };
    let used = Usage { memory, ..messages.map(without_reserve) };
    let limits = Usage { memory: cx.limits.store_memory.bytes(), ..cx.limits.of_store() };
    used.zip(limits, |used, limit| if limit == 0 { 0 } else { used.saturating_sub(limit) }) != Usage::default()
}

/// Whether a store without messages would take it.
pub(super) fn could_fit(cx: &Apply<'_>, demand: &Demand) -> bool {
    let MemoryUse { sessions, keys, .. } = cx.index.memory_use(cx.data);
    fits_beside(cx, Usage { memory: sessions + keys, ..Usage::default() }, demand.usage, 0)
}

/// The limits of the queues for the next message.
pub(crate) fn room(cx: &Apply<'_>, quota: Quota) -> Room {
    let usage = cx.index.charged(cx.data);
    let budget = Budget::left(&cx.limits, usage);
    if !cx.data.rules.budgets_backlogs {
        return Room::Legacy(LegacyRoom::new(cx.limits, budget));
    }
    // Under `DropOldest`, a full store drops from the backend's queues in version 4, so they need not refuse earlier.
    let may_close = cx.data.rules.keeps_backend_input || cx.data.settings.overflow == Overflow::Refuse;
    let is_accepted = matches!(quota, Quota::Delayed { .. } | Quota::Stored);
    let closed = if may_close && !is_accepted { closed_queues(cx, usage) } else { Closed::None };
    Room::Limited { limits: cx.limits, budget, closed, rules: cx.data.rules }
}

fn closed_queues(cx: &Apply<'_>, usage: Usage) -> Closed {
    if usage.share(&cx.limits) < CROWDED {
        return Closed::None;
    }
    let (ranking, unqueued) = (&cx.index.counts.ranking, cx.index.unqueued(cx.data));
    if !ranking.is_backend_over_half(unqueued) {
        return Closed::None;
    }
    // The backend's sum counts a message once for each queue, so the use of the store must confirm it.
    let is_nearly_full = usage.share(&cx.limits) >= NEARLY_FULL;
    let closes_all =
        cx.data.rules.keeps_backend_input && is_nearly_full && ranking.has_backend_displaced_devices(unqueued);
    if closes_all { Closed::Waiting } else { Closed::Large }
}

/// A user's retained and delayed messages cannot be dropped, so together they stop growing as a backlog does.
pub(crate) fn owns_too_much(cx: &Apply<'_>, username: &str) -> bool {
    let budget = Budget::left(&cx.limits, cx.index.charged(cx.data));
    let owned = cx.index.accounts.owned(username).filter(|_| cx.data.rules.limits_owned_messages);
    owned.is_some_and(|owned| owned.share(&cx.limits) >= FAIR_SHARE && budget.is_exceeded_by(owned))
}

/// Hands content to the driver. The caller owns one reference.
pub(crate) fn store(cx: &mut Apply<'_>, content: &Blob, size: u32) -> PayloadId {
    let id = PayloadId(cx.data.next_id());
    cx.index.payloads.hold(id, size);
    cx.out.effects.stored.push((id, content.clone()));
    id
}

pub(crate) fn with_reserve(limit: u64, tenths: u64) -> u64 {
    limit.saturating_add(limit / 10 * tenths)
}

/// The amounts at which the store's rules change. Each is reached by its messages, its bytes or its memory. An amount is
/// 0 if the store has no such limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thresholds {
    /// A queue of this size is large.
    pub large_queue: Usage,
    /// The amount that the backend's queues may hold together in a crowded store.
    pub backend_share: Usage,
    /// From here on, large queues stop growing.
    pub crowded: Usage,
    /// If the backend's queues hold this much, its small ones refuse too.
    pub nearly_full: Usage,
    /// The end of the reserve for messages without a publisher.
    pub reserve: Usage,
    /// The end of the reserve for online recipients.
    pub online_reserve: Usage,
}

impl Limits {
    /// The thresholds of a store with these limits.
    pub fn thresholds(&self) -> Thresholds {
        let each = |of: &dyn Fn(u64) -> u64| self.of_store().map(of);
        let part = |part: u64| each(&|limit| (u128::from(limit) * u128::from(part)).div_ceil(WHOLE.into()) as u64);
        Thresholds {
            large_queue: part(FAIR_SHARE),
            backend_share: part(WHOLE / 2),
            crowded: part(CROWDED),
            nearly_full: part(NEARLY_FULL),
            reserve: each(&|limit| with_reserve(limit, 1)),
            online_reserve: each(&|limit| with_reserve(limit, 2)),
        }
    }
}
