//! The worker of one egress entry. While this node consumes the entry's queue, it writes the messages to Kafka.

mod holding;
mod reports;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_broker::{BridgeConsumer, BridgeError, BridgeMemory, BridgeMessage, BridgeQueue};
use ciqadamq_core::FailureReason;
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::producer::BaseProducer;
use thiserror::Error;
use tokio::time::sleep;
use tracing::info;

use super::probe::Probe;
use super::writer::{Report, Writer, fault_of};
use super::{RETRY_DELAY, TICK, Worker, trial};
use crate::egress::{Disposition, EgressRoute, Holds, Outbox};
use crate::status::Part;
use crate::timers;

/// How long a producer that is to be closed waits for Kafka's confirmations. The next one repeats the other records.
const FLUSH_WAIT: Duration = Duration::from_secs(2);
/// A node that can write nothing for this long offers the queue to the others.
const STALL_WAIT: Duration = Duration::from_secs(60);
/// A node that has lost the queue lists its troubles this much longer, until the next writer can list them.
const HANDOVER_WAIT: Duration = Duration::from_secs(15);
/// A durable entry tries a refused record again for this long, and then parks it.
const PARK_AFTER: Duration = Duration::from_secs(30);
const REPORTS_MAX: usize = 4096;
/// The Reason Codes of MQTT that the operator sees for a parked message.
const TOPIC_NAME_INVALID: u8 = 0x90;
const PACKET_TOO_LARGE: u8 = 0x95;
const PAYLOAD_FORMAT_INVALID: u8 = 0x99;

/// Ends when the plugin stops or the node drains.
pub(crate) async fn run(worker: Arc<Worker>, route: EgressRoute, mut queue: BridgeQueue) {
    worker.start(route.properties(worker.node), trial::problems::<BaseProducer>);
    let route = Arc::new(route);
    let mut consumed_at = Instant::now();
    while !worker.is_stopped() && !queue.is_draining() {
        match queue.try_consume().await {
            Ok(Some(consumer)) => {
                info!(bridge = worker.bridge, filter = route.filter, "this node writes to Kafka");
                let forwarder = Forwarder {
                    worker: &worker,
                    route: &route,
                    queue: &queue,
                    worked: queue.memory(),
                    save_at: Instant::now(),
                    consumer,
                    outbox: Outbox::default(),
                    failed_topics: BTreeSet::new(),
                    holds: Holds::default(),
                    probe: None,
                    probe_at: Instant::now(),
                    is_denied: false,
                    keeps_trouble_until: Instant::now() + HANDOVER_WAIT,
                    progress_at: Instant::now(),
                };
                if let Err(reason) = forwarder.run().await {
                    worker.report_failure(&reason);
                    if matches!(reason, Handover::Stalled) {
                        // Another node may reach Kafka.
                        sleep(RETRY_DELAY).await;
                    }
                }
                consumed_at = Instant::now();
            }
            Ok(None) if consumed_at.elapsed() >= HANDOVER_WAIT => {
                worker.clear(Part::Records);
                worker.clear(Part::Topics);
            }
            Ok(None) => {}
            Err(error) => worker.report_failure(error),
        }
        sleep(TICK).await;
    }
}

/// Why a node stops consuming a queue.
#[derive(Debug, Error)]
enum Handover {
    #[error(transparent)]
    Lost(#[from] BridgeError),
    #[error("Kafka has confirmed no record for {} s", STALL_WAIT.as_secs())]
    Stalled,
}

struct Forwarder<'a> {
    worker: &'a Arc<Worker>,
    route: &'a Arc<EgressRoute>,
    queue: &'a BridgeQueue,
    consumer: BridgeConsumer,
    /// The topics that have ever taken a record. An entry with one topic does not use it.
    worked: BridgeMemory,
    /// The end of the pause after a failure to save those.
    save_at: Instant,
    outbox: Outbox<BridgeMessage>,
    /// The topics to hold when the current producer is gone.
    failed_topics: BTreeSet<String>,
    /// The messages of one topic are either all here or all in the outbox.
    holds: Holds<BridgeMessage>,
    probe: Option<Probe>,
    /// When the next probe is due.
    probe_at: Instant,
    /// The last probe was refused a topic that the entry waits for. Another node may have the right to it.
    is_denied: bool,
    /// The trouble with a topic that an earlier forwarder has listed stays so long, unless this one meets its own.
    keeps_trouble_until: Instant,
    /// When a producer last settled a message, found a topic to hold, or had no message.
    progress_at: Instant,
}

