//! Holds one secret's current value, and runs the task that rereads it from the source.
//!
//! **Waiting for a read.** A caller that was shown an unknown value needs a read that starts *after* its request,
//! because a read in progress may predate the rotation. Reads are therefore numbered. The caller notes the number of
//! the last one that has started, and waits until a later one has finished.
//!
//! **Limits.** One read runs at a time. Besides the polls, callers can cause one read per `Pace::at_least`. At most
//! [`WAITING_MAX`] callers wait, each for that interval plus a read's timeout. While a source is rate-limiting this
//! node, it is not read and callers do not wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ciqadamq_core::{LookedAgain, Secret};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::claims::{Claims, Duplicate};
use crate::error::ReadError;
use crate::id::SecretId;
use crate::metrics::Metrics;
use crate::source::{Found, Source};

/// The most callers that may wait for a read. Further ones get `Busy`.
const WAITING_MAX: usize = 256;
/// A backstop for a source that does not enforce its own timeout.
const READ_MAX: Duration = Duration::from_secs(60);
/// The first retry after a failure, if the source is polled less often. Each further failure doubles it.
const RETRY: Duration = Duration::from_secs(30);
/// The pause after a 429 without `Retry-After`.
pub(crate) const STAY_AWAY: Duration = Duration::from_secs(60);

/// Called with each new value, or with `None` when the source confirms that the secret does not exist.
pub(crate) type Observer = Box<dyn Fn(&SecretId, Option<&Secret>) + Send + Sync>;
/// Called when reading a secret starts or stops failing.
pub(crate) type Trouble = Arc<dyn Fn(&SecretId, Option<String>) + Send + Sync>;

/// The current value.
enum Held {
    Value {
        secret: Secret,
        /// The value came from the source, and not from the configuration.
        from_source: bool,
    },
    Absent,
    /// The source has had this named token, and no longer has it.
    Deleted,
    Unknown,
}

/// The value before the last change.
#[derive(Clone)]
pub(crate) enum Before {
    Value(Secret),
    Absent,
}

pub(crate) struct Slot {
    name: SecretId,
    source: Arc<dyn Source>,
    held: RwLock<Held>,
    /// The previous value, and the end of its overlap.
    before: RwLock<Option<(Before, Instant)>>,
    overlap: Duration,
    observers: RwLock<Vec<Observer>>,
    /// The number of reads that have started.
    put: AtomicU64,
    /// The number of the last read that has finished or timed out.
    answered: watch::Sender<u64>,
    wanted: Notify,
    waiting: Semaphore,
    away_until: Mutex<Option<Instant>>,
    /// The last read failed.
    failing: Mutex<bool>,
    metrics: Metrics,
    trouble: Trouble,
    claims: Arc<Claims>,
}

/// A slot's initial value.
pub(crate) enum First {
    Source(Secret),
    Substitute(Secret),
    Absent,
    Unknown,
}

impl Slot {
    pub(crate) fn new(
        name: SecretId,
        source: Arc<dyn Source>,
        overlap: Duration,
        first: First,
        metrics: Metrics,
        trouble: Trouble,
        claims: Arc<Claims>,
    ) -> Self {
        let held = match first {
            First::Source(secret) => Held::Value { secret, from_source: true },
            First::Substitute(secret) => Held::Value { secret, from_source: false },
            First::Absent => Held::Absent,
            First::Unknown => Held::Unknown,
        };
        Self {
            name,
            source,
            held: RwLock::new(held),
            before: RwLock::new(None),
            overlap,
            observers: RwLock::default(),
            put: AtomicU64::new(0),
            answered: watch::Sender::new(0),
            wanted: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
            away_until: Mutex::new(None),
            failing: Mutex::new(false),
            metrics,
            trouble,
            claims,
        }
    }

    pub(crate) fn name(&self) -> &SecretId {
        &self.name
    }

    pub(crate) fn observe(&self, observer: Observer) {
        self.observers.write().push(observer);
    }

    pub(crate) fn current(&self) -> Option<Secret> {
        match &*self.held.read() {
            Held::Value { secret, .. } => Some(secret.clone()),
            Held::Absent | Held::Deleted | Held::Unknown => None,
        }
    }

    /// The previous value, while the overlap of its rotation lasts.
    pub(crate) fn before(&self) -> Option<Before> {
        let before = self.before.read();
        before.as_ref().filter(|(_, until)| Instant::now() < *until).map(|(before, _)| before.clone())
    }

