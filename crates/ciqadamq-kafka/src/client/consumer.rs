//! The worker of one ingress source. It has a thread, because librdkafka's calls for a group wait for the network.

use std::ffi::CString;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use ciqadamq_broker::{BridgeMemory, BridgePublisher, Unpublishable};
use ciqadamq_core::watched_thread;
use rdkafka::bindings::rd_kafka_get_watermark_offsets;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::{BorrowedHeaders, BorrowedMessage, Headers as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use rmqtt::types::{From, Publish};
use tokio::runtime::Handle;
use tracing::{debug, info, warn};

use super::first_start::FirstStart;
use super::group::Member;
use super::{RETRY_DELAY, TICK, Worker, create, trial};
use crate::ingress::{Membership, Pending, Place, Positions, Record, Skip, Source, Standing, Start};
use crate::properties::RESET;
use crate::status::{Part, Trouble};

/// The pause after the broker has refused a message.
const REFUSAL_DELAY: Duration = Duration::from_millis(500);
/// A consumer with partitions leaves its group after this long a memory alarm. A shorter one is not worth interrupting the whole group.
const ALARM_PATIENCE: Duration = Duration::from_secs(3);

/// The thread ends when the plugin stops or the node drains.
pub(crate) fn spawn(
    worker: Arc<Worker>,
    source: Source,
    publisher: BridgePublisher,
    memory: BridgeMemory,
) -> io::Result<()> {
    worker.start(source.properties(worker.node), trial::problems::<BaseConsumer>);
    let source = Arc::new(source);
    let reader = Reader {
        client_id: source.client_id(worker.node).unwrap_or_default(),
        worker,
        first_start: FirstStart::new(source.clone(), memory),
        source,
        publisher,
        pending: Pending::default(),
        positions: Positions::default(),
        membership: Membership::new(Instant::now()),
        is_retest: false,
        has_left_for_alarm: false,
    };
    let runtime = Handle::current();
    let work = move || {
        // Dropping the publisher needs the runtime too.
        let _context = runtime.enter();
        reader.run();
    };
    thread::Builder::new().name("kafka-ingress".into()).spawn(watched_thread("a Kafka consumer", work)).map(drop)
}

struct Reader {
    worker: Arc<Worker>,
    source: Arc<Source>,
    client_id: String,
    publisher: BridgePublisher,
    first_start: FirstStart,
    pending: Pending<(From, Publish)>,
    positions: Positions,
    /// Of the current consumer.
    membership: Membership,
    /// Whether an earlier consumer has failed, and none has worked since.
    is_retest: bool,
    /// Whether it has left the group during the current memory alarm. Until then it joins in spite of the alarm, because a
    /// group without offsets would later begin behind the records that arrive meanwhile.
    has_left_for_alarm: bool,
}

impl Reader {
    fn run(mut self) {
        let mut retry_at = Instant::now();
        while !self.worker.is_stopped() && !self.publisher.is_draining() {
            self.has_left_for_alarm &= self.publisher.has_memory_alarm();
            if !self.publisher.is_available() || self.has_left_for_alarm {
                self.worker.clear(Part::Records);
            } else if retry_at <= Instant::now() && !self.join() {
                self.is_retest = true;
                retry_at = Instant::now() + RETRY_DELAY;
            }
            thread::sleep(TICK);
        }
    }

    /// Stays in the group for as long as this node can publish. Returns `false` if the consumer has failed before that.
    fn join(&mut self) -> bool {
        let properties = self.source.properties(self.worker.node);
        let default_start = Start::of_reset(properties.get(RESET));
        let member =
            Member::new(self.worker.clone(), self.source.clone(), default_start, self.first_start.is_over.clone());
        let consumer = match create(&properties.resuming_at_oldest(), member) {
            Ok(consumer) => consumer,
            Err(problem) => {
                self.worker.report_properties(problem);
                return false;
            }
        };
        self.membership = Membership::new(Instant::now());
        let outcome = self.consume(&consumer);
        self.pending = Pending::default();
        // This commits the stored offsets, and leaves the group.
        drop(consumer);
        info!(bridge = self.worker.bridge, topic = self.source.topic, "this node has left the Kafka consumer group");
        outcome.unwrap_or_else(|error| {
            self.worker.report_failure(&error);
            self.note_error(&error);
            false
        })
    }

    /// Returns `false` if the consumer is to be replaced after an earlier error.
    fn consume(&mut self, consumer: &BaseConsumer<Member>) -> KafkaResult<bool> {
        consumer.subscribe(&[&self.source.topic])?;
        let mut refused_at: Option<Instant> = None;
        let mut stay_until = Instant::now() + ALARM_PATIENCE;
        while !self.worker.is_stopped() && self.publisher.is_available() {
            if let Err(error) = self.first_start.advance(consumer) {
                self.worker.report_failure(format_args!("cannot save that the entry has started: {error}"));
            }
            if !self.publisher.has_memory_alarm() {
                stay_until = Instant::now() + ALARM_PATIENCE;
            } else if stay_until <= Instant::now() && consumer.assignment()?.count() > 0 {
                self.has_left_for_alarm = self.commit(consumer);
                if self.has_left_for_alarm {
                    break;
                }
                stay_until = Instant::now() + ALARM_PATIENCE;
            }
            // A paused consumer goes on polling, or it would hold up the group's next rebalance.
            let is_waiting = refused_at.is_some_and(|at| at.elapsed() < REFUSAL_DELAY);
            let fetched =
                self.fetch(consumer, if is_waiting || self.pending.is_empty() { TICK } else { Duration::ZERO });
            if is_waiting || !self.publish(consumer) {
                consumer.pause(&consumer.assignment()?)?;
                refused_at = refused_at.filter(|_| is_waiting).or_else(|| Some(Instant::now()));
            } else if refused_at.take().is_some() {
                consumer.resume(&consumer.assignment()?)?;
            }
            fetched?;
            match self.membership.standing(Instant::now()) {
                Standing::Open => {}
                Standing::Working => {
                    self.is_retest = false;
                    self.worker.clear(Part::Records);
                }
                Standing::Unassigned => self.worker.note(Part::Records, Trouble::Unassigned),
                Standing::Failed => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Returns whether Kafka has all stored offsets, including those at which a new group begins.
    fn commit(&self, consumer: &BaseConsumer<Member>) -> bool {
        match consumer.commit_consumer_state(CommitMode::Sync) {
            Err(error) if error.rdkafka_error_code() != Some(Code::NoOffset) => {
                self.worker.report_failure(&error);
                false
            }
            _ => true,
        }
    }

    /// Only an error that a second consumer meets too is a trouble. A restarting Kafka gives such errors for a moment.
    fn note_error(&mut self, error: &KafkaError) {
        self.membership.note_error(Instant::now());
        if self.is_retest {
            let reason = error.rdkafka_error_code().map_or_else(|| error.to_string(), |code| code.to_string());
            self.worker.note(Part::Records, Trouble::Read { topic: self.source.topic.clone(), reason });
        }
    }

    /// Polls at least once, and then takes the records that are ready, up to one batch.
    fn fetch(&mut self, consumer: &BaseConsumer<Member>, mut wait: Duration) -> KafkaResult<()> {
        loop {
            match consumer.poll(std::mem::take(&mut wait)) {
                Some(Ok(record)) => self.add(consumer, &record),
                Some(Err(error)) if loses_records(&error) => return Err(error),
                // The member has logged it, and librdkafka tries again.
                Some(Err(error)) => {
                    if needs_operator(&error) {
                        self.first_start.note_response();
                        self.note_error(&error);
                    }
                    return Ok(());
                }
                None => {
                    let changes = consumer.context().take_changes();
                    changes.revoked.iter().for_each(|(topic, partition)| self.pending.revoke(topic, *partition));
                    changes.assigned.into_iter().for_each(|place| self.positions.begin(place));
                    if changes.has_share {
                        self.first_start.note_response();
                        self.membership.note_assignment(Instant::now());
                    }
                    return changes.failure.map_or(Ok(()), Err);
                }
            }
            if self.pending.is_full() {
                return Ok(());
            }
        }
    }

    fn add(&mut self, consumer: &BaseConsumer<Member>, fetched: &BorrowedMessage<'_>) {
        self.membership.note_record();
        if self.pending.is_empty() {
            self.worker.clear(Part::Connection);
        }
        let Some(target) = self.source.target(fetched.partition()) else { return };
        let record = Record {
            key: fetched.key(),
            value: fetched.payload().unwrap_or_default(),
            headers: fetched.headers().map(headers).unwrap_or_default(),
        };
        let message = target.message(&record, self.worker.node, &self.client_id).and_then(|(from, publish)| {
            let skip = |reason| match reason {
                Unpublishable::Topic => Skip::Topic,
                Unpublishable::Size => Skip::Size,
                Unpublishable::List(fault) => Skip::List(fault),
                Unpublishable::Purpose(fault) => Skip::Purpose(fault),
            };
            Ok((from, self.publisher.prepare(publish).map_err(skip)?))
        });
        let header_bytes: usize = record.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let place = Place { topic: fetched.topic().into(), partition: fetched.partition(), offset: fetched.offset() };
        if let Some(gap) = self.positions.advance(&place, || oldest_offset(consumer, &place)) {
            report_gap(&self.worker, &place, gap);
        }
        self.pending.push(place, fetched.key_len() + fetched.payload_len() + header_bytes, message);
    }

    /// Publishes the pending records, and stores the offsets of the durable ones. Returns whether that was all of them.
    fn publish(&mut self, consumer: &BaseConsumer<Member>) -> bool {
        if self.pending.is_empty() {
            return true;
        }
        let (durable, outcome) = Handle::current().block_on(self.publisher.publish(self.pending.messages()));
        self.worker.counters.records.inc_by(durable as u64);
        for place in self.pending.advance(durable, |place, skip| report_skip(&self.worker, place, skip)) {
            let mut offsets = TopicPartitionList::new();
            let added = offsets.add_partition_offset(&place.topic, place.partition, Offset::Offset(place.offset));
            if let Err(error) = added.and_then(|()| consumer.store_offsets(&offsets)) {
                debug!(bridge = self.worker.bridge, %error, "an offset was not stored, so records will repeat");
            }
        }
        outcome.inspect_err(|error| self.worker.report_failure(format_args!("cannot publish: {error}"))).is_ok()
    }
}

/// librdkafka would go on behind records that it cannot decode, or has stopped for good.
fn loses_records(error: &KafkaError) -> bool {
    use Code::{BadCompression, BadMessage, Fatal, NotImplemented};
    matches!(error, KafkaError::MessageConsumptionFatal(_))
        || matches!(error.rdkafka_error_code(), Some(BadCompression | BadMessage | NotImplemented | Fatal))
}

/// Kafka's protocol lists these as not retriable, apart from the missing topic.
fn needs_operator(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            Code::UnknownTopicOrPartition
                | Code::UnknownTopic
                | Code::InvalidTopic
                | Code::TopicAuthorizationFailed
                | Code::GroupAuthorizationFailed
                | Code::InvalidGroupId
                | Code::InvalidSessionTimeout
                | Code::InconsistentGroupProtocol
                | Code::GroupMaxSizeReached
                | Code::UnsupportedCompressionType
                | Code::AutoOffsetReset
        )
    )
}

/// The oldest offset of a record's partition, as Kafka's last response gave it. It is negative if that gave none.
fn oldest_offset(consumer: &BaseConsumer<Member>, place: &Place) -> i64 {
    let (mut low, mut high) = (-1, -1);
    if let Ok(topic) = CString::new(place.topic.as_str()) {
        let client = consumer.client().native_ptr();
        // The crate's `fetch_watermarks` would wait for Kafka after each transaction. A failure here leaves `low` as it is.
        // SAFETY: the client, the name and both numbers outlive the call, which keeps none of the pointers.
        unsafe { rd_kafka_get_watermark_offsets(client, topic.as_ptr(), place.partition, &mut low, &mut high) };
    }
    low
}

fn headers(all: &BorrowedHeaders) -> Vec<(&str, &[u8])> {
    // The crate panics at a name that is not UTF-8, which MQTT could not carry either.
    let read = |index| catch_unwind(AssertUnwindSafe(|| all.try_get(index))).ok()?;
    (0..all.count()).filter_map(read).filter_map(|header| Some((header.key, header.value?))).collect()
}

fn report_gap(worker: &Worker, Place { topic, partition, .. }: &Place, gap: Range<i64>) {
    let records = gap.end.abs_diff(gap.start);
    worker.report_skipped(records, "deleted by Kafka before they were read", "the topic's retention");
    if let Some(suppressed) = worker.log.spend() {
        warn!(
            bridge = worker.bridge,
            topic,
            partition,
            first_offset = gap.start,
            records,
            suppressed,
            "Kafka has deleted records before the bridge read them; it goes on at the oldest one"
        );
    }
}

fn report_skip(worker: &Worker, Place { topic, partition, offset }: &Place, skip: Skip) {
    match skip {
        Skip::Topic => worker.report_skipped(1, "no valid topic", "the records' keys and the entry's local.topic"),
        Skip::Size => worker.report_skipped(1, "too large", "mqtt.max_packet_size"),
        Skip::List(_) => worker.report_skipped(1, "invalid list of users", "the records' header x-userids"),
        Skip::Purpose(_) => {
            worker.report_skipped(1, "invalid x-ciqadamq header", "the records' QoS and x-ciqadamq headers")
        }
    }
    let reason = match skip {
        Skip::Topic => "its key makes no valid topic, or one under $",
        Skip::Size => "it is larger than mqtt.max_packet_size",
        Skip::List(fault) => fault.as_str(),
        Skip::Purpose(fault) => fault.as_str(),
    };
    if let Some(suppressed) = worker.log.spend_for(reason) {
        warn!(bridge = worker.bridge, topic, partition, offset, reason, suppressed, "a Kafka record is skipped");
    }
}
