//! Decides which claims have a permit, and which one is next. It has no lock, and reads no clock.
//!
//! Each [`Part`] of the pool has a *lane* with its own capacity. Small and large claims are apart, so a batch of texts never
//! waits for pictures. Uploads and complete messages are apart too, because an upload lasts as long as its sender's link
//! needs. The phones' photos would otherwise pile up in memory behind one distant backend.
//!
//! The claims of a lane take turns by their bytes, as in weighted fair queueing. Each gets a *finish*, which is the lane's
//! virtual time plus its cost, and the lowest finish is next. A picture of 300 kB therefore passes a hundred waiting
//! requests of 4 MB. Each permit advances the virtual time, so those requests cannot be passed for ever.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::claim::Claim;

/// The capacities of the lanes are multiples of the node's memory divided by this.
const MEMORY_DIVISOR: u64 = 32;
/// The log makes further copies of the one entry that it is writing. At its peak, a large message takes up to this
/// multiple of its cost.
const PEAK_FACTOR: u64 = 3;

/// What the pool still admits during the memory alarm. The lanes then give out one permit at a time, except to small uploads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restriction {
    /// A large message passes only if it fits into this much memory at its peak.
    pub free_bytes: u64,
    /// Whether a large body may still be read. One that is in memory already does not depend on this.
    pub takes_uploads: bool,
}

/// `W` wakes the task of a waiting claim.
pub(crate) struct Ledger<W> {
    lanes: [Lane<W>; Part::ALL.len()],
    restriction: Option<Restriction>,
    /// See [`crate::MemoryPool::hold_large_messages`].
    pub(crate) holds_large_messages: bool,
    last_ticket: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    SmallMessages,
    LargeMessages,
    SmallUploads,
    LargeUploads,
}

/// The memory of one permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) part: Part,
    pub(crate) cost: usize,
}

/// The place of a waiting claim in its lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    finish: u64,
    ticket: u64,
}

/// A claim that has got its permit after a wait.
pub(crate) struct Grant<W> {
    pub(crate) waker: W,
    pub(crate) waited: Duration,
}

struct Lane<W> {
    capacity: usize,
    used: usize,
    waiting: BTreeMap<Place, Waiter<W>>,
    /// The bytes that each waiting claim would have got by now, if all were served at the same rate.
    virtual_time: u64,
}

struct Waiter<W> {
    claim: Claim,
    since: Instant,
    waker: W,
}

impl Part {
    pub(crate) const ALL: [Self; 4] =
        [Self::SmallMessages, Self::LargeMessages, Self::SmallUploads, Self::LargeUploads];

    fn capacity(self, memory_bytes: u64) -> usize {
        let units = match self {
            Self::SmallMessages | Self::SmallUploads => 1,
            Self::LargeMessages => 2,
            Self::LargeUploads => 3,
        };
        usize::try_from(memory_bytes / MEMORY_DIVISOR * units).unwrap_or(usize::MAX)
    }
}

impl Share {
    pub(crate) fn of(claim: Claim) -> Self {
        let part = match (claim.is_upload, claim.is_small()) {
            (false, true) => Part::SmallMessages,
            (false, false) => Part::LargeMessages,
            (true, true) => Part::SmallUploads,
            (true, false) => Part::LargeUploads,
        };
        Self { part, cost: claim.cost() }
    }
}

impl<W> Ledger<W> {
    pub(crate) fn new(memory_bytes: u64) -> Self {
        let lane = |_| Lane { capacity: 0, used: 0, waiting: BTreeMap::new(), virtual_time: 0 };
        let mut ledger =
            Self { lanes: Part::ALL.map(lane), restriction: None, holds_large_messages: false, last_ticket: 0 };
        ledger.configure(memory_bytes, None);
        ledger
    }

    /// Takes the node's memory limit, and the restriction of its alarm. Call [`Self::next_grant`] afterwards.
    pub(crate) fn configure(&mut self, memory_bytes: u64, restriction: Option<Restriction>) {
        for part in Part::ALL {
            self.lane_mut(part).capacity = part.capacity(memory_bytes);
        }
        self.restriction = restriction;
    }

    pub(crate) fn restriction(&self) -> Option<Restriction> {
        self.restriction
    }

    /// Whether the claim gets its permit once the others have ended. That is false only during the alarm.
    pub(crate) fn admits(&self, claim: Claim) -> bool {
        let Some(restriction) = self.restriction.filter(|_| !claim.is_small()) else { return true };
        let fits = (claim.cost_when_complete() as u64).saturating_mul(PEAK_FACTOR) <= restriction.free_bytes;
        fits && (restriction.takes_uploads || !claim.is_upload)
    }

