//! Counters. The `auth` and `delivery` prefixes are released names.

use std::sync::OnceLock;

use ciqadamq_metric_table as table;
use ciqadamq_session_state::Limits;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Registry};

use crate::base::limits::discards::Discards;

pub(crate) struct Metrics {
    pub(crate) received: IntCounter,
    pub(crate) delivered: IntCounter,
    pub(crate) sent: IntCounter,
    pub(crate) deferred: IntCounter,
    pub(crate) too_large: IntCounter,
    pub(crate) repeated: IntCounter,
    pub(crate) redelivered: IntCounter,
    pub(crate) undeliverable: IntCounter,
    pub(crate) expired: IntCounter,
    pub(crate) throttled: IntCounter,
    pub(crate) stalled: IntCounter,
    pub(crate) too_many_sessions: IntCounter,
    pub(crate) evicted: IntCounter,
    pub(crate) lost_before_connack: IntCounter,
    pub(crate) violations: IntCounter,
    pub(crate) closed_before_connect: IntCounterVec,
    pub(crate) connect_refused: IntCounterVec,
    pub(crate) buffered_bytes: IntGauge,
    pub(crate) memory_bytes: IntGauge,
    pub(crate) disk_free_bytes: IntGauge,
    // The store's plugin registers the following metrics.
    pub(crate) stored: IntCounter,
    pub(crate) refused: IntCounter,
    pub(crate) expired_in_store: IntCounter,
    pub(crate) retained_cleared: IntCounter,
    pub(crate) discards: Discards,
    /// The metrics plugin's counters of dropped messages, if it runs.
    pub(crate) dropped: OnceLock<IntCounterVec>,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry, limits: Limits) -> prometheus::Result<Self> {
        let closed_before_connect = table::AUTH_SILENT_CLOSED_TOTAL.register(registry)?;
        closed_before_connect.with_label_values(&["timeout"]);
        let connect_refused = table::CONNECT_REFUSED_TOTAL.register(registry)?;
        connect_refused.with_label_values(&["invalid_packet"]);
        Ok(Self {
            received: table::MESSAGES_RECEIVED_TOTAL.register(registry)?,
            delivered: table::MESSAGES_DELIVERED_TOTAL.register(registry)?,
            sent: table::DELIVERY_DIRECT_TOTAL.register(registry)?,
            deferred: table::DELIVERY_RETURNED_TOTAL.register(registry)?,
            too_large: table::DELIVERY_TOO_LARGE_TOTAL.register(registry)?,
            repeated: table::IDEMPOTENCY_DUPLICATES_TOTAL.register(registry)?,
            redelivered: table::DELIVERY_INHERITED_TOTAL.register(registry)?,
            undeliverable: table::DELIVERY_LEFT_BEHIND_TOTAL.register(registry)?,
            expired: table::EXPIRED_OFFLINE_MESSAGES_TOTAL.register(registry)?,
            throttled: table::AUTH_THROTTLED_TOTAL.register(registry)?,
            stalled: table::AUTH_LAGGARDS_CLOSED_TOTAL.register(registry)?,
            too_many_sessions: table::AUTH_TOO_MANY_SESSIONS_TOTAL.register(registry)?,
            evicted: table::SESSIONS_EVICTED_TOTAL.register(registry)?,
            lost_before_connack: table::AUTH_SESSIONS_REVIVED_TOTAL.register(registry)?,
            violations: table::PROTOCOL_VIOLATIONS_TOTAL.register(registry)?,
            closed_before_connect,
            connect_refused,
            buffered_bytes: table::BUFFERED_BYTES.register(registry)?,
            memory_bytes: table::MEMORY_BYTES.register(registry)?,
            disk_free_bytes: table::DISK_FREE_BYTES.register(registry)?,
            stored: table::SESSION_STORE_STORED_TOTAL.create()?,
            refused: table::SESSION_STORE_REFUSED_TOTAL.create()?,
            expired_in_store: table::SESSION_STORE_EXPIRED_TOTAL.create()?,
            retained_cleared: table::RETAIN_CLEARED_TOTAL.create()?,
            discards: Discards::new(limits)?,
            dropped: OnceLock::new(),
        })
    }

    /// Counts dropped messages for which no hook fires.
    pub(crate) fn count_dropped(&self, reason: &str, count: u64) {
        self.dropped.get().inspect(|dropped| dropped.with_label_values(&[reason]).inc_by(count));
    }
}