impl Forwarder<'_> {
    async fn run(mut self) -> Result<(), Handover> {
        while !self.must_stop() {
            let progress_before = self.progress_at;
            match Writer::new(self.worker, &self.route.properties(self.worker.node)) {
                Ok(mut writer) => {
                    let outcome = self.forward(&mut writer).await;
                    self.settle(writer.close().await);
                    self.save_worked().await;
                    self.outbox.rewind();
                    self.hold_failed_topics();
                    outcome?;
                }
                Err(problem) => self.worker.report_properties(problem),
            }
            let retry_at = Instant::now() + RETRY_DELAY;
            while self.progress_at == progress_before && Instant::now() < retry_at && !self.must_stop() {
                self.check()?;
                sleep(TICK).await;
            }
        }
        Ok(())
    }

    fn check(&self) -> Result<(), Handover> {
        self.consumer.check()?;
        if self.progress_at.elapsed() < STALL_WAIT { Ok(()) } else { Err(Handover::Stalled) }
    }

    fn must_stop(&self) -> bool {
        self.worker.is_stopped() || self.queue.is_draining()
    }

    /// Ends when the producer must be replaced, or when the worker stops.
    async fn forward(&mut self, writer: &mut Writer) -> Result<(), Handover> {
        let mut stop_at = None;
        let mut replace_at = None;
        let mut reports = Vec::new();
        loop {
            if stop_at.is_none() {
                // A worker that stops takes once more, because no other consumer gets the QoS 0 messages in its mailbox.
                stop_at = self.must_stop().then(|| Instant::now() + FLUSH_WAIT);
                self.consumer.take().await?.into_iter().for_each(|message| self.admit(message));
            }
            self.save_worked().await;
            self.finish_probe();
            self.start_probe();
            if self.outbox.is_empty() && !self.is_denied {
                self.progress_at = Instant::now();
            }
            self.update_status();
            self.check()?;
            self.send(writer);
            let has_stopped = stop_at.is_some_and(|at| self.outbox.is_empty() || at <= Instant::now());
            if self.outbox.needs_new_producer() {
                replace_at.get_or_insert_with(|| Instant::now() + FLUSH_WAIT);
            }
            let must_replace = replace_at.is_some_and(|at| !self.outbox.may_flush() || at <= Instant::now());
            if has_stopped || must_replace {
                return Ok(());
            }
            tokio::select! {
                biased;
                _ = writer.reports.recv_many(&mut reports, REPORTS_MAX) => self.settle(reports.drain(..)),
                () = self.consumer.ready(), if stop_at.is_none() => {}
                () = sleep(TICK) => {}
            }
        }
    }

    fn send(&mut self, writer: &Writer) {
        while let Some((id, message)) = self.outbox.peek() {
            let result = writer.send(self.route, id, message);
            if result == Err(Code::QueueFull) {
                return;
            }
            self.outbox.mark_sent(id);
            if result.is_err()
                && let Some(refused) = self.conclude((id, result), true)
            {
                self.consumer.acknowledge(&[refused.receipt()]);
            }
        }
    }

    fn settle(&mut self, reports: impl IntoIterator<Item = Report>) {
        let settled = reports.into_iter().filter_map(|report| self.conclude(report, false));
        let receipts: Vec<_> = settled.map(|message| message.receipt()).collect();
        if !receipts.is_empty() {
            self.clear_troubles();
        }
        self.consumer.acknowledge(&receipts);
    }

    /// Returns the message if it is to leave its queue.
    fn conclude(&mut self, (id, result): Report, is_local: bool) -> Option<BridgeMessage> {
        let is_first_failure = !self.outbox.needs_new_producer();
        let judged = result.map_err(|code| fault_of(code, is_local, self.route));
        let reason = result.err().unwrap_or(Code::NoError);
        let message = match self.outbox.report(id, judged) {
            Disposition::Written(message) => {
                self.note_written(&message);
                message
            }
            Disposition::Refused(message) => {
                if self.park(&message, reason) {
                    self.clear_troubles();
                    self.progress_at = Instant::now();
                    return None;
                }
                self.report_refusal(&message, reason);
                message
            }
            Disposition::Held => {
                let topic = topic_of(self.route, self.outbox.get(id)?)?;
                if self.failed_topics.insert(topic.clone()) {
                    self.report_hold(&topic, reason);
                }
                return None;
            }
            Disposition::Kept => {
                // A producer that is closed or has failed purges its other records.
                if is_first_failure && !matches!(reason, Code::PurgeQueue | Code::PurgeInflight) {
                    self.report_kept(reason);
                }
                return None;
            }
        };
        self.progress_at = Instant::now();
        Some(message)
    }

    /// Returns whether the queue keeps a refused message.
    fn park(&mut self, message: &BridgeMessage, reason: Code) -> bool {
        let code = match reason {
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge => PACKET_TOO_LARGE,
            Code::InvalidRecord | Code::InvalidMessage | Code::UnsupportedForMessageFormat => PAYLOAD_FORMAT_INVALID,
            _ => TOPIC_NAME_INVALID,
        };
        let (failure, patience) = (FailureReason::FailureCode(code), timers::effective(PARK_AFTER));
        let is_kept = self.route.limits.is_durable && self.consumer.park(message, failure, patience);
        if is_kept {
            self.report_parking(message, reason);
        }
        is_kept
    }
}

/// The Kafka topic of a message. `None` if it has no valid one.
fn topic_of(route: &EgressRoute, message: &BridgeMessage) -> Option<String> {
    route.record(message.from(), &message.publish().topic).topic
}
