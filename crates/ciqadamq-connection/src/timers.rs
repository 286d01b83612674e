//! The timers of offline sessions: Will delay, session expiry and message expiry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use rmqtt::types::Reason;
use rmqtt::utils::timestamp_millis;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use crate::adapter::mirror;
use crate::broker::Broker;
use crate::session::Session;

/// Due sessions that are handled at once, so that their Wills share commits.
const CONCURRENCY: usize = 256;
const SWEEP_INTERVAL_MIN: Duration = Duration::from_millis(250);
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(15);

/// At most one entry for each session.
#[derive(Default)]
pub(crate) struct Timers {
    due: Mutex<BTreeMap<(Instant, u64), Arc<Session>>>,
    changed: Notify,
}

impl Timers {
    /// Sets or cancels a session's timer according to its deadlines.
    pub(crate) fn update(&self, session: &Arc<Session>) {
        session.with(|state| {
            let mut due = self.due.lock();
            if let Some(at) = state.timer {
                due.remove(&(at, session.serial));
            }
            state.timer = state.will_at.into_iter().chain(state.expires_at).min().filter(|_| !state.has_ended);
            if let Some(at) = state.timer {
                if due.first_key_value().is_none_or(|((first, _), _)| at < *first) {
                    self.changed.notify_one();
                }
                due.insert((at, session.serial), session.clone());
            }
        });
    }

    async fn next(&self) -> Arc<Session> {
        loop {
            let first = match self.due.lock().first_entry() {
                Some(first) if first.key().0 <= Instant::now() => return first.remove(),
                first => first.map(|first| first.key().0),
            };
            match first {
                // Either outcome is a reason to look again.
                Some(at) => drop(timeout_at(at, self.changed.notified()).await),
                None => self.changed.notified().await,
            }
        }
    }
}

impl Broker {
    /// Runs until it is cancelled.
    pub(crate) async fn run_timers(self: Arc<Self>) {
        let broker = &self;
        let due = stream::repeat(()).then(|()| broker.timers.next()).boxed();
        let sessions =
            due.for_each_concurrent(CONCURRENCY, |session| async move { broker.handle_due(&session).await }).boxed();
        tokio::join!(sessions, self.sweep_queues());
    }

    /// Frees expired messages without waiting for their clients to take them.
    async fn sweep_queues(&self) {
        let interval = (self.config.listener.message_expiry_interval / 4).clamp(SWEEP_INTERVAL_MIN, SWEEP_INTERVAL_MAX);
        loop {
            sleep(interval).await;
            let now = timestamp_millis();
            for session in self.table.all() {
                let (expired, is_online) = session.with(|state| {
                    mirror::resize(&state.engine, (0, 0));
                    let expired = state.queue.expire(now);
                    if !expired.is_empty() {
                        // The messages behind them may not need a place in the window.
                        state.wake();
                    }
                    (expired, state.link.is_some())
                });
                if is_online {
                    self.discard(&session, expired, Reason::MessageExpiration).await;
                } else {
                    self.metrics.expired.inc_by(expired.len() as u64);
                    if let Some(stored) = &session.stored {
                        expired
                            .iter()
                            .filter_map(|delivery| delivery.seq)
                            .for_each(|seq| stored.store.expire(stored.no, seq));
                    }
                }
                tokio::task::consume_budget().await;
            }
        }
    }
}
