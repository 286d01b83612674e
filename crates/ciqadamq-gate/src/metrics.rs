//! The gate's metrics, and the reasons for which a connection can fail.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ciqadamq_core::LogBudget;
use ciqadamq_metric_table as table;
use ciqadamq_os::resources::Shortage;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};
use tracing::{info, warn};

/// Why a connection was closed at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    Total,
    PerIp,
    /// Unfinished CONNECTs have reached their memory limit.
    Memory,
    OpenFiles,
    ProcessMemory,
}

impl From<Shortage> for Refusal {
    fn from(shortage: Shortage) -> Self {
        match shortage {
            Shortage::OpenFiles => Self::OpenFiles,
            Shortage::Memory => Self::ProcessMemory,
        }
    }
}

impl Refusal {
    const ALL: [Self; 5] = [Self::Total, Self::PerIp, Self::Memory, Self::OpenFiles, Self::ProcessMemory];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Total => "max_pending",
            Self::PerIp => "max_pending_per_ip",
            Self::Memory => "max_pending_bytes",
            Self::OpenFiles => "open_files",
            Self::ProcessMemory => "memory",
        }
    }

    /// The broker's configuration key for this limit.
    fn setting(self) -> Option<&'static str> {
        match self {
            Self::Total => Some("limits.unauthenticated"),
            Self::PerIp => Some("limits.unauthenticated_per_address"),
            Self::ProcessMemory => Some("limits.memory_bytes"),
            Self::Memory | Self::OpenFiles => None,
        }
    }
}

/// Why an accepted connection never got to the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// `connect_timeout` is over.
    Timeout,
    /// The client disconnected before its CONNECT was complete.
    Closed,
    /// No PROXY header where one is required, or a malformed one.
    ProxyHeader,
    /// The TLS handshake failed.
    Tls,
    /// The HTTP request was not a WebSocket upgrade; it was answered.
    NotUpgrade,
    /// Only subprotocols were offered that are not MQTT; it was answered.
    Subprotocol,
    /// A frame that WebSocket forbids, or a text frame.
    WebSocket,
    /// The first packet is not a CONNECT.
    NotConnect,
    /// The CONNECT says it is larger than `max_packet_size`.
    TooLarge,
    /// The gate is being shut down.
    Shutdown,
    /// A limit on pending connections that could be checked only after the accept.
    Refused(Refusal),
}

impl Failure {
    const ALL: [Self; 10] = [
        Self::Timeout,
        Self::Closed,
        Self::ProxyHeader,
        Self::Tls,
        Self::NotUpgrade,
        Self::Subprotocol,
        Self::WebSocket,
        Self::NotConnect,
        Self::TooLarge,
        Self::Shutdown,
    ];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Closed => "closed",
            Self::ProxyHeader => "proxy_header",
            Self::Tls => "tls",
            Self::NotUpgrade => "not_upgrade",
            Self::Subprotocol => "subprotocol",
            Self::WebSocket => "websocket",
            Self::NotConnect => "not_connect",
            Self::TooLarge => "too_large",
            Self::Shutdown => "shutdown",
            Self::Refused(refusal) => refusal.as_str(),
        }
    }

    /// What the log says. `None` if the gate has refused nothing, or if another line has the details.
    pub(crate) fn cause(self) -> Option<&'static str> {
        Some(match self {
            Self::Timeout => "no complete CONNECT within mqtt.connect_timeout_secs",
            Self::ProxyHeader => "the PROXY header is missing or malformed",
            Self::NotUpgrade => "the request is not a WebSocket upgrade",
            Self::Subprotocol => "the client offers no MQTT subprotocol",
            Self::WebSocket => "a WebSocket frame is invalid, or is a text frame",
            Self::NotConnect => "the first packet is not a CONNECT; the client may expect TLS or WebSocket",
            Self::TooLarge => "the CONNECT is larger than mqtt.max_packet_size",
            Self::Closed | Self::Tls | Self::Shutdown | Self::Refused(_) => return None,
        })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The gate's metrics, one set for all listeners.
