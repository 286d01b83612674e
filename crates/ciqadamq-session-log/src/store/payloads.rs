//! The content of messages: where each payload is, and all work on the files that hold them.
//!
//! [`write_out`], [`compact`] and [`Received::join`] replace segments. The caller runs one of them at a time.

mod compaction;
mod files;
mod fresh;
mod handle;
mod marks;
mod received;
mod segment;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_state::{Blob, PayloadId, State};
use tokio::time::Instant;

pub(super) use self::compaction::COMPACTING;
pub(crate) use self::compaction::{Space, compact};
pub(crate) use self::files::{Occasion, write_out};
pub(super) use self::files::{copy, open, sweep};
use self::fresh::Fresh;
pub use self::handle::Payload;
pub(crate) use self::handle::{Readers, Reports};
use self::marks::Mark;
pub(crate) use self::received::Received;
use self::segment::Segment;
pub(super) use self::segment::name as segment_name;
pub(crate) use self::segment::{Opening, SEGMENT_BYTES};
use super::disk::Faults;

/// Each live payload is in one of the first four fields. A copy shares the indexes and the content.
#[derive(Clone, Default)]
pub(crate) struct Payloads {
    /// The payloads in files, in ascending, disjoint ranges of identifiers.
    segments: Vec<Segment>,
    /// The payloads that have not been written to a segment yet. They are newer than all others.
    fresh: Fresh,
    /// This node has no intact copy of these.
    missing: BTreeMap<PayloadId, Payload>,
    /// Other nodes' copies of missing payloads, until they are written to segments.
    repaired: Fresh,
    /// The payloads that were released since [`Self::begin`], while new segments are being written.
    released: Option<Vec<PayloadId>>,
    marks: BTreeMap<PayloadId, Mark>,
}

impl Payloads {
    pub(crate) fn insert(&mut self, stored: &[(PayloadId, Blob)]) {
        stored.iter().for_each(|(id, content)| self.fresh.insert(*id, content.clone()));
    }

    pub(crate) fn get(&self, id: PayloadId) -> Option<Payload> {
        let in_memory = |payloads: &Fresh| payloads.get(id).cloned().map(Payload::in_memory);
        in_memory(&self.fresh)
            .or_else(|| self.in_segment(id))
            .or_else(|| in_memory(&self.repaired))
            .or_else(|| self.missing.get(&id).cloned())
    }

    /// Releases a payload, or defers that if it has a bookmark. Returns the bytes that became garbage in a segment.
    pub(crate) fn release(&mut self, id: PayloadId) -> u64 {
        let Some(mark) = self.marks.get_mut(&id) else { return self.remove(id) };
        mark.deferred_at = Some(Instant::now());
        // The other nodes release their copies too, so no repair would come.
        if self.is_missing(id) { self.release_now(id) } else { 0 }
    }

    fn remove(&mut self, id: PayloadId) -> u64 {
        if let Some(released) = &mut self.released {
            released.push(id);
        }
        if self.fresh.remove(id) || self.repaired.remove(id) || self.missing.remove(&id).is_some() {
            return 0;
        }
        self.release_in_segment(id)
    }

    /// All live payloads, in ascending order.
    pub(crate) fn into_live(mut self) -> impl Iterator<Item = (PayloadId, Payload)> {
        let missing = std::mem::take(&mut self.missing);
        merge(self.into_present(), missing.into_iter())
    }

