//! Measures the process and acts near its limits. It has a thread, so that a flood of messages cannot delay it.

mod alarm;
mod disk;
mod metrics;
mod pressure;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ciqadamq_core::{Condition, Health};
use ciqadamq_os::resources::memory::{Limits, MemoryLimit, own_bytes};
use ciqadamq_os::resources::{Usage, files};
use ciqadamq_session_log::Durability;
use prometheus::{IntCounter, Registry};
use tokio::runtime::Handle;
use tracing::{info, warn};

use self::alarm::Report;
use self::pressure::{Countermeasures, Pressure, Sample};
use super::connections::Connections;
use crate::base::mailbox::alarm::AlarmState;
use crate::base::tasks::report_stopped;
use crate::delivery::shedding::{self, Scope};

/// The period of all measurements but that of the used memory.
const SURVEY_EVERY: Duration = Duration::from_secs(1);
/// Counting many files is slow on older kernels. The period then grows to this multiple of a survey's time.
const SURVEY_COST_RATIO: u32 = 100;
const SURVEY_EVERY_MAX: Duration = Duration::from_secs(10);

/// Keeps the process within its limits of memory and open files, until it is dropped.
pub struct ResourceMonitor {
    _stop: mpsc::Sender<()>,
}

struct Monitor {
    connections: Arc<Connections>,
    health: Arc<Health>,
    memory_limit: MemoryLimit,
    /// As of the last survey.
    limits: Limits,
    pressure: Pressure,
    /// Set during the memory alarm.
    alarm: Option<Report>,
    /// Whether the log says that the current alarm has paused all messages.
    has_logged_pause: bool,
    /// Whether `mqtt.max_connections` refuses logins.
    is_at_connection_limit: bool,
    shed: IntCounter,
    next_survey: Instant,
}

impl ResourceMonitor {
    /// The used memory above which the alarm starts under this limit, if a password hash takes `hash_bytes`.
    pub fn alarm_bytes(limit_bytes: u64, hash_bytes: u64) -> u64 {
        Pressure::new(hash_bytes).alarm_bytes(limit_bytes)
    }

    /// Takes the first measurement, and starts the thread. `memory_bytes` is the operator's own limit, and
    /// `hash_bytes` the memory of one password hash.
    pub fn start(
        connections: Arc<Connections>,
        memory_bytes: u64,
        hash_bytes: u64,
        registry: &Registry,
    ) -> anyhow::Result<Self> {
        let mut monitor = Monitor {
            health: connections.health.clone(),
            connections,
            memory_limit: MemoryLimit::find(memory_bytes),
            limits: Limits::default(),
            pressure: Pressure::new(hash_bytes),
            alarm: None,
            has_logged_pause: false,
            is_at_connection_limit: false,
            shed: metrics::register(registry)?,
            next_survey: Instant::now(),
        };
        let mut pause = monitor.step();
        info!(limit = Usage::current().memory_bytes_max, "memory");
        let (stop, stopped) = mpsc::channel::<()>();
        spawn_thread(move || {
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                match catch_unwind(AssertUnwindSafe(|| monitor.step())) {
                    Ok(next) => pause = next,
                    Err(_) => return report_stopped(&monitor.health, "the limits of memory and files"),
                }
            }
        })?;
        Ok(Self { _stop: stop })
    }
}

impl Monitor {
    /// Returns the time until the next step.
    fn step(&mut self) -> Duration {
        let now = Instant::now();
        let before = Usage::current();
        let mut usage = before;
        if now >= self.next_survey {
            self.survey(&mut usage);
            self.next_survey = now + (now.elapsed() * SURVEY_COST_RATIO).clamp(SURVEY_EVERY, SURVEY_EVERY_MAX);
        }
        usage.memory_bytes = self.limits.used_bytes(usage.open_files).unwrap_or(usage.memory_bytes);
        let sample = self.sample(usage);
        let verdict = self.pressure.review(sample, now);
        usage.has_memory_alarm = verdict.alarm.is_on;
        usage.refuses_untrusted = verdict.refuses_untrusted;
        usage.is_memory_exhausted = verdict.is_exhausted;
        usage.has_waiting_senders = self.connections.env.pool().waiting() > 0;
        self.apply(&verdict, usage);
        self.report_alarm(usage, sample, verdict.alarm);
        if usage.refuses_untrusted != before.refuses_untrusted {
            let problem = usage.refuses_untrusted.then_some("near the limit; untrusted logins are refused");
            self.report("memory", problem, usage.memory_bytes, usage.memory_bytes_max);
        }
        if usage.has_file_alarm() != before.has_file_alarm() {
            let problem = usage.has_file_alarm().then_some("near the limit; new clients are refused");
            self.report("open-files", problem, usage.open_files, usage.open_files_max);
        }
        self.watch_connection_limit(now);
        verdict.pause
    }

    fn sample(&self, usage: Usage) -> Sample {
        let env = &self.connections.env;
        let output_bytes = env.memory().output_bytes();
        let unreserved_bytes = env.memory().buffered_bytes().saturating_sub(output_bytes);
        Sample {
            store_bytes: self.connections.sessions.replica().log.stored_bytes(),
            used_bytes: usage.memory_bytes,
            limit_bytes: usage.memory_bytes_max,
            own_bytes: own_bytes(usage.open_files).unwrap_or(usage.memory_bytes),
            input_bytes: (unreserved_bytes + env.pool().used_bytes()) as u64,
            output_bytes: output_bytes as u64,
            unstored_bytes: env.memory().payloads().unstored_bytes() as u64,
            connections: self.connections.count() as u64,
        }
    }

