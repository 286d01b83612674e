//! Reads one queue whenever no other node does, and carries out what its [`Health`] decides.

mod latency;
mod queue;
mod report;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_broker::{BridgeError, BridgeReporter, Bridges, HTTP_QUEUE_KIND, Job, WorkConsumer, WorkQueue};
use ciqadamq_core::LogBudget;
use ciqadamq_os::ticks::{next_tick, sleep_to_tick};
use ciqadamq_secrets::Secrets;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::{debug, warn};

use self::latency::Latency;
use crate::backend::Backend;
use crate::body::Body;
use crate::credentials::{Credentials, Missing};
use crate::health::{Admission, Effects, Health, History, Item};
use crate::metrics::{Metrics, QueueMetrics};
use crate::requests::{Attempt, Requests};
use crate::response::RequestError;

const TICK: Duration = Duration::from_millis(250);
const TIDY_INTERVAL: Duration = Duration::from_secs(1);
/// A node that has had no secret for this long offers the queue to the others.
const WITHOUT_SECRET_MAX: Duration = Duration::from_secs(10);
/// After a handover, a node looks this seldom whether the queue is vacant, so that the nodes that have not failed come first.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);
/// How long it does that.
const HANDOVER_REMEMBERED: Duration = Duration::from_secs(60);
/// How long a stopping node waits for open requests. The launcher allows its bridges 5 s.
const DRAIN_WAIT: Duration = Duration::from_secs(4);
/// A failure may mean that the secret has been rotated, but a vault may record every read.
const REREAD_INTERVAL: Duration = Duration::from_secs(300);

pub(crate) struct Reader {
    filter: String,
    queue: WorkQueue,
    backend: Arc<Backend>,
    updates: watch::Receiver<Arc<Backend>>,
    secrets: Arc<Secrets>,
    credentials: Result<Arc<Credentials>, Missing>,
    reread_at: Instant,
    health: Health<Job>,
    reporter: BridgeReporter,
    metrics: QueueMetrics,
    latency: Latency,
    log: LogBudget,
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
        let work = queue::work(settings, filter);
        let queue = bridges.work_queue(HTTP_QUEUE_KIND, name, filter, settings.limits, work, settings.requests_max);
        Self {
            filter: filter.into(),
            reporter: bridges.reporter(&format!("HTTP group {name}")).for_queues(HTTP_QUEUE_KIND, name),
            metrics: metrics.of(queue.name()),
            latency: Latency::default(),
            credentials: Credentials::current(&secrets, settings).map(Arc::new),
            health: Health::new(queue::config(settings, filter)),
            queue,
            backend,
            updates,
            secrets,
            reread_at: Instant::now(),
            log: LogBudget::new(5, Duration::from_secs(60)),
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut defers_until = Instant::now();
        while !self.queue.is_draining() {
            self.refresh();
            match self.queue.try_consume().await {
                Ok(None) => {}
                Ok(Some(consumer)) => {
                    let result = self.consume(consumer).await;
                    self.health.release();
                    self.latency.clear();
                    match result {
                        Ok(()) if self.queue.is_draining() => return,
                        Ok(()) => defers_until = Instant::now() + HANDOVER_REMEMBERED,
                        Err(error) => self.warn("an HTTP group gives up its queue", &error),
                    }
                }
                Err(error) => debug!(group = self.queue.name(), %error, "an HTTP group cannot take its queue yet"),
            }
            if Instant::now() < defers_until {
                sleep(HANDOVER_WAIT).await;
            } else {
                sleep_to_tick(TICK).await;
            }
        }
    }

