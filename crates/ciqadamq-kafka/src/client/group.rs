//! A consumer's part in its group: which partitions it takes, and where it begins to read them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use tracing::info;

use super::Worker;
use crate::ingress::{Place, Source, Start};

/// The longest wait for an offset.
const QUERY_WAIT: Duration = Duration::from_secs(10);

/// librdkafka calls it from `poll`.
pub(super) struct Member {
    worker: Arc<Worker>,
    source: Arc<Source>,
    /// By `auto.offset.reset`.
    default_start: Option<Start>,
    /// Whether the entry's [first start](super::first_start) is over.
    has_started: Arc<AtomicBool>,
    changes: Mutex<Changes>,
    /// This member's part of the gauge, which the bridge's other consumers share.
    counted_partitions: AtomicI64,
}

/// What the rebalances have done since the worker last asked.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) revoked: Vec<(String, i32)>,
    /// Where the consumer begins to read its new partitions.
    pub(super) assigned: Vec<Place>,
    /// Whether it has got its share, which may be empty.
    pub(super) has_share: bool,
    /// The consumer has partitions that it does not read, and must be replaced.
    pub(super) failure: Option<KafkaError>,
}

impl Member {
    pub(super) fn new(
        worker: Arc<Worker>,
        source: Arc<Source>,
        default_start: Option<Start>,
        has_started: Arc<AtomicBool>,
    ) -> Self {
        let member = Self {
            worker,
            source,
            default_start,
            has_started,
            changes: Mutex::default(),
            counted_partitions: AtomicI64::new(0),
        };
        // An alert needs the series before the group has assigned anything.
        member.count_partitions(0);
        member
    }

    fn count_partitions(&self, count: usize) {
        let before = self.counted_partitions.swap(count as i64, Ordering::Relaxed);
        self.worker.counters.partitions.with_label_values(&[&self.worker.bridge]).add(count as i64 - before);
    }

    pub(super) fn take_changes(&self) -> Changes {
        std::mem::take(&mut self.changes.lock())
    }

    fn assign(&self, consumer: &BaseConsumer<Self>, partitions: &TopicPartitionList) -> KafkaResult<()> {
        match consumer.rebalance_protocol() {
            RebalanceProtocol::Cooperative => consumer.incremental_assign(partitions),
            _ => consumer.assign(partitions),
        }
    }

    fn take(&self, consumer: &BaseConsumer<Self>, mut partitions: TopicPartitionList) -> KafkaResult<()> {
        let starts = self.first_offsets(consumer, &partitions).inspect_err(|_| {
            // librdkafka waits for an assignment. The first error is the one to report.
            self.assign(consumer, &TopicPartitionList::new()).ok();
        })?;
        for start in starts.elements() {
            partitions.set_partition_offset(start.topic(), start.partition(), start.offset())?;
        }
        self.assign(consumer, &partitions)?;
        // A partition remembers its pause from an earlier assignment.
        consumer.resume(&partitions)?;
        if starts.count() > 0 {
            // The next consumer would otherwise begin at a later end, and miss the records in between.
            consumer.store_offsets(&starts)?;
            consumer.commit(&starts, CommitMode::Async)?;
        }
        self.changes.lock().has_share = true;
        let numbers: Vec<_> = partitions.elements().iter().map(|one| one.partition()).collect();
        info!(bridge = self.worker.bridge, topic = self.source.topic, partitions = ?numbers, "this node reads from Kafka");
        Ok(())
    }

    /// The offsets for the partitions that the group has never read. It also notes where each partition begins.
    fn first_offsets(&self, consumer: &BaseConsumer<Self>, of: &TopicPartitionList) -> KafkaResult<TopicPartitionList> {
        let mut starts = TopicPartitionList::new();
        if of.count() == 0 {
            return Ok(starts);
        }
        let has_started = self.has_started.load(Ordering::Relaxed);
        for committed in consumer.committed_offsets(of.clone(), QUERY_WAIT)?.elements() {
            committed.error()?;
            let (topic, partition) = (committed.topic(), committed.partition());
            let start = self.source.target(partition).and_then(|target| target.start).or(self.default_start);
            let start = start.map(|start| if has_started { Start::At(0) } else { start });
            let offset = match (committed.offset(), start) {
                (Offset::Offset(offset), _) => offset,
                (_, Some(start)) => {
                    let (low, high) = consumer.fetch_watermarks(topic, partition, QUERY_WAIT)?;
                    let offset = start.offset(low, high);
                    starts.add_partition_offset(topic, partition, Offset::Offset(offset))?;
                    offset
                }
                (_, None) => continue,
            };
            self.changes.lock().assigned.push(Place { topic: topic.into(), partition, offset });
        }
        Ok(starts)
    }

    fn give_up(&self, consumer: &BaseConsumer<Self>, partitions: &TopicPartitionList) -> KafkaResult<()> {
        let all = partitions.elements();
        self.changes.lock().revoked.extend(all.iter().map(|one| (one.topic().to_owned(), one.partition())));
        match consumer.rebalance_protocol() {
            RebalanceProtocol::Cooperative => consumer.incremental_unassign(partitions),
            _ => consumer.unassign(),
        }
    }
}

impl ClientContext for Member {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.worker.relay(level, facility, text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.worker.report_error(&error, reason);
    }
}

impl ConsumerContext for Member {
    /// The group shares out all partitions of the topic, and each member reads those of its share that an entry names.
    fn rebalance(&self, consumer: &BaseConsumer<Self>, event: RDKafkaRespErr, share: &mut TopicPartitionList) {
        let mut partitions = TopicPartitionList::new();
        for one in share.elements().iter().filter(|one| self.source.target(one.partition()).is_some()) {
            partitions.add_partition(one.topic(), one.partition());
        }
        let outcome = match event {
            RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS => self.take(consumer, partitions),
            _ => self.give_up(consumer, &partitions),
        };
        if let Err(error) = outcome {
            self.changes.lock().failure = Some(error);
        }
        self.count_partitions(consumer.assignment().map_or(0, |assigned| assigned.count()));
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.count_partitions(0);
    }
}
