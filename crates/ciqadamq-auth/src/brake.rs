//! Throttles failed logins, per user name and per address.
//!
//! Throttling protects the hashing threads: after too many recent failures, a login is refused without hashing until
//! the window ends. It applies only if neither the cache nor a fast verifier accepts the login, so an attacker's
//! guesses cannot lock out a user who logged in recently. [`crate::guesses`] slows the guesses at those two.
//!
//! An attempt waits if it could exceed the limit together with those in progress. Parallel guesses therefore get no
//! more tries than sequential ones, and one device with a stale password does not get the others refused during a
//! reconnect storm.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use dashmap::{DashMap, Entry};
use moka::sync::Cache;
use tokio::sync::Notify;

/// The maximum number of keys to track. The least recently used one is evicted first.
const REMEMBERED: u64 = 100_000;

/// Counts the failures of each key within a window.
pub(crate) struct Brake {
    limit: u32,
    /// Failure counts. A key without failures has no entry.
    failed: Cache<String, Arc<AtomicU32>>,
    /// The keys with logins in progress.
    busy: DashMap<String, Busy>,
}

/// The attempts of one key that are running or waiting.
#[derive(Default)]
struct Busy {
    trying: u32,
    waiting: u32,
    /// Notified when an attempt ends.
    over: Arc<Notify>,
}

/// A login in progress.
pub(crate) struct Attempt<'a> {
    brake: &'a Brake,
    key: String,
    /// Whether dropping the attempt counts as a failure.
    counts: bool,
}

impl Brake {
    /// Throttles a key after `limit` failures within `window`, which starts at the first failure. A limit of 0 turns
    /// throttling off.
    pub fn new(limit: u32, window: Duration) -> Self {
        let failed =
            Cache::builder().max_capacity(REMEMBERED).time_to_live(window.max(Duration::from_millis(1))).build();
        Self { limit, failed, busy: DashMap::new() }
    }

    /// Starts an attempt. Returns `None` if the key is throttled.
    ///
    /// After a key's first failure, only as many attempts run at once as it has failures left. Further ones wait here,
    /// so the caller must set a timeout.
    pub async fn attempt(&self, key: &str) -> Option<Attempt<'_>> {
        loop {
            let mut busy = self.busy.entry(key.into()).or_default();
            let failed = self.failed.get(key).map_or(0, |failed| failed.load(Ordering::Acquire));
            if self.limit == 0 || failed == 0 || failed + busy.trying < self.limit {
                busy.trying += 1;
                return Some(Attempt { brake: self, key: key.into(), counts: false });
            }
            if failed >= self.limit {
                // Wake the next waiter, so that it is refused too.
                busy.over.notify_one();
                drop(busy);
                self.busy.remove_if(key, |_, busy| busy.is_over());
                return None;
            }
            busy.waiting += 1;
            let over = busy.over.clone();
            let mut over = pin!(over.notified());
            // Register before releasing the lock, so that no notification is missed.
            over.as_mut().enable();
            drop(busy);
            let _waiting = Waiting { brake: self, key };
            over.await;
        }
    }

    /// Whether a key has a failure in its window.
    pub fn has_failed(&self, key: &str) -> bool {
        self.failed.contains_key(key)
    }

    /// Whether a key has reached its limit.
    pub fn is_braked(&self, key: &str) -> bool {
        self.limit != 0 && self.failed.get(key).is_some_and(|failed| failed.load(Ordering::Acquire) >= self.limit)
    }

    /// Clears a key's failures, after its password has changed.
    pub fn reset(&self, key: &str) {
        self.failed.invalidate(key);
    }
}

impl Busy {
    fn is_over(&self) -> bool {
        self.trying == 0 && self.waiting == 0
    }
}

/// Counts as a waiter until it is dropped.
struct Waiting<'a> {
    brake: &'a Brake,
    key: &'a str,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(mut busy) = self.brake.busy.get_mut(self.key) {
            busy.waiting -= 1;
        }
        self.brake.busy.remove_if(self.key, |_, busy| busy.is_over());
    }
}