#[derive(Debug)]
pub(crate) struct Metrics {
    connections: IntGaugeVec,
    tls_waiting: IntGaugeVec,
    accepted: IntCounterVec,
    refused: IntCounterVec,
    failures: IntCounterVec,
    refusal_lines: [Brake; Refusal::ALL.len()],
    /// Each kind of failure has its own, so that a port scanner does not hide the certificate errors of devices.
    handshake_lines: [LogBudget; Failure::ALL.len()],
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        Ok(Self {
            connections: table::GATE_CONNECTIONS.register(registry)?,
            tls_waiting: table::GATE_TLS_WAITING.register(registry)?,
            accepted: table::GATE_ACCEPTED_TOTAL.register(registry)?,
            refused: table::GATE_REFUSED_TOTAL.register(registry)?,
            failures: table::GATE_HANDSHAKE_FAILURES_TOTAL.register(registry)?,
            refusal_lines: Default::default(),
            handshake_lines: Failure::ALL.map(|_| LogBudget::new(10, Duration::from_secs(10))),
        })
    }

    /// The series of one listener. They exist with value 0 from then on, so that a rate can be taken from the first event.
    pub(crate) fn listener(&self, name: &'static str) -> ListenerMetrics {
        for reason in Refusal::ALL {
            self.refused.with_label_values(&[name, reason.as_str()]);
        }
        for reason in Failure::ALL {
            self.failures.with_label_values(&[name, reason.as_str()]);
        }
        ListenerMetrics {
            connections: self.connections.with_label_values(&[name]),
            accepted: self.accepted.with_label_values(&[name]),
        }
    }

    /// The gauge of a listener's TLS handshakes that wait for CPU time.
    pub(crate) fn tls_waiting(&self, listener: &'static str) -> IntGauge {
        self.tls_waiting.with_label_values(&[listener])
    }

    /// Counts and logs a refusal.
    pub(crate) fn refused(&self, listener: &'static str, reason: Refusal) {
        self.refused.with_label_values(&[listener, reason.as_str()]).inc();
        self.log_refusal(listener, reason);
    }

    /// Writes at most one line a second for each reason.
    pub(crate) fn log_refusal(&self, listener: &'static str, reason: Refusal) {
        if let Some(count) = self.refusal_lines[reason as usize].count() {
            warn!(listener, reason = reason.as_str(), count, check = reason.setting(), "connections refused");
        }
    }

    /// Writes at most ten lines in ten seconds for each reason.
    pub(crate) fn log_handshake(&self, listener: &'static str, peer: SocketAddr, reason: Failure, cause: &str) {
        let budget = Failure::ALL.iter().zip(&self.handshake_lines).find(|(kind, _)| **kind == reason);
        if let Some(suppressed) = budget.and_then(|(_, budget)| budget.spend()) {
            info!(listener, %peer, reason = reason.as_str(), cause, suppressed, "handshake refused");
        }
    }

    /// Counts a connection that did not get to the engine.
    pub(crate) fn failed(&self, listener: &'static str, reason: Failure) {
        if let Failure::Refused(refusal) = reason {
            return self.refused(listener, refusal);
        }
        self.failures.with_label_values(&[listener, reason.as_str()]).inc();
    }
}

/// The metrics that every connection updates, looked up once per listener.
#[derive(Debug, Clone)]
pub(crate) struct ListenerMetrics {
    pub(crate) connections: IntGauge,
    pub(crate) accepted: IntCounter,
}

/// Counts an open connection while it lives.
pub(crate) struct OpenGuard(IntGauge);

impl OpenGuard {
    pub(crate) fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Allows one log line per second, which reports how many events it covers.
#[derive(Debug, Default)]
struct Brake {
    state: Mutex<(Option<Instant>, u64)>,
}

impl Brake {
    fn count(&self) -> Option<u64> {
        let mut state = self.state.lock();
        state.1 += 1;
        if state.0.is_some_and(|last| last.elapsed() < Duration::from_secs(1)) {
            return None;
        }
        state.0 = Some(Instant::now());
        Some(std::mem::take(&mut state.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_log_line_is_allowed_and_the_rest_are_counted() {
        let brake = Brake::default();
        assert_eq!(brake.count(), Some(1));
        for _ in 0..9 {
            assert_eq!(brake.count(), None);
        }
        brake.state.lock().0 = None;
        assert_eq!(brake.count(), Some(10));
    }
}
