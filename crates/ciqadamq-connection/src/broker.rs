//! The state that all connections of a node share.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use ciqadamq_core::{AUDIT, Admission, LogBudget, Principal, Principals};
use ciqadamq_protocol::Violation;
use ciqadamq_session_store::Store;
use parking_lot::Mutex;
use rmqtt::context::ServerContext;
use rmqtt::types::{Id, ListenerId, Tx};
use tokio::sync::Semaphore;
use tracing::warn;

use crate::backlog::Backlog;
use crate::config::ConnectionConfig;
use crate::metrics::Metrics;
use crate::session::EngineSession;
use crate::table::Table;
use crate::timers::Timers;

/// rmqtt's listener id for plain TCP. Stored sessions contain these ids.
pub(crate) const TCP_LISTENER: ListenerId = 1;
/// rmqtt's listener id for all other transports.
pub(crate) const OTHER_LISTENER: ListenerId = 2;

pub(crate) struct Broker {
    pub(crate) scx: ServerContext,
    pub(crate) config: ConnectionConfig,
    pub(crate) metrics: Metrics,
    pub(crate) table: Table,
    pub(crate) backlog: Backlog,
    pub(crate) timers: Timers,
    /// `None` if sessions live in memory only.
    pub(crate) store: Option<Arc<Store>>,
    pub(crate) principals: Arc<Principals>,
    /// Unset if the built-in users are not in use.
    pub(crate) admission: OnceLock<Arc<dyn Admission>>,
    /// One permit for each client that may be connected.
    pub(crate) connection_slots: Arc<Semaphore>,
    /// Numbers CONNECT packets in their order of arrival.
    pub(crate) arrivals: AtomicU64,
    /// Makes counting and joining the subscribers of a `$limit` or `$exclusive` filter one step.
    pub(crate) limited_filters: tokio::sync::Mutex<()>,
    /// Sessions that a storage plugin has rebuilt during start-up. `None` afterwards.
    pub(crate) imports: Mutex<Option<Vec<(EngineSession, Tx)>>>,
    pub(crate) is_draining: AtomicBool,
    pub(crate) log: LogBudget,
}

impl Broker {
    pub(crate) fn allows_control_characters(&self, is_superuser: bool, principal: Option<&Principal>) -> bool {
        self.config.allow_control_characters || is_superuser || principal.is_some_and(|who| who.subject().superuser)
    }

    pub(crate) fn report_violation(&self, id: &Id, violation: &Violation) {
        self.metrics.violations.inc();
        if let Some(suppressed) = self.log.spend() {
            warn!(
                target: AUDIT,
                event = "protocol_violation",
                reason = violation.reason,
                username = id.username_ref(),
                client_id = &*id.client_id,
                address = id.remote_addr.map(tracing::field::display),
                suppressed,
                "packet refused"
            );
        }
    }
}
