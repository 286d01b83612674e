//! Tells an entry's first start from all later ones.
//!
//! `remote.offset` and `auto.offset.reset` let a new entry pass over a topic's history. A partition that appears later has no
//! history, so its first records must not be skipped. Kafka shows only that neither has an offset. The session log therefore
//! remembers the entries whose group has once had an offset for each of their partitions, which a missing topic fulfils too.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ciqadamq_broker::{BridgeError, BridgeMemory};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART as MISSING_TOPIC;
use rdkafka::{Offset, TopicPartitionList};
use tokio::runtime::Handle;
use tracing::debug;

use super::group::Member;
use crate::ingress::Source;

/// The consumer reads nothing during a query, so this is short.
const QUERY_WAIT: Duration = Duration::from_secs(2);
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct FirstStart {
    source: Arc<Source>,
    memory: BridgeMemory,
    /// The entry's line in the memory.
    name: String,
    /// The consumers' members read it.
    pub(super) is_over: Arc<AtomicBool>,
    /// When Kafka is asked next. `None` until it has responded to the consumer.
    check_at: Option<Instant>,
}

impl FirstStart {
    pub(super) fn new(source: Arc<Source>, memory: BridgeMemory) -> Self {
        Self { name: source.identity(), source, memory, is_over: Arc::default(), check_at: None }
    }

    /// Notes that Kafka has assigned partitions or has refused the topic, so that a query will not wait in vain.
    pub(super) fn note_response(&mut self) {
        self.check_at.get_or_insert_with(Instant::now);
    }

    /// Learns from the log or from Kafka whether the first start is over. Call it before each poll.
    pub(super) fn advance(&mut self, consumer: &BaseConsumer<Member>) -> Result<(), BridgeError> {
        if self.is_over.load(Ordering::Relaxed) && self.memory.is_saved() {
            return Ok(());
        }
        if self.check_at.is_some_and(|at| at <= Instant::now()) {
            match has_all_offsets(consumer, &self.source) {
                Ok(true) => self.memory.insert(&self.name),
                Ok(false) => {}
                Err(error) => debug!(topic = self.source.topic, %error, "cannot read the offsets of the Kafka group"),
            }
            self.check_at = Some(Instant::now() + CHECK_EVERY);
        }
        let synced = Handle::current().block_on(self.memory.sync());
        self.is_over.store(self.memory.may_have(&self.name), Ordering::Relaxed);
        synced
    }
}

/// It asks about the partitions of all nodes, because each node commits the first offsets of its own.
fn has_all_offsets(consumer: &BaseConsumer<Member>, source: &Source) -> KafkaResult<bool> {
    let pattern = source.topic_pattern();
    let metadata = consumer.fetch_metadata(pattern.is_none().then_some(&source.topic), QUERY_WAIT)?;
    let topics = metadata.topics().iter().filter(|topic| pattern.as_ref().is_none_or(|all| all.is_match(topic.name())));
    let mut partitions = TopicPartitionList::new();
    for topic in topics {
        if topic.error().is_some_and(|error| error != MISSING_TOPIC) {
            return Ok(false);
        }
        for partition in topic.partitions().iter().filter(|partition| source.target(partition.id()).is_some()) {
            partitions.add_partition(topic.name(), partition.id());
        }
    }
    if partitions.count() == 0 {
        return Ok(true);
    }
    let committed = consumer.committed_offsets(partitions, QUERY_WAIT)?;
    Ok(committed.elements().iter().all(|one| matches!(one.offset(), Offset::Offset(_))))
}
