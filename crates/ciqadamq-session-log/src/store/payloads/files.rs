//! Opens the segments of a checkpoint, and moves payloads from memory to new ones.

use std::io;
use std::sync::Arc;

use ciqadamq_session_state::{PayloadId, State};
use parking_lot::RwLock;

use super::compaction::HEADROOM_BYTES;
use super::fresh::Fresh;
use super::segment::{self, Opening, Segment};
use super::{Payload, Payloads, merge};
use crate::error::is_damage;
use crate::store::disk::{Disk, PAYLOADS};

/// Indexes the segments that the checkpoint with this state lists. The first segment that has a payload supplies it.
pub(in crate::store) fn open(
    disk: &Arc<Disk>,
    numbers: &[u64],
    state: &State,
    opening: Opening,
) -> io::Result<Payloads> {
    let mut payloads = Payloads::default();
    for number in numbers {
        let last_id = payloads.last_id();
        let is_live = |id| Some(id) > last_id && state.has_payload(id);
        payloads.segments.extend(Segment::open(disk, *number, is_live, opening)?.filter(Segment::is_in_use));
    }
    payloads.segments.iter_mut().for_each(Segment::cover_live);
    payloads.find_missing(state, &disk.faults);
    Ok(payloads)
}

/// Why payloads are written out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    Flush,
    /// A checkpoint deletes the files that are replaced, so a segment can be written again with its repaired payloads.
    Checkpoint,
}

/// What has become of the payloads that were to be written.
#[derive(Default)]
struct Outcome {
    /// The repaired payloads that are in segments now.
    repaired: Vec<PayloadId>,
    damaged: Vec<PayloadId>,
}

/// Moves the payloads that `view` has in memory to segments. `view` is the result of [`Payloads::begin`].
///
/// Returns the segments that a checkpoint of `view` must list. A restart ignores the new ones until then. They are in
/// use even if that checkpoint fails, so that a retry does not write them again.
pub(crate) fn write_out(
    shared: &RwLock<Payloads>,
    disk: &Arc<Disk>,
    view: Payloads,
    occasion: Occasion,
) -> io::Result<Payloads> {
    let last_fresh = view.fresh.last_id();
    let mut outcome = Outcome::default();
    let written = without_remains(disk, || write_segments(disk, view, occasion, &mut outcome));
    let mut segments = written.inspect_err(|_| shared.write().abort())?;

    let mut payloads = shared.write();
    outcome.damaged.into_iter().for_each(|id| payloads.mark_missing(id, &disk.faults));
    for id in outcome.repaired {
        payloads.repaired.remove(id);
    }
    let newer = payloads.fresh.copy_from(PayloadId(last_fresh.map_or(0, |id| id.0 + 1)));
    let replaced = (std::mem::replace(&mut payloads.fresh, newer), payloads.replace_segments(segments.clone()));
    drop(payloads);
    drop(replaced);

    segments.retain(Segment::is_in_use);
    Ok(Payloads { segments, ..Payloads::default() })
}

/// Writes the payloads of another store to this one. Returns the numbers of the segments.
pub(in crate::store) fn copy(disk: &Arc<Disk>, payloads: Payloads) -> io::Result<Vec<u64>> {
    let segments = Segment::write_all(disk, PAYLOADS, payloads.into_present())?;
    Ok(Payloads { segments, ..Payloads::default() }.numbers())
}

/// Removes all files but these segments.
pub(in crate::store) fn sweep(disk: &Disk, numbers: &[u64]) -> io::Result<()> {
    disk.sweep(PAYLOADS, numbers.iter().map(|number| segment::name(PAYLOADS, *number)))
}

/// Reads payloads into memory one by one, and leaves out those that it adds to `unreadable`.
pub(super) fn readable(
    payloads: impl Iterator<Item = (PayloadId, Payload)>,
    unreadable: &mut Vec<PayloadId>,
) -> impl Iterator<Item = (PayloadId, Payload)> {
    payloads.filter_map(|(id, payload)| match payload.read() {
        Ok(content) => Some((id, Payload::in_memory(content))),
        Err(error) if is_damage(&error) => {
            unreadable.push(id);
            None
        }
        // The caller reads it again, and fails if the error persists.
        Err(_) => Some((id, payload)),
    })
}

/// Removes the files that `write` has created if it fails.
fn without_remains<T>(disk: &Disk, write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let before = disk.list(PAYLOADS)?;
    write().or_else(|error| disk.sweep(PAYLOADS, before.into_iter()).and(Err(error)))
}

/// Writes the payloads that are in memory, and returns all segments. A segment in whose range a payload was repaired is
/// written again, which keeps the ranges disjoint.
///
/// Such a segment takes its space twice until the checkpoint is stored. Only one is therefore rewritten, and the other
/// repaired payloads wait for later checkpoints.
fn write_segments(
    disk: &Arc<Disk>,
    view: Payloads,
    occasion: Occasion,
    outcome: &mut Outcome,
) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::with_capacity(view.segments.len() + 1);
    let mut repaired = view.repaired.into_entries().peekable();
    let mut may_rewrite = occasion == Occasion::Checkpoint;
    for segment in view.segments {
        let last_id = segment.last_id();
        let copies: Fresh = std::iter::from_fn(|| repaired.next_if(|(id, _)| Some(*id) <= last_id)).collect();
        if may_rewrite && copies.last_id().is_some() {
            match rewrite(disk, &segment, &copies, &mut outcome.damaged) {
                Ok(rewritten) => {
                    segments.extend(rewritten);
                    outcome.repaired.extend(copies.ids());
                    may_rewrite = false;
                    continue;
                }
                Err(error) => tracing::warn!(%error, "repaired messages could not be written, and stay in memory"),
            }
        }
        segments.push(segment);
    }
    let newest: Fresh = repaired.collect();
    outcome.repaired.extend(newest.ids());
    segments.extend(Segment::write_all(disk, PAYLOADS, newest.into_payloads().chain(view.fresh.into_payloads()))?);
    Ok(segments)
}

/// Writes the live payloads of a segment to new ones, together with `copies`.
fn rewrite(
    disk: &Arc<Disk>,
    segment: &Segment,
    copies: &Fresh,
    damaged: &mut Vec<PayloadId>,
) -> io::Result<Vec<Segment>> {
    if disk.free_bytes().is_some_and(|free| free < segment.live_bytes() + copies.bytes() + HEADROOM_BYTES) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let whole = merge(readable(segment.clone().into_live(), damaged), copies.clone().into_payloads());
    without_remains(disk, || Segment::write_all(disk, PAYLOADS, whole))
}
