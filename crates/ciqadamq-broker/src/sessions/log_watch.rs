//! Follows the health of the log, and closes the connections that it can no longer serve.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ciqadamq_core::{Condition, Health};
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::CloseReason;
use ciqadamq_ticks::sleep_to_tick;

use super::Sessions;
use crate::base::close::Close;
use crate::base::env::AMQP_LISTENER;
use crate::base::failure::Failure;

const TICK: Duration = Duration::from_millis(100);

/// Watches the health of the log, from the moment that the log starts.
pub(crate) struct LogWatch {
    sessions: Arc<Sessions>,
    health: Arc<Health>,
    /// Whether the store's plugin runs. Without it, the store's condition is reported only when there is a fault.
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
        let mut was_cut_off = false;
        loop {
            let is_cut_off = self.sessions.replica().is_cut_off();
            if is_cut_off {
                self.sessions.replica().give_up();
            }
            if is_cut_off && !was_cut_off {
                // Close the AMQP connections. Unlike an MQTT client, an AMQP consumer gets nothing without the log, and
                // should move to another node.
                let all = self.sessions.table().all();
                let amqp = all.filter(|session| session.engine.id.lid == AMQP_LISTENER);
                amqp.for_each(|session| session.mailbox.request_close(Failure::NoQuorum.into()));
            }
            was_cut_off = is_cut_off;
            if log.availability() == Availability::Excluded {
                self.sessions
                    .table()
                    .all()
                    .for_each(|session| session.mailbox.request_close(Close::by_log(CloseReason::NodeDown)));
            }
            if self.has_store_plugin.load(Ordering::Relaxed) || log.fault().is_some() {
                // A single node stays ready, because most of what its clients do needs no disk and they have nowhere
                // else to go. A cluster node that still follows the log stays ready too, because its clients can free
                // disk space.
                let condition = if log.availability() == Availability::Excluded && log.fault().is_some() {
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
            sleep_to_tick(TICK).await;
        }
    }
}
