//! The payloads of a snapshot that is being received.
//!
//! Identifiers only rise, so the receiver lacks just the payloads after its last one. It keeps the earlier ones, after
//! it has compared their checksums with the sender's: in another history, an identifier names another message.

use std::io;
use std::sync::Arc;

use ciqadamq_session_state::{Blob, PayloadId, State};
use parking_lot::RwLock;

use super::files::readable;
use super::segment::{self, Segment};
use super::{Payload, Payloads};
use crate::error::is_damage;
use crate::store::disk::{Disk, Faults, INCOMING, PAYLOADS};

pub(crate) struct Received {
    /// `None` in memory mode.
    disk: Option<Arc<Disk>>,
    /// The node keeps its own payloads up to this one.
    own_until: Option<PayloadId>,
    payloads: Payloads,
}

impl Received {
    /// Deletes the files of an earlier transfer.
    pub(crate) fn new(disk: Option<Arc<Disk>>, own_until: Option<PayloadId>) -> io::Result<Self> {
        if let Some(disk) = &disk {
            disk.remove(INCOMING)?;
            disk.create_dir(INCOMING)?;
        }
        Ok(Self { disk, own_until, payloads: Payloads::default() })
    }

    /// The sender must send the payloads after this one.
    pub(crate) fn last_id(&self) -> Option<PayloadId> {
        self.own_until.max(self.payloads.last_id())
    }

    /// Whether the copies that this node has of these payloads have these checksums. A damaged copy is repaired later.
    pub(crate) fn agrees_with(&self, own: &RwLock<Payloads>, checksums: &[(PayloadId, u32)]) -> bool {
        checksums.iter().all(|(id, checksum)| {
            let copy = if Some(*id) <= self.own_until { own.read().get(*id) } else { self.payloads.get(*id) };
            copy.is_none_or(|copy| match copy.read() {
                Ok(content) => crc32fast::hash(&content.0) == *checksum,
                Err(error) => is_damage(&error),
            })
        })
    }

    /// Whether `own` knows each payload of `state` that was not sent, as a replica of the same history does.
    pub(crate) fn continues(&self, own: &Payloads, state: &State) -> bool {
        state.payloads().take_while(|id| Some(*id) <= self.own_until).all(|id| own.get(id).is_some())
    }

    /// Adds payloads in ascending order.
    pub(crate) fn add(&mut self, batch: Vec<(PayloadId, Blob)>) -> io::Result<()> {
        let last_id = self.last_id();
        let new = batch.into_iter().filter(|(id, _)| Some(*id) > last_id);
        store(self.disk.as_ref(), &mut self.payloads, new.map(|(id, content)| (id, Payload::in_memory(content))))
    }

    /// Returns the payloads of `state`, whose files are then ready for its checkpoint. Those that are neither here nor
    /// in `own` are missing.
    pub(crate) fn join(self, mut own: Payloads, state: &State, faults: &Arc<Faults>) -> io::Result<Payloads> {
        let is_kept = |id| Some(id) <= self.own_until && state.has_payload(id);
        // The last file can end in records that the index does not know. They would hide received ones at a restart.
        let earlier = own.segments.partition_point(|segment| segment.last_id() <= self.own_until);
        let segments = own.segments.split_off(earlier.saturating_sub(1));
        let last = Payloads { segments, fresh: own.fresh, ..Payloads::default() };
        let mut new = Payloads::default();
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
        for segment in &mut segments {
            segment.retain(|id| state.has_payload(id));
            segment.cover_live();
        }
        segments.retain(Segment::is_in_use);
        let in_memory = new.fresh.into_entries().chain(self.payloads.fresh.into_entries());
        let fresh = in_memory.filter(|(id, _)| state.has_payload(*id)).collect();
        let repaired = own.repaired.into_entries().filter(|(id, _)| is_kept(*id)).collect();
        let mut joined = Payloads { segments, fresh, repaired, ..Payloads::default() };
        joined.find_missing(state, faults);
        Ok(joined)
    }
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
