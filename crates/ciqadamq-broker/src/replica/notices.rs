//! Collects what the log has done to sessions, for the hooks: queued offline, dropped, ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ciqadamq_core::LogBudget;
use ciqadamq_session_log::SessionLog;
use ciqadamq_session_state::{DropReason, EndReason, Notice, State};
use parking_lot::Mutex;
use rmqtt::types::Reason;
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::warn;

use crate::base::metrics::Metrics;
use crate::replica::content::Stored;
use crate::replica::view::View;

/// Above this many unhandled events, the log postpones expiry, so that a mass expiry does not make publishers wait.
pub(crate) const BUSY: u64 = 2_000;
/// Above this many unhandled events, publishers wait.
pub(crate) const BEHIND: u64 = 20_000;
/// At this many unhandled events, further dropped messages are only counted. Each would take about 300 bytes.
const DROPS_MAX: u64 = 100_000;
/// At this many unhandled events, further ones are dropped.
const EVENTS_MAX: u64 = 1_000_000;

/// Events that the log leaves for one task.
pub(crate) struct Inbox<T> {
    waiting: Mutex<Vec<T>>,
    added: AtomicU64,
    handled: AtomicU64,
    on_added: Notify,
    on_handled: Notify,
    log: LogBudget,
}

pub(crate) enum Report {
    QueuedOffline(Arc<View>, Stored),
    Dropped(Option<Arc<View>>, Stored, Reason),
    /// The given number of messages of an offline session have expired. No hook fires.
    Expired(Arc<View>, usize),
    Ended(Arc<View>, EndReason),
}

impl<T> Default for Inbox<T> {
    fn default() -> Self {
        let (waiting, added, handled, on_added, on_handled, log) = Default::default();
        Self { waiting, added, handled, on_added, on_handled, log }
    }
}

impl<T> Inbox<T> {
    pub(crate) fn len(&self) -> u64 {
        self.added.load(Ordering::Acquire).saturating_sub(self.handled.load(Ordering::Acquire))
    }

    pub(crate) fn extend(&self, events: Vec<T>) {
        if events.is_empty() {
            return;
        }
        if self.len() < EVENTS_MAX {
            self.added.fetch_add(events.len() as u64, Ordering::AcqRel);
            self.waiting.lock().extend(events);
            self.on_added.notify_one();
        } else if let Some(suppressed) = self.log.spend() {
            warn!(count = events.len(), suppressed, "session events dropped: a plugin's hook is too slow");
        }
    }

    /// Waits for the next events and takes them. Call [`Self::done`] when they are handled.
    pub(crate) async fn take(&self) -> Vec<T> {
        self.on_added.notified().await;
        std::mem::take(&mut self.waiting.lock())
    }

    pub(crate) fn done(&self, count: usize) {
        self.handled.fetch_add(count as u64, Ordering::AcqRel);
        self.on_handled.notify_waiters();
    }

    /// Waits up to `limit` until the events added so far are handled.
    pub(crate) async fn handled(&self, limit: Duration) {
        let added = self.added.load(Ordering::Acquire);
        let is_done = || self.handled.load(Ordering::Acquire) >= added;
        if !is_done() {
            let waiting = async {
                while let Some(changed) = Some(self.on_handled.notified()).filter(|_| !is_done()) {
                    changed.await;
                }
            };
            // A timeout is ignored: a slow hook delays the caller, but does not make it fail.
            Box::pin(timeout(limit, waiting)).await.ok();
        }
    }
}

/// Counts an entry's notices, and collects what the hooks need while the state and the payloads still have it.
///
/// `unhandled` is the number of earlier reports that still wait for the hooks.
pub(crate) fn digest(
    notices: Vec<Notice>,
    unhandled: u64,
    state: &State,
    log: &SessionLog,
    metrics: &Metrics,
) -> Vec<Report> {
    let (mut reports, mut ended) = (Vec::new(), None);
    // The notices of one session follow each other, and share a view.
    let mut last_view = None::<Arc<View>>;
    let mut view = |client_id: &str| {
        if last_view.as_ref().is_none_or(|last| *last.client_id != *client_id) {
            last_view = state.session(client_id).map(|session| Arc::new(View::brief(session)));
        }
        last_view.clone()
    };
    // Go backwards, because the notice of a session's end comes after the notices of the messages that it drops.
    for notice in notices.into_iter().rev() {
        match notice {
            Notice::Returned(count) => metrics.redelivered.inc_by(count as u64),
            Notice::QueuedOffline(client_id, delivery) => {
                reports.extend(view(&client_id).map(|view| Report::QueuedOffline(view, Stored::new(log, delivery))));
            }
            Notice::Ended { client_id, owner, details, reason } => {
                metrics.evicted.inc_by((reason == EndReason::Evicted).into());
                let (view, _) = ended.insert((Arc::new(View { client_id, owner, details, ..View::default() }), reason));
                // A connection that ends its own session fires SessionTerminated itself.
                reports.extend((reason != EndReason::Detached).then(|| Report::Ended(view.clone(), reason)));
            }
            Notice::Dropped(client_id, delivery, reason) => {
                let (to, reason) = match (reason, client_id.as_deref(), &ended) {
                    (DropReason::QueueFull, to, _) => (to.and_then(&mut view), Reason::MessageQueueFull),
                    (DropReason::Ended, Some(_), Some((view, reason))) => (Some(view.clone()), end_reason(*reason)),
                    (DropReason::Ended, ..) => {
                        metrics.undeliverable.inc();
                        (None, Reason::ConnectRemoteClose)
                    }
                    (DropReason::Expired, to, _) => {
                        metrics.expired_in_store.inc();
                        if to.and_then(|id| state.session(id)?.connection()).is_none() {
                            metrics.expired.inc();
                            match reports.last_mut() {
                                Some(Report::Expired(last, count)) if Some(&*last.client_id) == to => *count += 1,
                                _ => reports.extend(to.and_then(&mut view).map(|view| Report::Expired(view, 1))),
                            }
                            continue;
                        }
                        (to.and_then(&mut view), Reason::MessageExpiration)
                    }
                };
                if unhandled + (reports.len() as u64) < DROPS_MAX {
                    reports.push(Report::Dropped(to, Stored::new(log, delivery), reason));
                } else {
                    metrics.count_dropped(label_of(&reason), 1);
                }
            }
        }
    }
    reports.reverse();
    reports
}

/// The label under which the hook of `ciqadamq-metrics` would count a dropped message.
fn label_of(reason: &Reason) -> &'static str {
    match reason {
        Reason::MessageQueueFull => "queue_full",
        Reason::MessageExpiration => "expired",
        Reason::SessionExpiration => "session_expired",
        _ => "session_ended",
    }
}

pub(crate) fn end_reason(reason: EndReason) -> Reason {
    match reason {
        EndReason::Detached => Reason::ConnectRemoteClose,
        EndReason::Expired | EndReason::Evicted => Reason::SessionExpiration,
        EndReason::Replaced => Reason::ConnectKicked(false),
        EndReason::Revoked | EndReason::Deleted => Reason::ConnectKicked(true),
    }
}
