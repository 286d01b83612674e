//! One producer: it turns messages into records, and reports on each.

use std::sync::Arc;

use ciqadamq_broker::BridgeMessage;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer};
use rmqtt::utils::timestamp_millis;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::spawn_blocking;

use super::{Worker, create};
use crate::egress::{EgressRoute, Fault, headers};
use crate::properties::Effective;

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
    pub(super) fn new(worker: &Arc<Worker>, properties: &Effective) -> Result<Self, String> {
        let (sender, reports) = unbounded_channel();
        let producer = create(properties, Reporter { worker: worker.clone(), reports: sender })?;
        Ok(Self { producer, reports })
    }

    /// Never waits. A report follows unless it fails. After `QueueFull`, the same producer can take the record later.
    pub(super) fn send(&self, route: &EgressRoute, id: usize, message: &BridgeMessage) -> Result<(), Code> {
        let (from, publish) = (message.from(), message.publish());
        let address = route.record(from, &publish.topic);
        let topic = address.topic.as_deref().ok_or(Code::InvalidTopic)?;
        let now = timestamp_millis();
        let mut all = Some(OwnedHeaders::new_with_capacity(HEADERS));
        headers(from, publish, address.local_topic, now, |key, value| {
            all = all.take().map(|all| all.insert(Header { key, value }));
        });
        route.property_headers(publish, |key, value| {
            all = all.take().map(|all| all.insert(Header { key, value: Some(value) }));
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
        match self.producer.send(record) {
            // librdkafka frees a record's room only after its report, so only its own count shows that the queue is empty.
            Err((error, record)) if code_of(&error) == Code::QueueFull && self.producer.in_flight_count() == 0 => {
                self.producer.send(record).map_err(|(error, _)| match code_of(&error) {
                    Code::QueueFull => Code::MessageSizeTooLarge,
                    other => other,
                })
            }
            result => result.map_err(|(error, _)| code_of(&error)),
        }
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
        // The entry makes an illegal name for every record, until an operator acts.
        Code::InvalidTopic if is_local && route.has_one_topic() => Fault::Passing,
        // The record itself decides these, whatever the state of Kafka.
        Code::InvalidTopic | Code::MessageSizeTooLarge if is_local => Fault::Record,
        // A server that has restarted, or whose topics or ACLs are being changed, gives these for a working topic too.
        Code::UnknownTopic
        | Code::UnknownTopicId
        | Code::UnknownPartition
        | Code::UnknownTopicOrPartition
        | Code::TopicAuthorizationFailed
        | Code::InvalidTopic
        | Code::UnsupportedForMessageFormat => Fault::Topic,
        // A compacted topic refuses every record without a key. Older servers call such a record corrupt.
        Code::InvalidRecord | Code::InvalidMessage if !route.has_keys() => Fault::Doubtful,
        // Kafka's protocol lists these as not retriable.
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

    fn error(&self, error: KafkaError, reason: &str) {
        self.worker.report_error(&error, reason);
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