impl Attempt<'_> {
    /// Marks the start of a password check. The attempt now counts as a failure unless it succeeds or is cancelled.
    #[must_use]
    pub fn begin(mut self) -> Self {
        self.counts = true;
        self
    }

    /// The password was right.
    pub(crate) fn succeed(mut self) {
        self.counts = false;
    }

    /// Ends the attempt without counting it, for example because the hashing pool was busy.
    pub(crate) fn cancel(mut self) {
        self.counts = false;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.counts {
            // Count the failure before ending the attempt, so that it always counts as at least one of the two.
            self.brake.failed.get_with_by_ref(&self.key, Arc::default).fetch_add(1, Ordering::AcqRel);
        }
        if let Entry::Occupied(mut busy) = self.brake.busy.entry(std::mem::take(&mut self.key)) {
            busy.get_mut().trying -= 1;
            busy.get().over.notify_one();
            if busy.get().is_over() {
                busy.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    /// Begins an attempt that must not have to wait.
    fn begin<'a>(brake: &'a Brake, key: &str) -> Attempt<'a> {
        brake.attempt(key).now_or_never().expect("has to wait").expect("is braked").begin()
    }

    #[test]
    fn failures_throttle_only_their_own_key() {
        let brake = Brake::new(3, Duration::from_secs(60));
        for _ in 0..3 {
            drop(begin(&brake, "mallory"));
        }
        assert!(brake.is_braked("mallory"));
        assert!(!brake.is_braked("alice"));
        assert!(brake.busy.is_empty());
    }

    #[test]
    fn successful_and_unused_attempts_do_not_count() {
        let brake = Brake::new(3, Duration::from_secs(60));
        for _ in 0..10 {
            begin(&brake, "alice").succeed();
            drop(brake.attempt("alice").now_or_never());
        }
        assert!(!brake.is_braked("alice"));
        brake.failed.run_pending_tasks();
        assert!(brake.busy.is_empty() && brake.failed.entry_count() == 0, "something stays of it");
    }

    #[tokio::test]
    async fn one_stale_password_among_many_devices_refuses_nobody_else() {
        let brake = Brake::new(3, Duration::from_secs(60));
        let mut attempts: Vec<_> = (0..20).map(|_| begin(&brake, "alice")).collect();
        drop(attempts.pop());
        let late = async {
            let all = (0..20).map(|_| async { brake.attempt("alice").await.expect("is braked").begin().succeed() });
            futures::future::join_all(all).await;
        };
        let mut late = pin!(late);
        assert!(late.as_mut().now_or_never().is_none(), "more are tried at once than may fail");
        attempts.into_iter().for_each(Attempt::succeed);
        late.await;
        assert!(!brake.is_braked("alice"));
        assert!(brake.busy.is_empty());
    }

    #[tokio::test]
    async fn parallel_guesses_get_no_more_tries_than_sequential_ones() {
        let brake = Brake::new(3, Duration::from_secs(60));
        drop(begin(&brake, "alice"));
        let guesses = (0..50).map(|_| async {
            let attempt = brake.attempt("alice").await?.begin();
            tokio::task::yield_now().await;
            drop(attempt);
            Some(())
        });
        let tried = futures::future::join_all(guesses).await.into_iter().flatten().count();
        assert_eq!(tried, 2);
        assert!(brake.busy.is_empty());
    }

    #[tokio::test]
    async fn a_cancelled_waiter_passes_its_turn_to_the_next() {
        let brake = Brake::new(2, Duration::from_secs(60));
        drop(begin(&brake, "alice"));
        let first = begin(&brake, "alice");
        let mut impatient = Box::pin(brake.attempt("alice"));
        let mut patient = pin!(brake.attempt("alice"));
        assert!(impatient.as_mut().now_or_never().is_none() && patient.as_mut().now_or_never().is_none());
        first.succeed();
        drop(impatient);
        patient.await.expect("is braked").cancel();
        assert!(brake.busy.is_empty());
    }

    #[test]
    fn throttling_ends_with_its_window() {
        let brake = Brake::new(1, Duration::from_millis(20));
        drop(begin(&brake, "a"));
        assert!(brake.is_braked("a"));
        let since = std::time::Instant::now();
        while brake.is_braked("a") {
            assert!(since.elapsed() < Duration::from_secs(10), "the brake never ended");
            std::thread::yield_now();
        }
    }
}
