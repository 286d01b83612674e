//! Brakes for failed logins, per user name and per address.
//!
//! A brake spares the hashing threads, not the attacker: it refuses without hashing while too many failures are
//! recent. It ends by itself after the window, and it is only asked when neither cache nor fast verifier can decide,
//! so a user who logged in lately cannot be locked out by somebody else's guesses.
//!
//! Who might be one too many, should all that are being judged fail, waits for them. So a burst of parallel guesses gets no further
//! than a row of them, and one stale password among many devices that come back at once refuses nobody else.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use dashmap::{DashMap, Entry};
use moka::sync::Cache;
use tokio::sync::Notify;

/// Most names and addresses remembered; the least recently used is forgotten first.
const REMEMBERED: u64 = 100_000;

/// Failures within a window, by key.
pub struct Brake {
    limit: u32,
    /// Only of those who have failed: of a login that succeeds nothing stays.
    failed: Cache<String, Arc<AtomicU32>>,
    /// Bounded by the logins under way.
    busy: DashMap<String, Busy>,
}

/// A key that somebody tries, or waits to try.
#[derive(Default)]
struct Busy {
    trying: u32,
    waiting: u32,
    /// told of each attempt that is over
    over: Arc<Notify>,
}

/// A login under way.
pub struct Attempt<'a> {
    brake: &'a Brake,
    key: String,
    /// Whether it has failed if nothing more is heard of it.
    counts: bool,
}

impl Brake {
    /// `limit` failures within `window` brake a key; 0 never does. The window begins with the first of them.
    pub fn new(limit: u32, window: Duration) -> Self {
        let failed =
            Cache::builder().max_capacity(REMEMBERED).time_to_live(window.max(Duration::from_millis(1))).build();
        Self { limit, failed, busy: DashMap::new() }
    }

    /// Takes a place for an attempt; `None` if the key is braked.
    ///
    /// Once a key has failed, no more are under way at once than may still fail: who is one more waits here, as long as his caller
    /// lets him. Before the first failure all may try at once.
    pub async fn attempt(&self, key: &str) -> Option<Attempt<'_>> {
        loop {
            let mut busy = self.busy.entry(key.into()).or_default();
            let failed = self.failed.get(key).map_or(0, |failed| failed.load(Ordering::Acquire));
            if self.limit == 0 || failed == 0 || failed + busy.trying < self.limit {
                busy.trying += 1;
                return Some(Attempt { brake: self, key: key.into(), counts: false });
            }
            if failed >= self.limit {
                // Who waits is refused, too.
                busy.over.notify_one();
                drop(busy);
                self.busy.remove_if(key, |_, busy| busy.is_over());
                return None;
            }
            busy.waiting += 1;
            let over = busy.over.clone();
            let mut over = pin!(over.notified());
            // Before the others can be heard of.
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

    /// Forgets a key's failures: they were of another password.
    pub fn reset(&self, key: &str) {
        self.failed.invalidate(key);
    }

    #[cfg(test)]
    fn is_braked(&self, key: &str) -> bool {
        use futures::FutureExt as _;
        matches!(self.attempt(key).now_or_never(), Some(None))
    }
}

impl Busy {
    fn is_over(&self) -> bool {
        self.trying == 0 && self.waiting == 0
    }
}

/// Waits for a place, until dropped.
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
    /// A password is being tried: unless it turns out to be right, that was a failure.
    #[must_use]
    pub fn begin(mut self) -> Self {
        self.counts = true;
        self
    }

    /// The password was right.
    pub fn succeed(mut self) {
        self.counts = false;
    }

    /// Nothing was decided (the pool was busy): does not count.
    pub fn cancel(mut self) {
        self.counts = false;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.counts {
            // First: at no moment does it count as neither.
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

    /// A place that is there at once.
    fn begin<'a>(brake: &'a Brake, key: &str) -> Attempt<'a> {
        brake.attempt(key).now_or_never().expect("has to wait").expect("is braked").begin()
    }

    #[test]
    fn failures_brake_their_own_key_only() {
        let brake = Brake::new(3, Duration::from_secs(60));
        for _ in 0..3 {
            drop(begin(&brake, "mallory"));
        }
        assert!(brake.is_braked("mallory"));
        assert!(!brake.is_braked("alice"));
        assert!(brake.busy.is_empty());
    }

    #[test]
    fn successes_do_not_brake_nor_does_what_was_never_tried() {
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
    async fn of_many_parallel_guesses_no_more_are_tried_than_of_a_row() {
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
    async fn who_gives_up_waiting_leaves_his_turn_to_the_next() {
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
    fn a_brake_ends_with_its_window() {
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
