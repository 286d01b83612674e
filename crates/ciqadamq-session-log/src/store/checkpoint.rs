//! The stored snapshot: the state at one index and its payload segments. Renaming one file commits it.

use std::io::{self, Read};
use std::sync::Arc;

use ciqadamq_consensus::wire::{MembersAt, Position};
use ciqadamq_session_state::{FORMAT_VERSION, Snapshot, State};
use serde::{Deserialize, Serialize};

use super::disk::{Disk, INCOMING, PAYLOADS};
use super::format::{self, Tag};
use super::payloads::{self, Opening, Payloads};
use super::spool::Spool;
use crate::error::is_damage;
use crate::terms::Terms;
use crate::types::{Applied, GROUP};

pub(super) const NAME: &str = "checkpoint";
const TAG: Tag = b"CQLC";
/// The encoded state names its own version, and `meta` keeps an older build away from it.
const HEADER: (Tag, u16) = (TAG, FORMAT_VERSION);
/// The terms have a file of their own, which earlier versions ignore.
const TERMS: &str = "terms";
const TERMS_TAG: Tag = b"CQLT";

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
    pub(crate) terms: Terms,
    pub(crate) state: State,
    pub(crate) state_bytes: u64,
    pub(crate) payloads: Payloads,
    /// The segments that a stored checkpoint lists. Their files must exist even if they are no longer in use.
    pub(super) listed: Vec<u64>,
}

impl Image {
    /// Decodes a received snapshot, without its payloads.
    pub(crate) fn decode(applied: Applied, state: &Spool) -> io::Result<Self> {
        Self::read(applied, state.reader(), state.len())
    }

    fn read(applied: Applied, state: impl Read, state_bytes: u64) -> io::Result<Self> {
        Ok(Self { applied, state: State::read(GROUP, state)?, state_bytes, ..Self::default() })
    }
}

/// Reads the checkpoint. Payloads that are found damaged are marked as missing.
pub(super) fn load(disk: &Arc<Disk>, opening: Opening) -> io::Result<Image> {
    let Some((_, (coverage, listed), state)) = format::open::<(Coverage, Vec<u64>)>(disk, NAME, TAG)? else {
        return Ok(Image::default());
    };
    let state_bytes = state.unread_bytes();
    let image = Image::read(coverage.into(), state, state_bytes)?;
    let terms = load_terms(disk)?.until(image.applied.last_log_id);
    Ok(Image { payloads: payloads::open(disk, &listed, &image.state, opening)?, terms, listed, ..image })
}

/// A node can do without its terms, so a damaged file counts as none.
fn load_terms(disk: &Arc<Disk>) -> io::Result<Terms> {
    match format::load(disk, TERMS, TERMS_TAG) {
        Err(error) if is_damage(&error) => Ok(Terms::default()),
        loaded => Ok(loaded?.map(|(_, terms, _)| terms).unwrap_or_default()),
    }
}

pub(super) fn save_terms(disk: &Arc<Disk>, terms: &Terms) -> io::Result<()> {
    if *terms == Terms::default() {
        return disk.remove(TERMS);
    }
    format::save(disk, TERMS, (TERMS_TAG, FORMAT_VERSION), terms, &[])
}

/// Removes the files that the checkpoint with these segments does not use.
pub(crate) fn clean(disk: &Disk, numbers: &[u64]) -> io::Result<()> {
    disk.remove(INCOMING)?;
    disk.remove(&format!("{NAME}.new"))?;
    payloads::sweep(disk, numbers)
}

/// Makes this the checkpoint, and removes the segments that it does not use. Returns the size of the encoded state.
pub(crate) fn commit(disk: &Arc<Disk>, applied: &Applied, state: &Snapshot, numbers: &[u64]) -> io::Result<u64> {
    disk.sync_dir(PAYLOADS)?;
    let value = (Coverage::from(applied), numbers);
    let bytes = format::save_with(disk, NAME, HEADER, &value, |output| state.write(GROUP, output))?;
    payloads::sweep(disk, numbers).map(|()| bytes)
}

/// Makes a received snapshot the checkpoint.
pub(crate) fn install(disk: &Arc<Disk>, image: &Image, state: &Spool) -> io::Result<()> {
    disk.sync_dir(PAYLOADS)?;
    let value = (Coverage::from(&image.applied), image.payloads.numbers());
    format::save_with(disk, NAME, HEADER, &value, |output| io::copy(&mut state.reader(), output).map(drop)).map(drop)
}
