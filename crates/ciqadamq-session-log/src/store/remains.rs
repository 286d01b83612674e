//! Reads what can be trusted in a store that may be damaged, without changing it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ciqadamq_consensus::runtime::random;
use ciqadamq_session_state::State;
use openraft::{EntryPayload, LogIdOptionExt as _};

use super::checkpoint::{self, Image};
use super::disk::Disk;
use super::entries::Entries;
use super::frames::{Frame, LogFile};
use super::payloads::{self, Opening};
use super::wal::Meta;
use super::{Store, check_continuity};
use crate::error::is_damage;
use crate::inspect::Findings;
use crate::types::{GROUP, Lineage};
use crate::{Durability, LogConfig};

/// Entries are copied this many bytes at a time.
const COPY_BYTES: usize = 4 << 20;

pub(crate) struct Remains {
    pub(crate) findings: Findings,
    disk: Arc<Disk>,
    lineage: Option<Lineage>,
    image: Image,
    /// The entries that continue `image`.
    entries: Entries,
}

impl Remains {
    /// Locks a store that must exist.
    pub(crate) fn lock(config: &LogConfig) -> io::Result<Arc<Disk>> {
        std::fs::metadata(&config.path)?;
        Disk::lock(config, Arc::default()).inspect(|disk| disk.is_inspected.store(true, Relaxed))
    }

    pub(crate) fn read(config: &LogConfig) -> io::Result<Self> {
        let disk = Self::lock(config)?;
        let mut damage = Vec::new();
        let mut note = |result: io::Result<()>| match result {
            Err(error) if is_damage(&error) => {
                damage.push(error.to_string());
                Ok(false)
            }
            result => result.map(|()| true),
        };
        let mut image = Image::default();
        let mut has_checkpoint = note(checkpoint::load(&disk, Opening::Verified).map(|loaded| image = loaded))?;
        if !has_checkpoint {
            has_checkpoint = checkpoint::load(&disk, Opening::Salvage).map(|loaded| image = loaded).is_ok();
        }
        let mut meta = None;
        note(Meta::load(&disk).map(|loaded| meta = loaded))?;

        let covered = image.applied.last_log_id;
        let mut entries = Entries::default();
        for listed in meta.iter().flat_map(|meta| &meta.files).filter(|file| !file.is_covered(covered.index())) {
            let replayed = LogFile::replay(&disk, *listed, covered.index(), |frame, location| {
                match frame {
                    Frame::Entry(entry) => entries.push(entry.into(), Some(location)),
                    Frame::Truncate(from) => entries.truncate(from),
                    Frame::Vote(_) | Frame::Mark => {}
                }
                entries.evict();
            });
            if !note(replayed.map(drop))? {
                break;
            }
        }
        let purged = meta.as_ref().and_then(|meta| meta.purged);
        if has_checkpoint && !note(check_continuity(purged, &entries, covered))? {
            entries = Entries::default();
        }
        if !has_checkpoint && entries.first_index() != Some(0) {
            entries = Entries::default();
        }
        covered.inspect(|covered| entries.purge(*covered));

        let needs_salvage = !damage.is_empty();
        let unreadable = image.payloads.missing().len();
        if unreadable > 0 {
            damage.push(format!("unreadable messages in the payload files: {unreadable}"));
        }
        let state = replay(&image, &entries)?;
        let still_needed = image.payloads.missing().filter(|id| state.has_payload(*id)).count();
        let findings = Findings {
            damage,
            needs_salvage,
            is_salvageable: entries.last().is_some(),
            sessions: state.session_count(),
            messages: state.usage().messages.saturating_sub(still_needed as u64),
            unreadable_messages: unreadable,
            time: state.time(),
        };
        Ok(Self { findings, disk, lineage: meta.and_then(|meta| meta.identity.lineage), image, entries })
    }

    /// Writes a new store, with a new incarnation. Returns the old one's lock.
    pub(crate) fn copy_to(mut self, config: &LogConfig) -> io::Result<Arc<Disk>> {
        // The new store is opened as a cluster's, because a single node's store would go on after a failed write.
        let config = LogConfig { is_clustered: true, durability: Durability::Fsync, ..config.clone() };
        let (store, _) = Store::open(&config, Opening::Quick)?;
        store.change_identity(|identity| identity.lineage = self.lineage.or(Some(Lineage(random()))))?;
        store.require_version(self.image.state.version())?;
        let mut next = self.image.applied.last_log_id.next_index();
        if let Some(disk) = store.disk.as_ref().filter(|_| next > 0) {
            let numbers = payloads::copy(disk, std::mem::take(&mut self.image.payloads))?;
            checkpoint::commit(disk, &self.image.applied, &self.image.state.snapshot(), &numbers)?;
        }
        while let slots = self.entries.slots(next..u64::MAX, COPY_BYTES)
            && !slots.is_empty()
        {
            next += slots.len() as u64;
            store.write(slots.into_iter().map(|slot| slot.read()).collect::<io::Result<_>>()?)?;
        }
        store.close()?;
        Ok(self.disk)
    }
}

/// The state after the entries.
fn replay(image: &Image, entries: &Entries) -> io::Result<State> {
    let mut state = image.state.snapshot().into_state();
    for slot in entries.slots(0..u64::MAX, usize::MAX) {
        let entry = slot.read()?;
        if let EntryPayload::Normal(data) = entry.payload {
            drop(state.apply_encoded(entry.log_id.index, GROUP, &data.bytes.0).map_err(io::Error::other)?);
        }
    }
    Ok(state)
}
