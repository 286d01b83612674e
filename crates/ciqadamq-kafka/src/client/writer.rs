//! One producer: it turns messages into records, and reports on each.

use std::sync::Arc;

use ciqadamq_connection::BridgeMessage;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer};
use rmqtt::utils::timestamp_millis;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::spawn_blocking;

use super::{Worker, create};
use crate::egress::{EgressRoute, Fault, headers};

/// The most headers that a record has.
const HEADERS: usize = 12;

/// A message's id in the outbox, and its result.
pub(super) type Report = (usize, Result<(), Code>);

pub(super) struct Writer {
    producer: ThreadedProducer<Reporter>,
    /// It holds at most one report for each message of the outbox.
    pub(super) reports: UnboundedReceiver<Report>,
}

struct Reporter {
    worker: Arc<Worker>,
    reports: UnboundedSender<Report>,
}

impl Writer {
    pub(super) fn new(worker: &Arc<Worker>, route: &EgressRoute) -> Result<Self, String> {
        let (sender, reports) = unbounded_channel();
        let producer = create(&route.properties(worker.node), Reporter { worker: worker.clone(), reports: sender })?;
        Ok(Self { producer, reports })
    }

    /// Never waits. A report follows unless it fails.
    pub(super) fn send(&self, route: &EgressRoute, id: usize, message: &BridgeMessage) -> Result<(), Code> {
        let (from, publish) = (message.from(), message.publish());
        let address = route.record(from, &publish.topic);
        let topic = address.topic.as_deref().ok_or(Code::InvalidTopic)?;
        let now = timestamp_millis();
        let mut all = Some(OwnedHeaders::new_with_capacity(HEADERS));
        headers(from, publish, address.local_topic, now, |key, value| {
            all = all.take().map(|all| all.insert(Header { key, value }));
        });
        let record = BaseRecord {
            topic,
            partition: route.partition,
            payload: Some(&publish.payload[..]),
            key: address.key.as_deref(),
            timestamp: Some(now),
            headers: all,
            delivery_opaque: id,
        };
        self.producer.send(record).map_err(|(error, _)| code_of(&error))
    }

    /// Abandons the unconfirmed records, and returns the remaining reports.
    pub(super) async fn close(self) -> Vec<Report> {
        let Self { producer, mut reports } = self;
        // It waits for librdkafka's threads. After a panic there, the records without a report are sent again.
        spawn_blocking(move || drop(producer)).await.ok();
        std::iter::from_fn(|| reports.try_recv().ok()).collect()
    }
}

/// `is_local` says that the producer has not even taken the record.
pub(super) fn fault_of(code: Code, is_local: bool, route: &EgressRoute) -> Fault {
    match code {
        // These would refuse every record of an entry with one topic, until an operator acts.
        Code::UnknownTopic
        | Code::UnknownPartition
        | Code::UnknownTopicOrPartition
        | Code::TopicAuthorizationFailed
        | Code::InvalidTopic => {
            if route.has_one_topic() {
                Fault::Passing
            } else {
                Fault::Record
            }
        }
        // A queue that is full while it is empty is too small for this record.
        Code::MessageSizeTooLarge | Code::QueueFull if is_local => Fault::Record,
        Code::MessageSizeTooLarge | Code::MessageBatchTooLarge | Code::InvalidRecord => Fault::Batch,
        _ => Fault::Passing,
    }
}

fn code_of(error: &KafkaError) -> Code {
    error.rdkafka_error_code().unwrap_or(Code::Fail)
}

impl ClientContext for Reporter {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.worker.relay(level, facility, text);
    }

    fn error(&self, _: KafkaError, reason: &str) {
        self.worker.report_failure(reason);
    }
}

impl ProducerContext for Reporter {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, id: usize) {
        let result = result.as_ref().map(drop).map_err(|(error, _)| code_of(error));
        // Without a receiver, the message has returned to its queue.
        self.reports.send((id, result)).ok();
    }
}
