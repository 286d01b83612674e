//! The node's periodic work. Each task runs until it is cancelled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ciqadamq_core::{Condition, Health};
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{BEAT_SECS, CloseReason, Command, Session};
use rmqtt::types::Reason;
use tokio::time::{Instant, sleep};

use crate::close::Close;
use crate::delivery::Dispatcher;
use crate::env::{Env, guarded};
use crate::message::DropCause;
use crate::mirror;
use crate::parked::Parked;
use crate::replica::Flush;
use crate::sessions::Sessions;

const TICK: Duration = Duration::from_millis(100);
const BEAT_INTERVAL: Duration = Duration::from_secs(BEAT_SECS as u64 * 2 / 3);
const SWEEP_INTERVAL_MIN: Duration = Duration::from_millis(250);
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(15);
/// Counting pauses this long for each session that it has visited.
const COUNT_PAUSE: Duration = Duration::from_micros(50);

/// Watches the log from its start.
pub(crate) struct LogWatch {
    sessions: Arc<Sessions>,
    health: Arc<Health>,
    /// Whether the condition is reported without a fault too.
    has_store_plugin: AtomicBool,
}

impl LogWatch {
    pub(crate) fn new(sessions: Arc<Sessions>, health: Arc<Health>) -> Self {
        Self { sessions, health, has_store_plugin: AtomicBool::new(false) }
    }

    pub(crate) fn report_store_plugin(&self) {
        self.has_store_plugin.store(true, Ordering::Relaxed);
    }

    /// Reports the state of the store, and keeps clients from waiting for a log that cannot serve them.
    pub(crate) async fn watch_log(self: Arc<Self>) {
        let log = &self.sessions.replica().log;
        loop {
            if self.sessions.replica().is_cut_off() {
                self.sessions.replica().give_up();
            }
            if log.availability() == Availability::Excluded {
                self.sessions
                    .table()
                    .all()
                    .iter()
                    .for_each(|session| session.mailbox.request_close(Close::by_log(CloseReason::NodeDown)));
            }
            if self.has_store_plugin.load(Ordering::Relaxed) || log.fault().is_some() {
                // A single node stays ready: most of what its clients do needs no disk, and they have nowhere else to go.
                let condition = if log.config().is_clustered && log.fault().is_some() {
                    Condition::Unmet
                } else {
                    Condition::Degraded
                };
                self.health.set(
                    "session-store",
                    self.sessions
                        .replica()
                        .store_refusal()
                        .map_or(Condition::Met, |reason| condition(reason.to_string())),
                );
            }
            sleep(TICK).await;
        }
    }
}

/// The tasks that begin when the sessions are restored.
pub(crate) struct Maintenance {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    dispatcher: Arc<Dispatcher>,
    parked: Arc<Parked>,
}

impl Maintenance {
    pub(crate) fn new(
        env: Arc<Env>,
        sessions: Arc<Sessions>,
        dispatcher: Arc<Dispatcher>,
        parked: Arc<Parked>,
    ) -> Self {
        Self { env, sessions, dispatcher, parked }
    }

    /// Records that this node's connections are alive, so that their sessions expire on time after a crash.
    pub(crate) async fn beat(self: Arc<Self>) {
        loop {
            sleep(BEAT_INTERVAL).await;
            if self.sessions.table().len() > 0 {
                // The next beat follows anyway.
                drop(self.sessions.replica().propose(Command::Beat, Flush::Later).await);
            }
        }
    }

    /// Frees expired direct messages without waiting for their clients to take them.
    pub(crate) async fn sweep_mailboxes(self: Arc<Self>) {
        let interval =
            (self.env.config().listener.message_expiry_interval / 4).clamp(SWEEP_INTERVAL_MIN, SWEEP_INTERVAL_MAX);
        loop {
            sleep(interval).await;
            let now = self.sessions.replica().log.now();
            for session in self.sessions.table().all() {
                mirror::resize(&session.engine, (0, 0));
                let (expired, is_blocked) = session.mailbox.with(|state| (state.queue.expire(now), state.is_blocked));
                if is_blocked {
                    // What held its messages up may have expired, here or in the log.
                    session.mailbox.signal();
                }
                guarded(self.dispatcher.discard(
                    &session.mailbox,
                    expired,
                    DropCause::Other(Reason::MessageExpiration),
                ))
                .await;
                tokio::task::consume_budget().await;
            }
        }
    }

    /// Adds this node's share of the log to rmqtt's gauges, which count only connections and mailboxes by themselves.
    pub(crate) async fn update_gauges(self: Arc<Self>) {
        let (stats, mut applied) = (&self.env.scx().stats, self.sessions.replica().log.applied());
        let gauges = [
            &self.env.scx().sessions,
            &stats.subscriptions,
            &stats.subscriptions_shared,
            &stats.message_queues,
            &stats.out_inflights,
        ];
        let mut added = [0; 5];
        loop {
            self.parked.release_parked();
            let (is_listed, count) =
                self.sessions.replica().read(|state| (self.sessions.is_listed_here(state), state.session_count()));
            let (mut totals, next) = ([0; 5], Instant::now() + TICK + COUNT_PAUSE * count as u32);
            self.sessions
                .replica()
                .scan("", |session| {
                    if is_listed(session) {
                        let has_object = session.connection().is_some() || self.parked.contains(&session.client_id);
                        totals
                            .iter_mut()
                            .zip(gauge_values(session, has_object))
                            .for_each(|(total, value)| *total += value as isize);
                    }
                    true
                })
                .await;
            for ((gauge, total), added) in gauges.iter().zip(totals).zip(&mut added) {
                gauge.incs(total - std::mem::replace(added, total));
            }
            tokio::time::sleep_until(next).await;
            if applied.changed().await.is_err() {
                return;
            }
        }
    }
}

/// rmqtt's session objects count themselves and their subscriptions.
fn gauge_values(session: &Session, has_object: bool) -> [usize; 5] {
    let (queued, in_flight) = (session.queued(), session.in_flight().len());
    if has_object {
        return [0, 0, 0, queued, in_flight];
    }
    let shared = session.subscriptions.iter().filter(|subscription| subscription.key.share.is_some()).count();
    [1, session.subscriptions.len(), shared, queued, in_flight]
}