    pub(crate) fn is_known(&self) -> bool {
        !matches!(&*self.held.read(), Held::Unknown)
    }

    /// Asks for a read, and does not wait for it.
    pub(crate) fn request_read(&self) {
        self.wanted.notify_one();
    }

    /// See [`ciqadamq_core::SecretRefresh`].
    pub(crate) async fn look_again(&self, known: &(dyn Fn() -> bool + Send + Sync)) -> LookedAgain {
        let pace = self.source.pace();
        let away = |until: Instant| until.saturating_duration_since(Instant::now()) > pace.at_least;
        if self.away_until.lock().is_some_and(away) {
            return LookedAgain::NoAnswer;
        }
        let Ok(_place) = self.waiting.try_acquire() else { return LookedAgain::Busy };
        let mut answered = self.answered.subscribe();
        let after = self.put.load(Ordering::SeqCst);
        self.request_read();
        let wait = async {
            loop {
                // An error means that the task is gone: the node is stopping.
                if answered.changed().await.is_err() {
                    return LookedAgain::NoAnswer;
                }
                let number = *answered.borrow_and_update();
                if known() {
                    return LookedAgain::Asked;
                }
                if number > after {
                    return if *self.failing.lock() { LookedAgain::NoAnswer } else { LookedAgain::Asked };
                }
            }
        };
        let patience = pace.at_least + READ_MAX;
        tokio::time::timeout(patience, wait).await.unwrap_or(LookedAgain::NoAnswer)
    }

    /// Reads the source on request and periodically, until the task is aborted.
    pub(crate) async fn run(self: Arc<Self>) {
        let pace = self.source.pace();
        let mut last = Instant::now();
        // Allow a requested read at once, because a client may already have a newer value than the initial one.
        let mut earliest = last;
        let mut failures = 0;
        loop {
            failures = if *self.failing.lock() { failures + 1 } else { 0 };
            // Add jitter, so that nodes that started together do not poll together.
            let poll = poll_interval(pace.poll, failures).mul_f64(rand::random_range(0.9..1.0));
            let wanted = tokio::select! {
                () = self.wanted.notified() => true,
                () = tokio::time::sleep_until(last + poll) => false,
            };
            let away = *self.away_until.lock();
            // Only requested reads move `earliest`, so a periodic read never delays a request. A request that has to wait
            // is served by the next periodic read, if that is due first.
            let not_before = if wanted { earliest.min(last + poll) } else { last };
            tokio::time::sleep_until(away.map_or(not_before, |until| until.max(not_before))).await;
            // This read also serves the requests that arrived meanwhile.
            tokio::select! {
                biased;
                () = self.wanted.notified() => {}
                () = std::future::ready(()) => {}
            }
            let number = self.put.fetch_add(1, Ordering::SeqCst) + 1;
            last = Instant::now();
            if wanted {
                earliest = last + pace.at_least;
            }
            let outcome = tokio::time::timeout(READ_MAX, self.name.read(&*self.source)).await;
            self.take(outcome.unwrap_or(Err(ReadError::Timeout(READ_MAX))));
            self.answered.send_replace(number);
        }
    }

    /// Applies the result of a read. After a failure, the current value stays.
    fn take(&self, outcome: Result<Found, ReadError>) {
        let name = &self.name;
        match outcome {
            Ok(Found::Value { secret, version }) => {
                self.metrics.read(name, "ok");
                if let Err(duplicate) = self.claims.claim(name, &secret) {
                    self.reject(&duplicate);
                    return;
                }
                self.recovered();
                let before = std::mem::replace(
                    &mut *self.held.write(),
                    Held::Value { secret: secret.clone(), from_source: true },
                );
                if matches!(&before, Held::Value { secret: old, .. } if old.expose() == secret.expose()) {
                    return;
                }
                self.remember(before);
                self.metrics.changed(name);
                self.tell(Some(&secret));
                info!(secret = %name, source = self.source.kind(), version = version.as_deref(), "secret changed");
            }
            Ok(Found::Absent) => {
                self.metrics.read(name, "absent");
                self.claims.withdraw(name);
                let mut held = self.held.write();
                match &*held {
                    // The node itself needs the other secrets, so it keeps their last values.
                    Held::Value { from_source: true, .. } if matches!(name, SecretId::Token(_)) => {
                        *held = Held::Deleted;
                        drop(held);
                        self.tell(None);
                        let source = self.source.describe(name);
                        warn!(secret = %name, %source, "secret was deleted; its token is revoked after the overlap");
                        self.report_deletion();
                    }
                    Held::Deleted => {
                        drop(held);
                        self.report_deletion();
                    }
                    Held::Value { from_source: true, .. } => {
                        drop(held);
                        let remedy = "store it there again, or restart without it";
                        self.failed("no longer has this secret", "absent", remedy);
                    }
                    Held::Unknown => {
                        *held = Held::Absent;
                        drop(held);
                        self.recovered();
                        self.tell(None);
                    }
                    Held::Value { .. } | Held::Absent => {
                        drop(held);
                        self.recovered();
                    }
                }
            }
            Err(error) => {
                self.metrics.read(name, error.kind());
                let pause = match &error {
                    ReadError::RateLimited { retry_after } => Some(retry_after.unwrap_or(STAY_AWAY)),
                    ReadError::LockedOut => Some(STAY_AWAY),
                    _ => None,
                };
                *self.away_until.lock() = pause.map(|pause| Instant::now() + pause);
                self.failed(&error.to_string(), &self.summary(&error), error.remedy());
            }
        }
    }

