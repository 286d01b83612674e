//! The stored snapshot: the state at one index and its payload segments. Renaming one file commits it.

use std::io::{self, Read};
use std::sync::Arc;

use ciqadamq_consensus::wire::{MembersAt, Position};
use ciqadamq_session_state::{Blob, FORMAT_VERSION, PayloadId, Snapshot, State};
use serde::{Deserialize, Serialize};

use super::disk::{Disk, INCOMING, PAYLOADS};
use super::format::{self, Tag};
use super::payloads::{Payloads, Step};
use super::segment::{self, Opening, Payload, Segment};
use super::spool::Spool;
use crate::types::{Applied, GROUP};

pub(super) const NAME: &str = "checkpoint";
const TAG: Tag = b"CQLC";
/// The encoded state names its own version, and `meta` keeps an older build away from it.
const HEADER: (Tag, u16) = (TAG, FORMAT_VERSION);

/// The stored and sent form of [`Applied`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Coverage(Option<Position>, MembersAt);

impl From<Coverage> for Applied {
    fn from(Coverage(last, members): Coverage) -> Self {
        Self { last_log_id: last.map(Into::into), last_membership: members.into(), ..Self::default() }
    }
}

impl From<&Applied> for Coverage {
    fn from(applied: &Applied) -> Self {
        Self(applied.last_log_id.map(Into::into), applied.last_membership.clone().into())
    }
}

/// A decoded snapshot.
#[derive(Default)]
pub(crate) struct Image {
    pub(crate) applied: Applied,
    pub(crate) state: State,
    pub(crate) state_bytes: u64,
    pub(crate) payloads: Payloads,
}

impl Image {
    /// Decodes a received snapshot.
    pub(crate) fn decode(applied: Applied, state: &Spool, payloads: Payloads) -> io::Result<Self> {
        let image = Self { payloads, ..Self::read(applied, state.reader(), state.len())? };
        let is_complete = image.state.payloads().eq(image.payloads.live_ids());
        is_complete.then_some(image).ok_or_else(|| io::Error::other("the snapshot lacks payloads"))
    }

    fn read(applied: Applied, state: impl Read, state_bytes: u64) -> io::Result<Self> {
        Ok(Self { applied, state: State::read(GROUP, state)?, state_bytes, payloads: Payloads::default() })
    }
}

/// Reads the checkpoint. Payloads that are found damaged are left out, and recorded in the disk's faults.
pub(super) fn load(disk: &Arc<Disk>, opening: Opening) -> io::Result<Image> {
    let Some((_, (coverage, numbers), state)) = format::open::<(Coverage, Vec<u64>)>(disk, NAME, TAG)? else {
        return Ok(Image::default());
    };
    let state_bytes = state.unread_bytes();
    let mut image = Image::read(coverage.into(), state, state_bytes)?;
    let mut last_id = None;
    for number in numbers {
        let is_live = |id| Some(id) > last_id && image.state.has_payload(id);
        let Some(segment) = Segment::open(disk, number, is_live, opening)? else { continue };
        last_id = last_id.max(segment.last_id());
        image.payloads.push(segment);
    }
    let mut found = image.payloads.live_ids().peekable();
    disk.faults.unreadable.lock().extend(image.state.payloads().filter(|id| found.next_if_eq(id).is_none()));
    drop(found);
    Ok(image)
}

/// Removes the files that the checkpoint with these payloads does not use.
pub(crate) fn clean(disk: &Disk, payloads: &Payloads) -> io::Result<()> {
    disk.remove(INCOMING)?;
    disk.remove(&format!("{NAME}.new"))?;
    sweep(disk, &numbers(payloads))
}

/// Writes the planned segments. Returns the numbers of all segments of the checkpoint, and the new ones.
pub(crate) fn write_segments(disk: &Arc<Disk>, steps: Vec<Step>) -> io::Result<(Vec<u64>, Vec<Segment>)> {
    let (before, mut numbers, mut written) = (disk.list(PAYLOADS)?, Vec::new(), Vec::new());
    for step in steps {
        match step {
            Step::Keep(number) => numbers.push(number),
            Step::Write(run) => {
                let mut run = run.into_live().peekable();
                while run.peek().is_some() {
                    let segment = match Segment::write(disk, PAYLOADS, &mut run) {
                        Ok(segment) => segment,
                        Err(error) => return disk.sweep(PAYLOADS, before.into_iter()).and(Err(error)),
                    };
                    numbers.push(segment.number);
                    written.push(segment);
                }
            }
        }
    }
    Ok((numbers, written))
}

/// Makes this the checkpoint, and removes the segments that it does not use. Returns the size of the encoded state.
pub(crate) fn commit(disk: &Arc<Disk>, applied: &Applied, state: &Snapshot, numbers: &[u64]) -> io::Result<u64> {
    disk.sync_dir(PAYLOADS)?;
    let value = (Coverage::from(applied), numbers);
    let bytes = format::save_with(disk, NAME, HEADER, &value, |output| state.write(GROUP, output))?;
    sweep(disk, numbers).map(|()| bytes)
}

/// Adds payloads to a snapshot that is being received.
pub(crate) fn receive(disk: Option<&Arc<Disk>>, into: &mut Payloads, batch: Vec<(PayloadId, Blob)>) -> io::Result<()> {
    let Some(disk) = disk else {
        into.insert(&batch);
        return Ok(());
    };
    let mut batch = batch.into_iter().map(|(id, blob)| (id, Payload::in_memory(blob)));
    while batch.len() > 0 {
        into.segments.push(Segment::write(disk, INCOMING, &mut batch)?);
    }
    Ok(())
}

/// Makes a received snapshot the checkpoint.
pub(crate) fn install(disk: &Arc<Disk>, image: &Image, state: &Spool) -> io::Result<()> {
    let numbers = numbers(&image.payloads);
    for number in &numbers {
        disk.rename(&segment::name(INCOMING, *number), &segment::name(PAYLOADS, *number))?;
    }
    disk.sync_dir(PAYLOADS)?;
    let value = (Coverage::from(&image.applied), numbers);
    format::save_with(disk, NAME, HEADER, &value, |output| io::copy(&mut state.reader(), output).map(drop)).map(drop)
}

fn numbers(payloads: &Payloads) -> Vec<u64> {
    payloads.segments.iter().map(|segment| segment.number).collect()
}

fn sweep(disk: &Disk, numbers: &[u64]) -> io::Result<()> {
    disk.sweep(PAYLOADS, numbers.iter().map(|number| segment::name(PAYLOADS, *number)))
}
