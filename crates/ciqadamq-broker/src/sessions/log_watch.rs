//! Follows the health of the log, and closes the connections that it can no longer serve.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ciqadamq_core::{Condition, Health};
use ciqadamq_os::ticks::sleep_to_tick;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::CloseReason;
use tokio::time::Instant;
use tracing::warn;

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

/// An unbroken time without a quorum. The node accepts no login during it.
struct Outage {
    since: Instant,
    has_closed_amqp: bool,
    has_closed_all: bool,
}

impl Outage {
    fn new() -> Self {
        Self { since: Instant::now(), has_closed_amqp: false, has_closed_all: false }
    }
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
        let mut outage = None;
        loop {
            if self.sessions.replica().is_cut_off() {
                self.sessions.replica().give_up();
                self.disconnect_without_quorum(outage.get_or_insert_with(Outage::new));
            } else {
                outage = None;
            }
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

    /// Closes connections, so that their clients move to another node. An AMQP consumer gets nothing without the log,
    /// and goes at once. An MQTT client may still exchange QoS 0 messages, and stays for the configured time.
    fn disconnect_without_quorum(&self, outage: &mut Outage) {
        let table = self.sessions.table();
        if !outage.has_closed_amqp {
            outage.has_closed_amqp = true;
            let amqp = table.all().filter(|session| session.engine.id.lid == AMQP_LISTENER);
            amqp.for_each(|session| session.mailbox.request_close(Failure::NoQuorum.into()));
        }
        let limit = self.sessions.env.settings().disconnect_without_quorum_after;
        if !outage.has_closed_all && limit.is_some_and(|limit| outage.since.elapsed() >= limit) {
            outage.has_closed_all = true;
            warn!(setting = "mqtt.disconnect_without_quorum_secs", "no quorum: disconnecting all clients");
            table.all().for_each(|session| session.mailbox.request_close(Failure::NoQuorum.into()));
        }
    }
}
