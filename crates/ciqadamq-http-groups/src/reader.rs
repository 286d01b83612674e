//! Reads one queue whenever no other node does, and keeps its requests going.

use std::fmt::Display;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_broker::{BridgeError, BridgeReporter, Bridges, HTTP_QUEUE_KIND, Job, WorkConsumer, WorkQueue};
use ciqadamq_core::{FailureReason, LogBudget, Secret};
use ciqadamq_secrets::{SecretId, Secrets};
use ciqadamq_ticks::{next_tick, sleep_to_tick};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::{debug, warn};

use crate::backend::{Backend, RequestError, Settings};
use crate::congestion::Congestion;
use crate::metrics::{Metrics, QueueMetrics};
use crate::outage::Outage;

const TICK: Duration = Duration::from_millis(250);
/// A node that cannot send for this long offers the queue to the others, because the fault may be its own.
const HAND_OVER_AFTER: Duration = Duration::from_secs(10);
/// The time that the other nodes get to take the queue.
const HAND_OVER_WAIT: Duration = Duration::from_secs(1);
/// How long a stopping node waits for open requests. The launcher allows its bridges 5 s.
const DRAIN_WAIT: Duration = Duration::from_secs(4);
/// A failure may mean that the secret has been rotated, but a vault may record every read.
const REREAD_INTERVAL: Duration = Duration::from_secs(300);

pub(crate) struct Reader {
    queue: WorkQueue,
    backend: Arc<Backend>,
    updates: watch::Receiver<Arc<Backend>>,
    secrets: Arc<Secrets>,
    /// It is empty while the group has no secret.
    keys: Arc<[Secret]>,
    reread_at: Instant,
    outage: Option<Outage>,
    congestion: Congestion,
    reporter: BridgeReporter,
    metrics: QueueMetrics,
    log: LogBudget,
}

/// The open requests. Dropping this cancels them.
#[derive(Default)]
struct Requests {
    open: JoinSet<Attempt>,
    /// The number of those that are from failing lanes.
    retries: usize,
}

struct Attempt {
    job: Job,
    result: Result<(), RequestError>,
    time: Duration,
}