    /// Returns `Ok` when the node stops, or when another node should try.
    async fn consume(&mut self, mut consumer: WorkConsumer) -> Result<(), BridgeError> {
        let mut requests = Requests::default();
        let mut had_secret_at = Instant::now();
        let mut tick = next_tick(TICK);
        let mut tidy_at = Instant::now();
        while !self.queue.is_draining() {
            let now = Instant::now();
            if now >= tidy_at {
                self.health.tidy(|job| consumer.must_return(job));
                tidy_at = now + TIDY_INTERVAL;
            }
            self.start_requests(&consumer, &mut requests, now);
            self.apply_effects(&mut consumer).await;
            if self.credentials.is_ok() {
                had_secret_at = now;
            }
            let lacks_secret = now >= had_secret_at + WITHOUT_SECRET_MAX && self.queue.has_other_nodes();
            if lacks_secret || self.health.should_hand_over(now) {
                return Ok(());
            }
            let wake_at = self.health.wake_at(now).map_or(tick, |at| at.min(tick));
            tokio::select! {
                Some(attempt) = requests.next() => self.finish(attempt),
                () = consumer.ready() => self.load(&mut consumer).await?,
                () = sleep_until(wake_at) => if wake_at == tick {
                    self.refresh();
                    self.load(&mut consumer).await?;
                    tick = next_tick(TICK);
                },
            }
        }
        let deadline = Instant::now() + DRAIN_WAIT;
        while let Ok(Some(attempt)) = timeout_at(deadline, requests.next()).await {
            self.finish(attempt);
            consumer.finish(self.health.take_effects().verdicts);
        }
        Ok(())
    }

    async fn load(&mut self, consumer: &mut WorkConsumer) -> Result<(), BridgeError> {
        for job in consumer.load().await? {
            self.health.hold(Item {
                id: job.id,
                number: job.number(),
                origin: job.origin(),
                is_retry: job.is_retry,
                failure: job.failure,
                bytes: job.message.publish().payload.len(),
                history: History::default(),
                message: job,
            });
        }
        Ok(())
    }

    fn start_requests(&mut self, consumer: &WorkConsumer, requests: &mut Requests, now: Instant) {
        let Ok(credentials) = &self.credentials else { return };
        while consumer.may_send() {
            let mut body = Body::new(self.backend.settings.has_batches);
            let admit = |job: &Job| {
                if consumer.has_expired(job) {
                    Admission::Expired
                } else if body.push(job) {
                    Admission::Admitted
                } else {
                    Admission::Full
                }
            };
            let Some(request) = self.health.start(now, admit) else { return };
            requests.start(request, body, self.backend.clone(), credentials.clone());
        }
    }

    fn finish(&mut self, Attempt { request, result, ended }: Attempt) {
        self.metrics.count(request.items.len(), &result, ended - request.began);
        // A refused connection would look like a fast backend.
        if matches!(result, Err(RequestError::NoConnection(_))) {
            self.latency.clear();
        } else {
            self.latency.add(ended - request.began);
        }
        if let Err(error) = &result {
            self.warn("a request of an HTTP group failed", error);
        }
        if matches!(result, Err(RequestError::Status { .. } | RequestError::InvalidResponse(_))) {
            self.reread_secret();
        }
        self.health.finish(request, result, ended);
    }

    async fn apply_effects(&mut self, consumer: &mut WorkConsumer) {
        let Effects { verdicts, resumed } = self.health.take_effects();
        if !verdicts.is_empty() {
            consumer.finish(verdicts);
        }
        if !resumed.is_empty()
            && let Err(error) = consumer.end_waits(resumed).await
        {
            debug!(group = self.queue.name(), %error, "the probes of an outage keep their waits");
        }
    }

    /// Follows a reload and a rotation, and updates what the operator sees.
    fn refresh(&mut self) {
        if self.updates.has_changed().unwrap_or(false) {
            self.backend = self.updates.borrow_and_update().clone();
            let settings = &self.backend.settings;
            self.health.configure(queue::config(settings, &self.filter));
            self.queue.configure(settings.limits, queue::work(settings, &self.filter), settings.requests_max);
        }
        self.backend.endpoint.check();
        self.health.has_other_nodes = self.queue.has_other_nodes();
        self.credentials = Credentials::current(&self.secrets, &self.backend.settings).map(Arc::new);
        if self.credentials.is_err() {
            self.reread_secret();
        }
        self.report();
        let timeout = self.backend.settings.timeout;
        self.reporter.set_target(self.queue.name(), self.backend.origin(), timeout, self.latency.median());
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
