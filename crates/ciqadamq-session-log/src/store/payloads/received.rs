//! The payloads of a snapshot that is being received.
//!
//! Identifiers only rise, so the receiver lacks just the payloads after its last one. In another history an identifier
//! names another message, so the receiver keeps an earlier payload only if it has compared its checksum with the
//! sender's. If the sender has no intact copy, the receiver needs proof that both have the same history instead.

use std::io;
use std::sync::Arc;

use ciqadamq_session_state::{Blob, PayloadId, State};
use parking_lot::RwLock;

use super::files::readable;
use super::segment::{self, Segment};
use super::{Payload, Payloads, merge};
use crate::store::disk::{Disk, Faults, INCOMING, PAYLOADS};

pub(crate) struct Received {
    /// `None` in memory mode.
    disk: Option<Arc<Disk>>,
    /// The node keeps its own payloads up to this one.
    own_until: Option<PayloadId>,
    payloads: Payloads,
    /// The payloads that are known to equal those of the current sender, in ascending order like the next field.
    verified: Vec<PayloadId>,
    /// The payloads that the sender has, and whose local copies could not be read.
    unread: Vec<PayloadId>,
}

impl Received {
    /// Deletes the files of an earlier transfer.
    pub(crate) fn new(disk: Option<Arc<Disk>>, own_until: Option<PayloadId>) -> io::Result<Self> {
        if let Some(disk) = &disk {
            disk.remove(INCOMING)?;
            disk.create_dir(INCOMING)?;
        }
        Ok(Self { disk, own_until, payloads: Payloads::default(), verified: Vec::new(), unread: Vec::new() })
    }

    /// Continues an interrupted transfer. The next sender may have another history.
    pub(crate) fn resumed(self) -> Self {
        Self { verified: Vec::new(), unread: Vec::new(), ..self }
    }

    /// The sender must send the payloads after this one.
    pub(crate) fn last_id(&self) -> Option<PayloadId> {
        self.own_until.max(self.payloads.last_id())
    }

    /// Whether the copies that this node has of these payloads have these checksums. A damaged copy is repaired later.
    pub(crate) fn compare(&mut self, own: &RwLock<Payloads>, checksums: &[(PayloadId, u32)]) -> bool {
        for &(id, checksum) in checksums {
            let copy = if Some(id) <= self.own_until { own.read().get(id) } else { self.payloads.get(id) };
            match copy.map(|copy| copy.read()) {
                Some(Ok(content)) if crc32fast::hash(&content.0) == checksum => self.verified.push(id),
                Some(Ok(_)) => return false,
                Some(Err(_)) => self.unread.push(id),
                None => {}
            }
        }
        true
    }

    /// Whether `own` knows each payload of `state` that was not sent, as a replica of the same history does.
    pub(crate) fn continues(&self, own: &Payloads, state: &State) -> bool {
        state.payloads().take_while(|id| Some(*id) <= self.own_until).all(|id| own.get(id).is_some())
    }

    /// Adds payloads in ascending order.
    pub(crate) fn add(&mut self, batch: Vec<(PayloadId, Blob)>) -> io::Result<()> {
        let last_id = self.last_id();
        let new = batch.into_iter().filter(|(id, _)| Some(*id) > last_id).inspect(|(id, _)| self.verified.push(*id));
        store(self.disk.as_ref(), &mut self.payloads, new.map(|(id, content)| (id, Payload::in_memory(content))))
    }

