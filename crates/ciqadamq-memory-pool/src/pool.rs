//! The ledger behind a lock, with permits that end when they are dropped.

#[cfg(test)]
mod tests;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use prometheus::Registry;

use crate::claim::{Claim, cost_of};
use crate::ledger::{Ledger, Part, Place, Restriction, Share};
use crate::metrics::{self, Metrics};

/// The memory for a node's messages on their way in.
pub struct MemoryPool {
    ledger: Mutex<Ledger<Waker>>,
    metrics: Metrics,
}

/// The right to hold a message or a request in memory, until this is dropped.
#[must_use]
pub struct Permit {
    pool: Arc<MemoryPool>,
    share: Share,
}

/// A claim that waits for its permit. Dropping it withdraws the claim.
///
/// Its task is also woken when the memory alarm begins or ends, so that it can tell its client.
#[must_use]
pub struct Reservation {
    pool: Arc<MemoryPool>,
    claim: Claim,
    /// `None` once the permit has been handed out.
    place: Option<Place>,
}

impl MemoryPool {
    /// Creates the pool of a node with this memory limit, and registers its metrics.
    ///
    /// # Errors
    /// If the registry has those metrics already.
    pub fn new(memory_bytes: u64, registry: &Registry) -> prometheus::Result<Arc<Self>> {
        let ledger = Mutex::new(Ledger::new(memory_bytes));
        let pool = Arc::new(Self { ledger, metrics: Metrics::register(registry)? });
        metrics::register_gauges(&pool, registry)?;
        Ok(pool)
    }

    /// Follows the node's memory limit, which can change while it runs. `restriction` is set during the memory alarm.
    pub fn configure(&self, memory_bytes: u64, restriction: Option<Restriction>) {
        let mut ledger = self.ledger.lock();
        let has_changed = ledger.restriction().is_some() != restriction.is_some();
        ledger.configure(memory_bytes, restriction);
        if has_changed {
            ledger.wakers().for_each(Waker::wake_by_ref);
        }
        for part in Part::ALL {
            self.grant(&mut ledger, part);
        }
    }

    /// Lets the large complete messages wait, as if their part were full. The caller must end that within seconds.
    pub fn hold_large_messages(&self, is_held: bool) {
        let mut ledger = self.ledger.lock();
        ledger.holds_large_messages = is_held;
        self.grant(&mut ledger, Part::LargeMessages);
    }

    /// Returns a permit, unless the claim would have to wait for it.
    #[inline]
    pub fn try_reserve(self: &Arc<Self>, claim: Claim) -> Option<Permit> {
        let is_granted = self.ledger.lock().try_take(claim);
        is_granted.then(|| Permit { pool: self.clone(), share: Share::of(claim) })
    }

    /// Returns a permit, or else the claim's place in the queue.
    #[inline]
    pub fn reserve(self: &Arc<Self>, claim: Claim) -> Result<Permit, Reservation> {
        self.try_reserve(claim).ok_or_else(|| self.enqueue(claim))
    }

    /// Waits for a permit. The wait has no limit, so the caller must set one.
    pub async fn acquire(self: &Arc<Self>, claim: Claim) -> Permit {
        match self.reserve(claim) {
            Ok(permit) => permit,
            Err(reservation) => reservation.await,
        }
    }

    /// Counts a message that can neither wait nor be refused, even beyond the limit. Other claims then wait for it.
    pub fn overdraw(self: &Arc<Self>, claim: Claim) -> Permit {
        let share = Share::of(claim);
        self.ledger.lock().take(share);
        Permit { pool: self.clone(), share }
    }

    /// Whether a claim gets its permit once the others have ended. That is false only during the memory alarm.
    pub fn admits(&self, claim: Claim) -> bool {
        self.ledger.lock().admits(claim)
    }

    /// Counts a request that was refused or closed for lack of room.
    pub fn count_refusal(&self) {
        self.metrics.refusals.inc();
    }

    /// The cost of all permits.
    pub fn used_bytes(&self) -> usize {
        self.ledger.lock().used_bytes()
    }

    /// The part of the pool that is for the uploads of small requests.
    pub fn small_upload_capacity(&self) -> usize {
        self.ledger.lock().capacity(Part::SmallUploads)
    }

    pub(crate) fn capacity(&self) -> usize {
        let ledger = self.ledger.lock();
        Part::ALL.into_iter().map(|part| ledger.capacity(part)).sum()
    }

    /// The number of claims that wait.
    pub fn waiting(&self) -> usize {
        self.ledger.lock().waiting()
    }

    #[cold]
    fn enqueue(self: &Arc<Self>, claim: Claim) -> Reservation {
        let mut ledger = self.ledger.lock();
        let place = ledger.enqueue(claim, Waker::noop().clone(), Instant::now());
        self.grant(&mut ledger, Share::of(claim).part);
        Reservation { pool: self.clone(), claim, place: Some(place) }
    }

    #[inline]
    fn release(&self, share: Share) {
        let mut ledger = self.ledger.lock();
        ledger.release(share);
        if ledger.has_waiters(share.part) {
            self.grant(&mut ledger, share.part);
        }
    }

    #[cold]
    fn grant(&self, ledger: &mut MutexGuard<'_, Ledger<Waker>>, part: Part) {
        let now = Instant::now();
        while let Some(grant) = ledger.next_grant(part, now) {
            self.metrics.count_wait(grant.waited);
            grant.waker.wake();
        }
    }
}

impl Permit {
    /// Corrects the cost of a complete request, once the number of its messages is known. It never waits.
    pub fn resize(&mut self, bytes: usize, messages: usize) {
        let resized = Share { cost: cost_of(bytes, messages.max(1)), ..self.share };
        self.pool.ledger.lock().take(resized);
        self.pool.release(std::mem::replace(&mut self.share, resized));
    }

    /// Whether the permits of its part of the pool exceed that part, as they can after [`Self::resize`].
    pub fn is_overdrawn(&self) -> bool {
        self.pool.ledger.lock().is_overdrawn(self.share.part)
    }

    /// Whether other claims wait for the memory of this one.
    pub fn is_contended(&self) -> bool {
        self.pool.ledger.lock().has_waiters(self.share.part)
    }
}

impl Drop for Permit {
    #[inline]
    fn drop(&mut self) {
        self.pool.release(self.share);
    }
}

impl Reservation {
    /// What it waits for.
    pub fn claim(&self) -> Claim {
        self.claim
    }
}

impl Future for Reservation {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Permit> {
        let share = Share::of(self.claim);
        let Some(place) = self.place else { return Poll::Pending };
        if let Some(waker) = self.pool.ledger.lock().waker_mut(share.part, place) {
            waker.clone_from(cx.waker());
            return Poll::Pending;
        }
        self.place = None;
        Poll::Ready(Permit { pool: self.pool.clone(), share })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Some(place) = self.place else { return };
        let share = Share::of(self.claim);
        let mut ledger = self.pool.ledger.lock();
        match ledger.withdraw(share.part, place, Instant::now()) {
            Some(waited) => self.pool.metrics.count_wait(waited),
            None => ledger.release(share),
        }
        self.pool.grant(&mut ledger, share.part);
    }
}