    /// Gives the claim its permit, unless it would have to wait.
    pub(crate) fn try_take(&mut self, claim: Claim) -> bool {
        let share = Share::of(claim);
        let is_next = self.admits(claim) && self.has_room(share) && self.next_waiter(share.part).is_none();
        if is_next {
            self.take(share);
        }
        is_next
    }

    /// Counts memory that is in use already, even beyond the capacity.
    pub(crate) fn take(&mut self, share: Share) {
        self.lane_mut(share.part).used += share.cost;
    }

    /// Ends a permit, or a part of it. Call [`Self::next_grant`] afterwards.
    pub(crate) fn release(&mut self, share: Share) {
        self.lane_mut(share.part).used -= share.cost;
    }

    /// Lets a claim wait. Call [`Self::next_grant`] afterwards, because it may have passed a claim that does not fit.
    pub(crate) fn enqueue(&mut self, claim: Claim, waker: W, now: Instant) -> Place {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let lane = self.lane_mut(Share::of(claim).part);
        let place = Place { finish: lane.virtual_time.saturating_add(claim.cost() as u64), ticket };
        lane.waiting.insert(place, Waiter { claim, since: now, waker });
        place
    }

    /// The waker of a claim that still waits. `None` means that it has its permit.
    pub(crate) fn waker_mut(&mut self, part: Part, place: Place) -> Option<&mut W> {
        self.lane_mut(part).waiting.get_mut(&place).map(|waiter| &mut waiter.waker)
    }

    /// Withdraws a claim, and returns how long it has waited. `None` means that it has its permit, which must be
    /// released. Call [`Self::next_grant`] afterwards.
    pub(crate) fn withdraw(&mut self, part: Part, place: Place, now: Instant) -> Option<Duration> {
        let waiter = self.lane_mut(part).waiting.remove(&place)?;
        Some(now.saturating_duration_since(waiter.since))
    }

    /// Gives the next waiting claim of a lane its permit, if there is room for it.
    pub(crate) fn next_grant(&mut self, part: Part, now: Instant) -> Option<Grant<W>> {
        let (place, share) = self.next_waiter(part).filter(|(_, share)| self.has_room(*share))?;
        self.take(share);
        let lane = self.lane_mut(part);
        let step = share.cost.div_ceil(lane.waiting.len()) as u64;
        // The limit keeps a claim that has waited alone from moving the time past those that came just after it.
        lane.virtual_time = place.finish.min(lane.virtual_time + step).max(lane.virtual_time);
        let waiter = lane.waiting.remove(&place)?;
        Some(Grant { waker: waiter.waker, waited: now.saturating_duration_since(waiter.since) })
    }

    pub(crate) fn has_waiters(&self, part: Part) -> bool {
        !self.lane(part).waiting.is_empty()
    }

    pub(crate) fn is_overdrawn(&self, part: Part) -> bool {
        self.lane(part).used > self.lane(part).capacity
    }

    pub(crate) fn waiting(&self) -> usize {
        self.lanes.iter().map(|lane| lane.waiting.len()).sum()
    }

    pub(crate) fn wakers(&self) -> impl Iterator<Item = &W> {
        self.lanes.iter().flat_map(|lane| lane.waiting.values()).map(|waiter| &waiter.waker)
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.lanes.iter().map(|lane| lane.used).sum()
    }

    pub(crate) fn capacity(&self, part: Part) -> usize {
        self.lane(part).capacity
    }

    /// The first waiting claim that the restriction admits.
    fn next_waiter(&self, part: Part) -> Option<(Place, Share)> {
        let (place, waiter) = self.lane(part).waiting.iter().find(|(_, waiter)| self.admits(waiter.claim))?;
        Some((*place, Share::of(waiter.claim)))
    }

    /// One claim may overdraw an empty lane, so that every legal message can pass.
    fn has_room(&self, share: Share) -> bool {
        if self.holds_large_messages && share.part == Part::LargeMessages {
            return false;
        }
        let lane = self.lane(share.part);
        // One slow sender would otherwise stop all batches of texts during the alarm.
        let takes_several = self.restriction.is_none() || share.part == Part::SmallUploads;
        lane.used == 0 || (takes_several && lane.used.saturating_add(share.cost) <= lane.capacity)
    }

    fn lane(&self, part: Part) -> &Lane<W> {
        &self.lanes[part as usize]
    }

    fn lane_mut(&mut self, part: Part) -> &mut Lane<W> {
        &mut self.lanes[part as usize]
    }
}
