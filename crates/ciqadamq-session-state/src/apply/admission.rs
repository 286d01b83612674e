//! Decides whether the store takes something.

use super::{Apply, LegacyRoom};
use crate::payloads::{COPY_BYTES, WHOLE};
use crate::room::{Budget, Closed, FAIR_SHARE, Room};
use crate::{Message, Overflow, QoS, Refusal, Retain, Usage};

/// The source of a [`Demand`], which decides the reserve that it may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quota {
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

/// What something adds to the store.
pub(super) struct Demand {
    pub(super) usage: Usage,
    pub(super) quota: Quota,
    pub(super) qos: QoS,
    /// It will not stay long, so it may use a second tenth of reserve that nothing else can fill.
    pub(super) is_for_online: bool,
}

impl Quota {
    /// Whether a publisher waits for the result.
    pub(super) fn has_publisher(self) -> bool {
        matches!(self, Self::Client | Self::Plugin)
    }
}

impl Demand {
    pub(super) fn new(usage: Usage, quota: Quota) -> Self {
        Self { usage, quota, qos: QoS::AtLeastOnce, is_for_online: false }
    }

    /// So many more queues hold a stored message.
    pub(super) fn of_copies(copies: usize, quota: Quota) -> Self {
        Self::new(Usage { messages: 0, bytes: copies as u64 * COPY_BYTES }, quota)
    }

    /// How far it may take the store over its limits.
    pub(super) fn reserve_tenths(&self) -> u64 {
        match self.quota {
            _ if self.is_for_online => 2,
            Quota::Delayed { .. } | Quota::Stored => 2,
            Quota::Plugin | Quota::Will | Quota::Event if self.qos != QoS::AtMostOnce => 1,
            _ => 0,
        }
    }
}

impl Apply<'_> {
    /// Makes room if the policy allows that. This may drop messages and end connections.
    pub(super) fn admit(&mut self, demand: &Demand) -> Result<(), Refusal> {
        if !self.data.rules.has_one_admission {
            return self.admit_by_size(demand);
        }
        let reserve = demand.reserve_tenths();
        if self.data.policy.overflow == Overflow::DropOldest && self.could_fit(demand) {
            // A new message that will wait takes the place of others before it takes a reserve.
            let is_lasting = !demand.is_for_online && (demand.quota.has_publisher() || demand.quota == Quota::Will);
            self.evict_for(demand, if is_lasting { 0 } else { reserve });
        }
        if self.fits(demand, reserve) { Ok(()) } else { Err(Refusal::StoreFull) }
    }

    pub(super) fn fits(&self, demand: &Demand, reserve_tenths: u64) -> bool {
        self.fits_beside(self.index.charged(self.data), demand.usage, reserve_tenths)
    }

    pub(super) fn fits_beside(&self, used: Usage, added: Usage, reserve_tenths: u64) -> bool {
        let fits = |used: u64, added: u64, limit: u64| {
            limit == 0 || added == 0 || used + added <= with_reserve(limit, reserve_tenths)
        };
        fits(used.messages, added.messages, self.limits.store_messages)
            && fits(used.bytes, added.bytes, self.limits.store_bytes)
    }

    /// Whether an empty store would take it.
    pub(super) fn could_fit(&self, demand: &Demand) -> bool {
        self.fits_beside(Usage::default(), demand.usage, 0)
    }

    /// The limits of the queues for the next message.
    pub(super) fn room(&self, quota: Quota) -> Room {
        let usage = self.index.charged(self.data);
        let budget = Budget::left(&self.limits, usage);
        if !self.data.rules.budgets_backlogs {
            return Room::Legacy(LegacyRoom::new(self.limits, budget));
        }
        let keeps_backend_input = self.data.rules.keeps_backend_input;
        // Queues that give way when the store is full need no earlier limit.
        let may_close = keeps_backend_input || self.data.policy.overflow == Overflow::Refuse;
        let is_accepted = matches!(quota, Quota::Delayed { .. } | Quota::Stored);
        let closed = if may_close && !is_accepted { self.closed_queues(usage) } else { Closed::None };
        Room::Limited { limits: self.limits, budget, closed, keeps_backend_input }
    }

    fn closed_queues(&self, usage: Usage) -> Closed {
        let ranking = &self.index.counts.ranking;
        if !ranking.is_backend_over_half() || usage.share(&self.limits) < WHOLE / 4 * 3 {
            return Closed::None;
        }
        // The backend's sum counts a message once for each queue, so the use of the store must confirm it.
        let is_nearly_full = usage.share(&self.limits) >= WHOLE / 8 * 7;
        let closes_all =
            self.data.rules.keeps_backend_input && is_nearly_full && ranking.has_backend_displaced_devices();
        if closes_all { Closed::Waiting } else { Closed::Large }
    }

    /// Applies the limits of a user's Retained Messages.
    pub(super) fn check_retained(&self, message: &Message, quota: Quota) -> Result<(), Refusal> {
        let Retain::Set { owner: Some(owner), .. } = &message.retain else { return Ok(()) };
        if !self.data.rules.limits_delayed_retained && matches!(quota, Quota::Delayed { .. }) {
            return Ok(());
        }
        let count_max = self.limits.retained_per_user as usize;
        let topics = self.index.retained_by_user.get(&owner.username);
        let is_own = topics.is_some_and(|topics| topics.contains(&message.topic));
        let replaced = self.data.retained.get(&message.topic).filter(|_| is_own);
        let is_counted_out = !is_own && count_max > 0 && topics.is_some_and(|topics| topics.len() >= count_max);
        let grows = replaced.is_none_or(|replaced| replaced.delivery.size < message.size.get());
        if is_counted_out || grows && self.owns_too_much(&owner.username) {
            return Err(Refusal::TooManyRetained);
        }
        Ok(())
    }

    /// A user's retained and delayed messages cannot be dropped, so together they stop growing as a backlog does.
    pub(super) fn owns_too_much(&self, username: &str) -> bool {
        let budget = Budget::left(&self.limits, self.index.charged(self.data));
        let owned = self.index.owned.get(username).filter(|_| self.data.rules.limits_owned_messages);
        owned.is_some_and(|owned| owned.share(&self.limits) >= FAIR_SHARE && budget.is_exceeded_by(*owned))
    }
}

pub(super) fn with_reserve(limit: u64, tenths: u64) -> u64 {
    limit.saturating_add(limit / 10 * tenths)
}
