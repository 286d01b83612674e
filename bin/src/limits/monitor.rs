//! Measures the process and acts near its limits. It has a thread, so that a flood of messages cannot delay it.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_config::{Config, settings};
use ciqadamq_connection::Connections;
use ciqadamq_core::{Condition, Health};
use ciqadamq_resources::memory::{MemoryLimit, resident_bytes};
use ciqadamq_resources::{Usage, files};
use ciqadamq_session_log::LogConfig;
use prometheus::{IntCounter, Registry};
use tracing::{info, warn};

use super::pressure::{Pressure, Verdict};

/// The period of all measurements but that of the resident memory.
const SURVEY_EVERY: Duration = Duration::from_secs(1);
/// Counting many files is slow on older kernels. The period then grows to this multiple of a survey's time.
const SURVEY_COST_RATIO: u32 = 100;
const SURVEY_EVERY_MAX: Duration = Duration::from_secs(10);

/// The monitor runs until this is dropped.
pub struct MonitorGuard {
    _stop: mpsc::Sender<()>,
}

struct Monitor {
    connections: Arc<Connections>,
    health: Arc<Health>,
    store: LogConfig,
    memory_limit: MemoryLimit,
    pressure: Pressure,
    shed: IntCounter,
    next_survey: Instant,
}

/// Takes the first measurement, and starts the thread.
pub fn start(
    config: &Config,
    connections: Arc<Connections>,
    health: Arc<Health>,
    registry: &Registry,
) -> anyhow::Result<MonitorGuard> {
    let mut monitor: Monitor = Monitor {
        connections,
        health,
        store: settings::session_log(config),
        memory_limit: MemoryLimit::find(config.limits.memory_bytes),
        pressure: Pressure::default(),
        shed: super::metrics::register(registry)?,
        next_survey: Instant::now(),
    };
    let mut pause: Duration = monitor.step();
    info!(limit = Usage::current().memory_bytes_max, "memory");
    let (stop, stopped) = mpsc::channel::<()>();
    thread::Builder::new().name("limits".into()).spawn(move || {
        while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            pause = monitor.step();
        }
    })?;
    Ok(MonitorGuard { _stop: stop })
}

impl Monitor {
    /// Returns the time until the next step.
    fn step(&mut self) -> Duration {
        let now: Instant = Instant::now();
        let before: Usage = Usage::current();
        let mut usage: Usage = before;
        if now >= self.next_survey {
            self.survey(&mut usage);
            self.next_survey = now + (now.elapsed() * SURVEY_COST_RATIO).clamp(SURVEY_EVERY, SURVEY_EVERY_MAX);
        }
        usage.memory_bytes = resident_bytes().unwrap_or(usage.memory_bytes);
        let verdict: Verdict = self.pressure.review(usage.memory_bytes, usage.memory_bytes_max, now);
        usage.has_memory_alarm = verdict.refuses_clients;
        usage.publish();
        if let Some(excess_bytes) = verdict.excess_bytes {
            self.shed.inc_by(self.connections.shed_queues(excess_bytes as usize, verdict.kept_bytes as usize) as u64);
        }
        if usage.has_memory_alarm != before.has_memory_alarm {
            self.report("memory", usage.has_memory_alarm, usage.memory_bytes, usage.memory_bytes_max);
        }
        if usage.has_file_alarm() != before.has_file_alarm() {
            self.report("open-files", usage.has_file_alarm(), usage.open_files, usage.open_files_max);
        }
        verdict.pause
    }

    /// A figure that cannot be read keeps its value.
    fn survey(&self, usage: &mut Usage) {
        usage.memory_bytes_max = self.memory_limit.bytes().unwrap_or(usage.memory_bytes_max);
        usage.open_files = files::count().unwrap_or(usage.open_files);
        usage.open_files_max = files::limits().map_or(usage.open_files_max, |limits| limits.soft);
        // In memory mode, only the data directory above the store's exists.
        if let Some(free) = self.store.path.ancestors().find_map(|dir| fs2::available_space(dir).ok()) {
            usage.disk_free_bytes = free;
            usage.disk_reserve_bytes = self.store.reserve_bytes;
        }
    }

    /// The node stays ready, because a load balancer would close the connections that it has.
    fn report(&self, resource: &'static str, is_short: bool, used: u64, limit: u64) {
        if is_short {
            warn!(resource, used, limit, "the node is near a limit and refuses new clients");
            self.health.set(resource, Condition::Degraded("near the limit; new clients are refused".into()));
        } else {
            info!(resource, used, limit, "the node is no longer near this limit");
            self.health.remove(resource);
        }
    }
}