    /// The size of all live payloads.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.segments.iter().map(Segment::live_bytes).sum::<u64>() + self.fresh.bytes() + self.repaired.bytes()
    }

    /// The size of the new content that is in no segment.
    pub(crate) fn bytes_in_memory(&self) -> u64 {
        self.fresh.bytes()
    }

    /// The size of the repaired content that is in no segment.
    pub(crate) fn repaired_bytes(&self) -> u64 {
        self.repaired.bytes()
    }

    /// The payloads that need another node's copy, in ascending order.
    pub(crate) fn missing(&self) -> impl ExactSizeIterator<Item = PayloadId> {
        self.missing.keys().copied()
    }

    pub(crate) fn is_missing(&self, id: PayloadId) -> bool {
        self.missing.contains_key(&id)
    }

    /// Gives up the record of a payload that cannot be read.
    pub(crate) fn mark_missing(&mut self, id: PayloadId, faults: &Arc<Faults>) {
        if self.is_deferred(id) {
            self.release_now(id);
        } else if self.in_segment(id).is_some() {
            self.remove(id);
            self.missing.insert(id, Payload::missing(id, faults));
        }
    }

    /// Takes another node's copy. Returns whether the payload was still missing.
    pub(crate) fn repair(&mut self, id: PayloadId, content: Blob) -> bool {
        let was_missing = self.missing.remove(&id).is_some();
        if was_missing {
            self.repaired.insert(id, content);
        }
        was_missing
    }

    /// Takes another node's copy in place of a record that fails with I/O errors. Returns whether the payload is live.
    pub(crate) fn replace(&mut self, id: PayloadId, content: Blob, faults: &Arc<Faults>) -> bool {
        self.mark_missing(id, faults);
        self.repair(id, content)
    }

    /// The segment whose checksums were compared longest ago, unless that was within `period`.
    pub(crate) fn next_to_scrub(&self, period: Duration) -> Option<Segment> {
        let oldest = self.segments.iter().min_by_key(|segment| segment.verified_at())?;
        oldest.verified_at().is_none_or(|at| at.elapsed() >= period).then(|| oldest.clone())
    }

    /// Begins to replace segments, and returns the payloads that the new ones must hold.
    pub(crate) fn begin(&mut self) -> Self {
        self.released = None;
        let view = self.clone();
        self.released = Some(Vec::new());
        view
    }

    /// The highest identifier that is in use, or was.
    pub(crate) fn last_id(&self) -> Option<PayloadId> {
        let in_segments = self.segments.last().and_then(Segment::last_id);
        in_segments.max(self.fresh.last_id()).max(self.repaired.last_id()).max(self.missing.keys().last().copied())
    }

    /// The numbers of the segments, as a checkpoint lists them.
    pub(crate) fn numbers(&self) -> Vec<u64> {
        self.segments.iter().map(|segment| segment.number).collect()
    }

    /// Records that the stored checkpoint now consists of the segments of `stored`. Returns the other segments, which
    /// the caller drops after it has released the lock.
    pub(crate) fn cover(&mut self, stored: &Self) -> Self {
        let listed: BTreeMap<_, _> = stored.segments.iter().map(|segment| (segment.number, segment)).collect();
        let unlisted = self.segments.extract_if(.., |segment| !listed.contains_key(&segment.number)).collect();
        self.segments.iter_mut().for_each(|segment| segment.cover(listed[&segment.number]));
        Self { segments: unlisted, ..Self::default() }
    }

    /// Ends what [`Self::begin`] began. Returns the earlier segments, which the caller drops after it has released the
    /// lock.
    fn replace_segments(&mut self, segments: Vec<Segment>) -> Vec<Segment> {
        let replaced = std::mem::replace(&mut self.segments, segments);
        for id in self.released.take().unwrap_or_default() {
            self.release_in_segment(id);
        }
        replaced
    }

    /// Ends what [`Self::begin`] began after a failure, and keeps the segments.
    fn abort(&mut self) {
        self.released = None;
    }

    /// Marks the payloads as missing that `state` refers to and that are not here.
    fn find_missing(&mut self, state: &State, faults: &Arc<Faults>) {
        let mut found = self.segments.iter().flat_map(Segment::live_ids).chain(self.fresh.ids()).peekable();
        let absent = state.payloads().filter(|id| found.next_if_eq(id).is_none() && self.repaired.get(*id).is_none());
        self.missing = absent.map(|id| (id, Payload::missing(id, faults))).collect();
    }

    /// The live payloads that are not missing, in ascending order.
    fn into_present(self) -> impl Iterator<Item = (PayloadId, Payload)> {
        let in_segments = self.segments.into_iter().flat_map(Segment::into_live);
        merge(in_segments.chain(self.fresh.into_payloads()), self.repaired.into_payloads())
    }

    fn in_segment(&self, id: PayloadId) -> Option<Payload> {
        self.segments.get(self.position(id))?.get(id)
    }

    fn release_in_segment(&mut self, id: PayloadId) -> u64 {
        let position = self.position(id);
        self.segments.get_mut(position).map_or(0, |segment| segment.release(id))
    }

    fn position(&self, id: PayloadId) -> usize {
        self.segments.partition_point(|segment| segment.last_id() < Some(id))
    }
}

/// Merges two ascending sequences.
fn merge(
    first: impl Iterator<Item = (PayloadId, Payload)>,
    second: impl Iterator<Item = (PayloadId, Payload)>,
) -> impl Iterator<Item = (PayloadId, Payload)> {
    let mut first = first.peekable();
    let mut second = second.peekable();
    std::iter::from_fn(move || match first.peek() {
        Some((next, _)) => second.next_if(|(id, _)| id < next).or_else(|| first.next()),
        None => second.next(),
    })
}
