//! The node's periodic work. Each task runs until it is cancelled.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_state::{BEAT_SECS, Command};
use rmqtt::types::{ClientId, Reason};
use tokio::time::{Instant, sleep};

use crate::base::env::{Env, guarded};
use crate::base::message::DropCause;
use crate::delivery::Dispatcher;
use crate::replica::Flush;
use crate::sessions::parked::Parked;
use crate::sessions::{Sessions, mirror};

const TICK: Duration = Duration::from_millis(100);
const BEAT_INTERVAL: Duration = Duration::from_secs(BEAT_SECS as u64 * 2 / 3);
const SWEEP_INTERVAL_MIN: Duration = Duration::from_millis(250);
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(15);
/// The pause between two updates of the gauges grows by this much for each parked session.
const COUNT_PAUSE: Duration = Duration::from_micros(50);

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
                // A failure is harmless, because the next beat follows anyway.
                drop(self.sessions.replica().propose(Command::Beat, Flush::Later).await);
            }
        }
    }

    /// Lets lost connections end as fast as the log commits their ends.
    pub(crate) async fn pace_losses(self: Arc<Self>) {
        loop {
            self.sessions.losses().open_next_batch(self.sessions.replica().catch_up()).await;
        }
    }

    /// Frees expired direct messages without waiting for their clients to take them.
    pub(crate) async fn sweep_mailboxes(self: Arc<Self>) {
        let interval = (self.env.listener().message_expiry_interval / 4).clamp(SWEEP_INTERVAL_MIN, SWEEP_INTERVAL_MAX);
        loop {
            sleep(interval).await;
            let now = self.sessions.replica().log.now();
            for session in self.sessions.table().all() {
                mirror::clear(&session);
                let (expired, is_blocked) = session.mailbox.with(|state| (state.queue.expire(now), state.is_blocked));
                if is_blocked {
                    // The message that blocked the connection may have expired, in its mailbox or in the log.
                    session.mailbox.signal();
                }
                if !expired.is_empty() {
                    let cause = DropCause::Other(Reason::MessageExpiration);
                    guarded(self.dispatcher.discard(&session.mailbox, expired, cause)).await;
                }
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
            let parked = self.parked.client_ids();
            let next = Instant::now() + TICK + COUNT_PAUSE * parked.len() as u32;
            let totals = self.gauge_values(&parked);
            for ((gauge, total), added) in gauges.iter().zip(totals).zip(&mut added) {
                gauge.incs(total - std::mem::replace(added, total));
            }
            tokio::time::sleep_until(next).await;
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// The values to add to the gauges. Parked sessions are left out, because rmqtt's session objects already count
    /// themselves and their subscriptions.
    fn gauge_values(&self, parked: &[ClientId]) -> [isize; 5] {
        let replica = self.sessions.replica();
        let (is_listed, listed, unowned) = replica.read(|state| {
            let unowned = || state.queued_in_streams() + state.queued_in_groups() as u64;
            let unowned = if self.sessions.is_first(state) { unowned() } else { 0 };
            (self.sessions.is_listed_here(state), self.sessions.listed_totals(state), unowned)
        });
        let queued = listed.queued + unowned;
        let mut values =
            [listed.offline, listed.offline_subscriptions, listed.offline_shared, queued, listed.in_flight]
                .map(|value| value as isize);
        for client_id in parked {
            replica.read(|state| {
                let Some(session) = state.session(client_id).filter(|own| is_listed(own) && own.connection().is_none())
                else {
                    return;
                };
                values[0] -= 1;
                values[1] -= session.subscriptions.len() as isize;
                values[2] -= session.subscriptions.iter().filter(|one| one.key.share.is_some()).count() as isize;
            });
        }
        values
    }
}