    /// Returns the payloads of `state`, whose files are then ready for its checkpoint. Those that are neither here nor
    /// in `own` are missing. `is_same_history` says that `state` certainly continues the state of `own`.
    pub(crate) fn join(
        self,
        mut own: Payloads,
        state: &State,
        is_same_history: bool,
        faults: &Arc<Faults>,
    ) -> io::Result<Payloads> {
        let is_own = |id| Some(id) <= self.own_until;
        let is_verified = |id| self.verified.binary_search(&id).is_ok();
        let is_usable = |id| state.has_payload(id) && (is_verified(id) || (is_same_history && is_own(id)));
        let unusable: Vec<_> = state.payloads().filter(|id| !is_usable(*id)).collect();
        // This node may have got the unusable payloads from entries that it applied during the transfer.
        let later = unusable.iter().filter(|_| is_same_history).filter_map(|id| Some((*id, own.get(*id)?)));
        let later: Vec<_> = later.collect();

        // The last file can end in records that the index does not know. They would hide received ones at a restart.
        let earlier = own.segments.partition_point(|segment| segment.last_id() <= self.own_until);
        let segments = own.segments.split_off(earlier.saturating_sub(1));
        let last = Payloads { segments, fresh: own.fresh, ..Payloads::default() };
        let mut new = Payloads::default();
        let is_kept = |id| is_own(id) && is_usable(id) && self.unread.binary_search(&id).is_err();
        let kept = last.into_present().filter(|(id, _)| is_kept(*id));
        store(self.disk.as_ref(), &mut new, readable(kept, &mut Vec::new()))?;
        new.segments.extend(self.payloads.segments);
        if let Some(disk) = &self.disk {
            for number in new.numbers() {
                disk.rename(&segment::name(INCOMING, number), &segment::name(PAYLOADS, number))?;
            }
        }

        let mut segments = own.segments;
        segments.append(&mut new.segments);
        segments.iter_mut().for_each(|segment| segment.retain(&is_usable));
        let in_memory = new.fresh.into_entries().chain(self.payloads.fresh.into_entries());
        let fresh = in_memory.filter(|(id, _)| is_usable(*id)).collect();
        let repaired = own.repaired.into_entries().filter(|(id, _)| is_kept(*id)).collect();
        let mut joined = Payloads { fresh, repaired, ..Payloads::default() };
        match &self.disk {
            Some(disk) => joined.segments = correct(disk, segments, &unusable, later)?,
            None => store(None, &mut joined, readable(later.into_iter(), &mut Vec::new()))?,
        }
        joined.segments.retain(Segment::is_in_use);
        joined.segments.iter_mut().for_each(Segment::cover_live);
        joined.find_missing(state, faults);
        Ok(joined)
    }
}

/// Adds `copies` to the segments, and removes the records of `unusable` from their files, where a restart would find them.
fn correct(
    disk: &Arc<Disk>,
    segments: Vec<Segment>,
    mut unusable: &[PayloadId],
    copies: Vec<(PayloadId, Payload)>,
) -> io::Result<Vec<Segment>> {
    let write = |payloads: &mut dyn Iterator<Item = (PayloadId, Payload)>| {
        Segment::write_all(disk, PAYLOADS, readable(payloads, &mut Vec::new()))
    };
    let mut copies = copies.into_iter().peekable();
    let mut corrected = Vec::with_capacity(segments.len());
    for segment in segments {
        let last_id = segment.last_id();
        let in_range;
        (in_range, unusable) = unusable.split_at(unusable.partition_point(|id| Some(*id) <= last_id));
        let added: Vec<_> = std::iter::from_fn(|| copies.next_if(|(id, _)| Some(*id) <= last_id)).collect();
        if added.is_empty() && !in_range.iter().any(|id| segment.has_record(*id)) {
            corrected.push(segment);
        } else {
            corrected.extend(write(&mut merge(segment.into_live(), added.into_iter()))?);
        }
    }
    corrected.extend(write(&mut copies)?);
    Ok(corrected)
}

fn store(
    disk: Option<&Arc<Disk>>,
    into: &mut Payloads,
    payloads: impl Iterator<Item = (PayloadId, Payload)>,
) -> io::Result<()> {
    match disk {
        Some(disk) => into.segments.extend(Segment::write_all(disk, INCOMING, payloads)?),
        None => {
            for (id, payload) in payloads {
                into.fresh.insert(id, payload.read()?);
            }
        }
    }
    Ok(())
}