    fn apply(&self, verdict: &Countermeasures, usage: Usage) {
        let Connections { env, sessions, .. } = &*self.connections;
        let limit_bytes = if usage.memory_bytes_max == 0 { u64::MAX } else { usage.memory_bytes_max };
        env.alarm().set(verdict.alarm);
        env.pool().configure(limit_bytes, verdict.restriction);
        env.pool().hold_large_messages(verdict.holds_large_messages);
        let free_bytes = usage.memory_bytes_max.saturating_sub(usage.memory_bytes);
        sessions.replica().log.note_free_memory(free_bytes, verdict.is_almost_exhausted);
        usage.publish();
        env.memory().set_short(verdict.is_short);
        let buffered_bytes_max = verdict.buffered_bytes_max.try_into().unwrap_or(usize::MAX);
        self.shed.inc_by(self.connections.limit_buffers(buffered_bytes_max) as u64);
        if let Some(goal) = verdict.shedding {
            self.shed.inc_by(shedding::shed(env, sessions.table().all(), Scope::All, goal) as u64);
        }
    }

    /// Measures the limits, the open files and the free disk space. A figure that cannot be read keeps its value.
    fn survey(&mut self, usage: &mut Usage) {
        self.limits = self.memory_limit.read();
        usage.memory_bytes_max = self.limits.lowest_bytes().unwrap_or(usage.memory_bytes_max);
        usage.open_files = files::count().unwrap_or(usage.open_files);
        usage.open_files_max = files::limits().map_or(usage.open_files_max, |limits| limits.soft);
        let store = self.connections.sessions.replica().log.config();
        // In memory mode, only the data directory above the store's exists.
        if let Some(free) = store.path.ancestors().find_map(|dir| fs2::available_space(dir).ok()) {
            usage.disk_free_bytes = free;
            usage.disk_reserve_bytes = store.reserve_bytes;
            disk::report(&self.health, free, store);
        }
    }

    /// Reports when `mqtt.max_connections` begins or ceases to refuse logins.
    fn watch_connection_limit(&mut self, now: Instant) {
        let is_refusing = self.connections.started().is_ok_and(|broker| broker.logins().slots().is_refusing(now));
        if is_refusing != self.is_at_connection_limit {
            self.is_at_connection_limit = is_refusing;
            let limit = self.connections.env.settings().connections_max;
            let problem = is_refusing.then_some("mqtt.max_connections refuses logins");
            self.report("connections", problem, self.connections.count() as u64, limit as u64);
        }
    }

    /// Reports the start or the end of the memory alarm. The node stays ready, because its consumers must reach it.
    fn report_alarm(&mut self, usage: Usage, sample: Sample, state: AlarmState) {
        let (used, limit) = (usage.memory_bytes, usage.memory_bytes_max);
        let alarm = state.is_on.then(|| self.describe_alarm(usage, sample, state));
        if alarm == self.alarm {
            return;
        }
        // The alarm can change between its two forms many times a second, so each form is logged once.
        match alarm {
            Some(Report { pauses_messages: true, .. }) if !self.has_logged_pause => {
                self.has_logged_pause = true;
                warn!(used, limit, "memory alarm: publishers are paused; consume or purge queues, or add memory");
            }
            Some(_) if self.alarm.is_none() => warn!(used, limit, "memory alarm: large messages wait"),
            Some(_) => {}
            None => {
                self.has_logged_pause = false;
                info!(used, limit, "the memory alarm has ended; publishers continue");
            }
        }
        match alarm {
            Some(report) => self.health.set("memory-alarm", Condition::Degraded(report.describe(limit))),
            None => self.health.remove("memory-alarm"),
        }
        self.alarm = alarm;
    }

    fn describe_alarm(&self, usage: Usage, sample: Sample, state: AlarmState) -> Report {
        let own = sample.own_bytes + self.connections.buffered_bytes() as u64;
        let durability = self.connections.sessions.replica().log.config().durability;
        let transit = sample.input_bytes + sample.output_bytes;
        Report::of(usage, own, transit, state.pauses_messages, durability == Durability::Memory, self.alarm)
    }

    /// Reports the start or the end of a shortage. The node stays ready, because a load balancer would close the
    /// connections that it has.
    fn report(&self, resource: &'static str, problem: Option<&str>, used: u64, limit: u64) {
        if let Some(problem) = problem {
            warn!(resource, used, limit, "the node is near a limit and refuses new clients");
            self.health.set(resource, Condition::Degraded(problem.into()));
        } else {
            info!(resource, used, limit, "the node is no longer near this limit");
            self.health.remove(resource);
        }
    }
}

/// Starts the monitor's thread in the context of the current runtime. The thread may drop the last reference to a session
/// that has just ended, and rmqtt then spawns a task.
fn spawn_thread(work: impl FnOnce() + Send + 'static) -> anyhow::Result<JoinHandle<()>> {
    let runtime = Handle::try_current()?;
    let thread = thread::Builder::new().name("limits".into()).spawn(move || {
        let _context = runtime.enter();
        work();
    })?;
    Ok(thread)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_thread_can_spawn_a_task_as_a_dropped_session_does() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let thread = spawn_thread(|| drop(tokio::spawn(async { sender.send("cleared") }))).unwrap();
        assert_eq!(receiver.await, Ok("cleared"));
        thread.join().unwrap();
    }
}
