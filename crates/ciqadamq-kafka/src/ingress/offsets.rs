//! Where a partition is first read, how far its offset may advance, and which records Kafka has deleted unread.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::Skip;

/// One batch of publishes, at most.
const RECORDS_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;

/// Where a group that has no offset for a partition begins to read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At this offset. 0 is the beginning.
    At(i64),
    /// So many records before the end.
    BeforeEnd(i64),
}

/// A record's place in Kafka.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// Its topic.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
}

/// The records that are fetched and not yet durable, in their order. A skipped one keeps its place, so that no offset passes
/// an earlier message.
pub struct Pending<T> {
    records: VecDeque<Fetched<T>>,
    bytes: usize,
}

/// The next offset that a consumer expects in each partition, by topic.
#[derive(Default)]
pub struct Positions(BTreeMap<String, BTreeMap<i32, i64>>);

struct Fetched<T> {
    place: Place,
    bytes: usize,
    message: Result<T, Skip>,
}

impl Start {
    /// Reads `remote.offset`. `None` if it names no place.
    pub(super) fn parse(text: &str) -> Result<Option<Self>, &'static str> {
        Ok(match (text.to_lowercase().as_str(), text.parse::<i64>()) {
            ("beginning", _) => Some(Self::At(0)),
            ("end", _) => Some(Self::BeforeEnd(0)),
            ("stored" | "invalid", _) => None,
            (_, Ok(offset @ 0..)) => Some(Self::At(offset)),
            (_, Ok(distance)) => Some(Self::BeforeEnd(distance.saturating_neg())),
            _ => return Err("remote.offset must be \"beginning\", \"end\", \"stored\" or a number"),
        })
    }

    /// Reads the property `auto.offset.reset`. `None` if it asks for an error.
    pub fn of_reset(value: Option<&str>) -> Option<Self> {
        match value.map(str::to_lowercase).as_deref() {
            Some("smallest" | "earliest" | "beginning") => Some(Self::At(0)),
            Some("error") => None,
            _ => Some(Self::BeforeEnd(0)),
        }
    }

    /// The offset in a partition that has the records from `low` to just before `high`.
    pub fn offset(self, low: i64, high: i64) -> i64 {
        let wanted = match self {
            Self::At(offset) => offset,
            Self::BeforeEnd(distance) => high.saturating_sub(distance),
        };
        wanted.min(high).max(low)
    }
}

impl Positions {
    /// Notes where the consumer begins to read a partition.
    pub fn begin(&mut self, Place { topic, partition, offset }: Place) {
        self.0.entry(topic).or_default().insert(partition, offset);
    }

    /// Notes a fetched record, and returns the unread offsets before it that Kafka has deleted, if there are any.
    ///
    /// Compaction and transactions also leave offsets out, so only those below the partition's `oldest` offset count.
    pub fn advance(&mut self, fetched: &Place, oldest: impl FnOnce() -> i64) -> Option<Range<i64>> {
        let expected = self.0.get_mut(&fetched.topic)?.insert(fetched.partition, fetched.offset + 1)?;
        let gap = (expected < fetched.offset).then(|| expected..oldest().min(fetched.offset));
        gap.filter(|gap| !gap.is_empty())
    }
}

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Self { records: VecDeque::new(), bytes: 0 }
    }
}

impl<T> Pending<T> {
    /// Adds a record of this size behind the others.
    pub fn push(&mut self, place: Place, bytes: usize, message: Result<T, Skip>) {
        self.bytes += bytes;
        self.records.push_back(Fetched { place, bytes, message });
    }

    /// Whether it has no record.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Whether it holds a whole batch.
    pub fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    /// The messages to publish.
    pub fn messages(&self) -> impl Iterator<Item = &T> {
        self.records.iter().filter_map(|record| record.message.as_ref().ok())
    }

    /// Removes all records before the first message that is not durable, and reports the skipped ones.
    ///
    /// Returns, for each partition that has advanced, the place of the next record to read.
    pub fn advance(&mut self, mut durable: usize, mut on_skip: impl FnMut(&Place, Skip)) -> Vec<Place> {
        let mut next = BTreeMap::new();
        while let Some(record) = self.records.pop_front_if(|record| record.message.is_err() || durable > 0) {
            match record.message {
                Ok(_) => durable -= 1,
                Err(skip) => on_skip(&record.place, skip),
            }
            self.bytes -= record.bytes;
            next.insert((record.place.topic, record.place.partition), record.place.offset + 1);
        }
        next.into_iter().map(|((topic, partition), offset)| Place { topic, partition, offset }).collect()
    }

    /// Forgets the records of a partition that has passed to another consumer, which reads them again.
    pub fn revoke(&mut self, topic: &str, partition: i32) {
        self.records.retain(|record| record.place.partition != partition || record.place.topic != topic);
        self.bytes = self.records.iter().map(|record| record.bytes).sum();
    }
}