impl Reader {
    pub(crate) fn new(
        filter: &str,
        updates: watch::Receiver<Arc<Backend>>,
        bridges: &Bridges,
        secrets: Arc<Secrets>,
        metrics: &Metrics,
    ) -> Self {
        let backend = updates.borrow().clone();
        let settings = &backend.settings;
        let name = &settings.name;
        let queue = bridges.work_queue(HTTP_QUEUE_KIND, name, filter, settings.limits, settings.work());
        Self {
            reporter: bridges.reporter(&format!("HTTP group {name}")).for_queues(HTTP_QUEUE_KIND, name),
            metrics: metrics.of(queue.name()),
            queue,
            backend,
            updates,
            secrets,
            keys: Arc::default(),
            reread_at: Instant::now(),
            outage: None,
            congestion: Congestion::default(),
            log: LogBudget::new(5, Duration::from_secs(60)),
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        while !self.queue.is_draining() {
            self.refresh();
            match self.queue.try_consume().await {
                Ok(None) => {}
                Ok(Some(consumer)) => match self.consume(consumer).await {
                    Ok(()) if self.queue.is_draining() => return,
                    Ok(()) => sleep(HAND_OVER_WAIT).await,
                    Err(error) => self.warn("an HTTP group gives up its queue", &error),
                },
                Err(error) => debug!(group = self.queue.name(), %error, "an HTTP group cannot take its queue yet"),
            }
            sleep_to_tick(TICK).await;
        }
    }

    /// Returns `Ok` when the node stops, or when another node should try.
    async fn consume(&mut self, mut consumer: WorkConsumer) -> Result<(), BridgeError> {
        let mut requests = Requests::default();
        let mut worked_at = Instant::now();
        let mut tick = next_tick(TICK);
        while !self.queue.is_draining() {
            if self.outage.is_none() && !self.keys.is_empty() {
                worked_at = Instant::now();
            }
            let limit = worked_at + HAND_OVER_AFTER;
            let lacks_secret = self.keys.is_empty() && Instant::now() >= limit;
            let lacks_connection = self.outage.as_ref().is_some_and(|outage| outage.has_failed_since(limit));
            if (lacks_secret || lacks_connection) && self.queue.has_other_nodes() {
                return Ok(());
            }
            self.start_requests(&mut consumer, &mut requests);
            tokio::select! {
                Some(attempt) = requests.next() => self.finish(&mut consumer, attempt),
                () = consumer.ready() => consumer.load().await?,
                () = sleep_until(tick) => {
                    self.refresh();
                    consumer.load().await?;
                    tick = next_tick(TICK);
                }
            }
        }
        let deadline = Instant::now() + DRAIN_WAIT;
        while let Ok(Some(attempt)) = timeout_at(deadline, requests.next()).await {
            self.finish(&mut consumer, attempt);
        }
        Ok(())
    }

    fn start_requests(&mut self, consumer: &mut WorkConsumer, requests: &mut Requests) {
        let requests_max = self.congestion.limit(self.backend.settings.requests_max);
        let retries_max = self.congestion.retries_max(self.backend.settings.requests_max);
        while requests.open.len() < requests_max
            && !self.keys.is_empty()
            && self.outage.as_ref().is_none_or(Outage::is_attempt_due)
            && let Some(job) = consumer.next(requests.retries < retries_max)
        {
            if let Some(outage) = &mut self.outage {
                outage.note_attempt();
            }
            requests.start(job, self.backend.clone(), self.keys.clone());
        }
    }

    fn finish(&mut self, consumer: &mut WorkConsumer, Attempt { job, result, time }: Attempt) {
        self.metrics.count(&result, time);
        let Settings { timeout, requests_max, .. } = self.backend.settings;
        if matches!(result, Ok(()) | Err(RequestError::Status(_))) {
            self.congestion.note_response(&self.backend.slowness, time, timeout, requests_max);
        } else if time >= timeout {
            self.congestion.note_timeout(&self.backend.slowness, requests_max);
        }
        if let Err(error) = &result {
            self.warn("a request of an HTTP group failed", error);
        }
        match result {
            Ok(()) => {
                self.outage = None;
                consumer.finish(job, Ok(()));
            }
            Err(RequestError::Status(status)) => {
                self.outage = None;
                self.reread_secret();
                consumer.finish(job, Err(FailureReason::HttpStatus(status)));
            }
            Err(RequestError::NoResponse(_)) => consumer.finish(job, Err(FailureReason::NoResponse)),
            Err(RequestError::NoConnection(error)) => {
                self.outage = Some(Outage::after(self.outage.take(), error));
                consumer.put_back(job);
            }
        }
    }

    /// Follows a reload and a rotation, and updates the list of problems.
    fn refresh(&mut self) {
        if self.updates.has_changed().unwrap_or(false) {
            self.backend = self.updates.borrow_and_update().clone();
            self.congestion = Congestion::default();
            self.queue.configure(self.backend.settings.limits, self.backend.settings.work());
        }
        self.keys = self.secrets.webhook_keys(&self.backend.settings.name).into();
        if self.keys.is_empty() {
            self.reread_secret();
        }
        self.outage.take_if(|outage| outage.is_stale());
        self.report();
    }

    fn report(&self) {
        let name = self.backend.settings.name.as_str();
        if let Some(version) = self.queue.missing_version() {
            self.reporter.set_fault(
                &format!("sends nothing before cluster version {version}"),
                "Upgrade and start all nodes, and remove cluster.version_max.",
            );
        } else if self.keys.is_empty() {
            let id = SecretId::Webhook(name.into());
            self.reporter.set_fault(
                "has no secret, so its messages wait",
                &format!(
                    "On every node, store the secret {} and reload, or set {} and restart.",
                    id.short(),
                    id.variable()
                ),
            );
        } else if let Some(outage) = self.outage.as_ref().filter(|outage| outage.is_lasting()) {
            self.reporter.set_fault(
                &format!("cannot connect to {}: {}", self.backend.origin(), outage.error),
                &format!("Start the backend, or correct url or ca_file in [http_groups.{name}] and reload."),
            );
        } else {
            self.reporter.clear_fault();
        }
    }

    fn reread_secret(&mut self) {
        if Instant::now() >= self.reread_at {
            self.reread_at = Instant::now() + REREAD_INTERVAL;
            self.secrets.reread_webhook(&self.backend.settings.name);
        }
    }

    fn warn(&self, message: &'static str, error: &dyn Display) {
        if let Some(suppressed) = self.log.spend() {
            warn!(group = self.queue.name(), %error, suppressed, "{message}");
        }
    }
}

impl Requests {
    fn start(&mut self, job: Job, backend: Arc<Backend>, keys: Arc<[Secret]>) {
        self.retries += usize::from(job.is_retry);
        self.open.spawn(async move {
            let began = Instant::now();
            let result = backend.post(&job, &keys).await;
            Attempt { job, result, time: began.elapsed() }
        });
    }

    /// Waits for a request to end. `None` if none is open, or if the runtime is shutting down. The call may be cancelled.
    async fn next(&mut self) -> Option<Attempt> {
        let attempt = match self.open.join_next().await? {
            Ok(attempt) => attempt,
            Err(error) => resume_unwind(error.try_into_panic().ok()?),
        };
        self.retries -= usize::from(attempt.job.is_retry);
        Some(attempt)
    }
}
