//! Counters. The `auth` and `delivery` prefixes are released names.

use std::sync::OnceLock;

use ciqadamq_session_state::Limits;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};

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
        let counter = |name: &str, help: &str| -> prometheus::Result<IntCounter> {
            let counter = IntCounter::new(format!("ciqadamq_{name}_total"), help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok(counter)
        };
        let gauge = |name: &str, help: &str| -> prometheus::Result<IntGauge> {
            let gauge = IntGauge::new(name, help)?;
            registry.register(Box::new(gauge.clone()))?;
            Ok(gauge)
        };
        let help = "TCP connections closed because they sent no CONNECT in time, or were too many";
        let closed_before_connect =
            IntCounterVec::new(Opts::new("ciqadamq_auth_silent_closed_total", help), &["reason"])?;
        closed_before_connect.with_label_values(&["timeout"]);
        registry.register(Box::new(closed_before_connect.clone()))?;
        let help = "CONNECT packets refused for another reason than the credentials or a user's limit";
        let connect_refused = IntCounterVec::new(Opts::new("ciqadamq_connect_refused_total", help), &["reason"])?;
        connect_refused.with_label_values(&["invalid_packet"]);
        registry.register(Box::new(connect_refused.clone()))?;
        Ok(Self {
            received: counter("messages_received", "Messages from clients, Wills and plugins that passed the ACL")?,
            delivered: counter("messages_delivered", "Messages handed to subscribers' sessions, one for each")?,
            sent: counter("delivery_direct", "Messages written to clients")?,
            deferred: counter("delivery_returned", "Messages queued because a client's socket or window was full")?,
            too_large: counter("delivery_too_large", "Messages over their client's Maximum Packet Size")?,
            repeated: counter("idempotency_duplicates", "Messages that did nothing because of their idempotency key")?,
            redelivered: counter(
                "delivery_inherited",
                "Shared messages returned to their group when a connection ended",
            )?,
            undeliverable: counter("delivery_left_behind", "Shared messages dropped because no member was left")?,
            expired: counter("expired_offline_messages", "Messages that expired in the queues of offline sessions")?,
            throttled: counter("auth_throttled", "Pauses in reading from clients that exceed their publish rate")?,
            stalled: counter("auth_laggards_closed", "Connections closed because the client stopped reading")?,
            too_many_sessions: counter("auth_too_many_sessions", "Connections refused at the user's session limit")?,
            evicted: counter("sessions_evicted", "Empty offline sessions ended at their user's session limit")?,
            lost_before_connack: counter("auth_sessions_revived", "Connections lost before CONNACK was written")?,
            violations: counter("protocol_violations", "Malformed or forbidden packets")?,
            closed_before_connect,
            connect_refused,
            buffered_bytes: gauge("ciqadamq_buffered_bytes", "Memory in the buffers of connections")?,
            memory_bytes: gauge("ciqadamq_memory_bytes", "Resident memory of the process")?,
            disk_free_bytes: gauge("ciqadamq_disk_free_bytes", "Free space on the session store's file system")?,
            stored: IntCounter::new("ciqadamq_session_store_stored_total", "Messages that this node has committed")?,
            refused: IntCounter::new("ciqadamq_session_store_refused_total", "Messages that could not be stored")?,
            expired_in_store: IntCounter::new(
                "ciqadamq_session_store_expired_total",
                "Messages that expired in a queue",
            )?,
            retained_cleared: IntCounter::new("ciqadamq_retain_cleared_total", "Retained messages of deleted users")?,
            discards: Discards::new(limits)?,
            dropped: OnceLock::new(),
        })
    }

    /// Counts dropped messages for which no hook fires.
    pub(crate) fn count_dropped(&self, reason: &str, count: u64) {
        self.dropped.get().inspect(|dropped| dropped.with_label_values(&[reason]).inc_by(count));
    }
}