    fn remember(&self, held: Held) {
        let before = match held {
            Held::Value { secret, .. } => Some(Before::Value(secret)),
            Held::Absent | Held::Deleted => Some(Before::Absent),
            Held::Unknown => None,
        };
        // A duration beyond the clock's range means no overlap rather than an endless one.
        *self.before.write() = before.zip(Instant::now().checked_add(self.overlap));
    }

    fn tell(&self, value: Option<&Secret>) {
        for observer in self.observers.read().iter() {
            observer(&self.name, value);
        }
    }

    /// Records that the source has another token's value.
    pub(crate) fn reject(&self, duplicate: &Duplicate) {
        let why = duplicate.to_string();
        self.failed(&why, &why, Duplicate::REMEDY);
    }

    /// Records a failure. Only the first of a series is logged.
    fn failed(&self, why: &str, summary: &str, remedy: &str) {
        let name = &self.name;
        let before = std::mem::replace(&mut *self.failing.lock(), true);
        self.metrics.stale(name, true);
        if !before {
            let source = self.source.describe(name);
            warn!(secret = %name, %source, error = why, remedy, "secret cannot be read; keeping the last valid value");
        }
        (self.trouble)(name, Some(self.trouble_text(summary)));
    }

    /// The deletion may be a mistake, so it stays reported for as long as the configuration names the token.
    fn report_deletion(&self) {
        self.recovered();
        (self.trouble)(&self.name, Some(self.trouble_text("deleted, so the token is revoked")));
    }

    fn recovered(&self) {
        let name = &self.name;
        *self.away_until.lock() = None;
        if std::mem::replace(&mut *self.failing.lock(), false) {
            info!(secret = %name, source = self.source.kind(), "secret can be read again");
        }
        self.clear_trouble();
    }

    /// Removes its failure from the metrics and from `/ready`.
    pub(crate) fn clear_trouble(&self) {
        self.metrics.stale(&self.name, false);
        (self.trouble)(&self.name, None);
    }

    /// Records that the source already failed at start-up.
    pub(crate) fn failed_at_start(&self, error: &ReadError) {
        *self.failing.lock() = true;
        self.metrics.stale(&self.name, true);
        (self.trouble)(&self.name, Some(self.trouble_text(&self.summary(error))));
    }

    /// This text is public, so it names only the kinds of source and failure, and no address or path.
    fn trouble_text(&self, summary: &str) -> String {
        format!("{}: {summary}", self.source.kind())
    }

    /// The failure in a few words. The node's own secrets keep the metric's label, which monitoring may match.
    fn summary(&self, error: &ReadError) -> String {
        match (&self.name, error) {
            (SecretId::Node(_), _) => error.kind().into(),
            (_, ReadError::Value(fault)) => fault.to_string(),
            (_, ReadError::File(_)) => "a file cannot be read".into(),
            (id, ReadError::Nonsense(expected)) if id.is_of_group() => format!("the value is not {expected}"),
            _ => error.kind().into(),
        }
    }
}

/// A source that is rarely polled must still be noticed soon after it has recovered.
fn poll_interval(usual: Duration, failures: u32) -> Duration {
    match failures.checked_sub(1) {
        Some(repeats) => usual.min(RETRY.saturating_mul(2u32.saturating_pow(repeats))),
        None => usual,
    }
}

#[cfg(test)]
mod tests;
