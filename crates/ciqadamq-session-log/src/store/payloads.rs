//! Finds the live payloads, and chooses the ones that a checkpoint writes.

use std::collections::BTreeMap;

use ciqadamq_session_state::{Blob, PayloadId};

use super::fresh::Fresh;
use super::segment::{Payload, Segment};

/// A copy shares the indexes and the content.
#[derive(Clone, Default)]
pub(crate) struct Payloads {
    /// In ascending, disjoint ranges of identifiers.
    pub(super) segments: Vec<Segment>,
    /// Newer than all segments.
    fresh: Fresh,
    /// Released while a checkpoint is being written.
    released: Option<Vec<PayloadId>>,
}

/// A part of the next checkpoint.
pub(crate) enum Step {
    Keep(u64),
    Write(Payloads),
}

impl Payloads {
    pub(crate) fn insert(&mut self, stored: &[(PayloadId, Blob)]) {
        stored.iter().for_each(|(id, content)| self.fresh.insert(*id, content.clone()));
    }

    /// Adds a segment of the stored checkpoint. One without live payloads goes first, which keeps the order.
    pub(super) fn push(&mut self, segment: Segment) {
        let at = if segment.last_id().is_some() { self.segments.len() } else { 0 };
        self.segments.insert(at, segment);
    }

    pub(crate) fn get(&self, id: PayloadId) -> Option<Payload> {
        self.fresh.get(id).cloned().map(Payload::in_memory).or_else(|| self.segments.get(self.position(id))?.get(id))
    }

    /// Returns the bytes that became garbage in a segment.
    pub(crate) fn release(&mut self, id: PayloadId) -> u64 {
        if let Some(released) = &mut self.released {
            released.push(id);
        }
        if self.fresh.remove(id) {
            return 0;
        }
        let position = self.position(id);
        self.segments.get_mut(position).map_or(0, |segment| segment.release(id))
    }

    /// All live payloads, in ascending order.
    pub(crate) fn into_live(self) -> impl Iterator<Item = (PayloadId, Payload)> {
        let in_memory = self.fresh.into_entries().map(|(id, content)| (id, Payload::in_memory(content)));
        self.segments.into_iter().flat_map(Segment::into_live).chain(in_memory)
    }

    /// Their identifiers.
    pub(crate) fn live_ids(&self) -> impl Iterator<Item = PayloadId> {
        self.segments.iter().flat_map(Segment::live_ids).chain(self.fresh.ids())
    }

    /// The size of the content that is in no segment.
    pub(crate) fn bytes_in_memory(&self) -> u64 {
        self.fresh.bytes()
    }

    /// A segment that the caller must verify.
    pub(crate) fn take_unverified(&mut self) -> Option<Segment> {
        let segment = self.segments.iter_mut().find(|segment| !segment.is_verified)?;
        segment.is_verified = true;
        Some(segment.clone())
    }

    /// Begins a checkpoint or a flush, and returns the payloads that it covers.
    pub(crate) fn begin(&mut self) -> Self {
        self.released = Some(Vec::new());
        self.clone()
    }

    /// A segment is rewritten once half of it is garbage, so the total work is linear.
    pub(crate) fn plan(self) -> Vec<Step> {
        let is_written = |at: usize| match self.segments.get(at) {
            Some(segment) => segment.live_bytes * 2 < segment.bytes,
            None => !self.fresh.is_empty(),
        };
        let is_merged_with = |at: usize| is_written(at) || self.segments.get(at).is_some_and(Segment::is_small);
        let mut steps = Vec::new();
        let mut run = Self::default();
        for (at, segment) in self.segments.iter().enumerate() {
            if is_written(at) || (segment.is_small() && (run.live_ids().next().is_some() || is_merged_with(at + 1))) {
                run.segments.push(segment.clone());
            } else {
                steps.extend([Step::Write(std::mem::take(&mut run)), Step::Keep(segment.number)]);
            }
        }
        steps.push(Step::Write(Self { fresh: self.fresh, ..run }));
        steps
    }

    /// Only moves the payloads out of memory. The stored checkpoint still needs all its segments.
    pub(crate) fn plan_flush(self) -> Vec<Step> {
        let kept = self.segments.iter().map(|segment| Step::Keep(segment.number));
        kept.chain([Step::Write(Self { fresh: self.fresh, ..Self::default() })]).collect()
    }

    /// Ends a checkpoint that consists of the segments `numbers`. Returns the replaced data, to be dropped unlocked.
    pub(crate) fn commit(&mut self, numbers: &[u64], written: Vec<Segment>) -> Self {
        let all = self.segments.drain(..).chain(written);
        let mut all: BTreeMap<_, _> = all.map(|segment| (segment.number, segment)).collect();
        self.segments = numbers.iter().filter_map(|number| all.remove(number)).collect();
        let next = self.segments.last().and_then(Segment::last_id).map_or(0, |id| id.0 + 1);
        let newer = self.fresh.copy_from(PayloadId(next));
        let fresh = std::mem::replace(&mut self.fresh, newer);
        for id in self.released.take().unwrap_or_default() {
            self.release(id);
        }
        Self { segments: all.into_values().collect(), fresh, released: None }
    }

    /// Ends a checkpoint that failed.
    pub(crate) fn abort(&mut self) {
        self.released = None;
    }

    pub(crate) fn garbage_bytes(&self) -> u64 {
        self.segments.iter().filter(|s| s.live_bytes * 2 < s.bytes).map(|s| s.bytes - s.live_bytes).sum()
    }

    fn position(&self, id: PayloadId) -> usize {
        self.segments.partition_point(|segment| segment.last_id() < Some(id))
    }
}
