//! The header of every file, and the files that are replaced as a whole.

use std::io::{self, BufWriter, ErrorKind, Read as _, Write};
use std::sync::Arc;

use ciqadamq_session_state::{FORMAT_VERSION, LATEST_VERSION};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::disk::{Disk, DiskFile, FileReader};
use crate::types::GROUP;

const VERSION: u32 = 1;
pub(super) const HEADER_BYTES: usize = 24;

/// A large file is written in pieces of this size.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// The value at the start of a file has at most this size. That suffices to list over 400,000 segments.
const VALUE_BYTES_MAX: u64 = 4 << 20;
/// A large file is synced after this many bytes, because a sync of the log may have to wait for all unwritten data.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;

pub(super) type Tag = &'static [u8; 4];

pub(super) fn header(tag: Tag) -> Vec<u8> {
    versioned_header(tag, FORMAT_VERSION)
}

/// The header of a file. A build refuses a file whose `state_version` it does not know.
fn versioned_header(tag: Tag, state_version: u16) -> Vec<u8> {
    let state_version = u32::from(state_version);
    let mut bytes = [&tag[..], &VERSION.to_le_bytes(), &state_version.to_le_bytes(), &GROUP.0.to_le_bytes()].concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Returns the state's version. The header's own checksum tells an unknown version from a damaged one.
pub(super) fn check_header(file: &DiskFile, tag: Tag) -> io::Result<u16> {
    let bytes = file.read(0, HEADER_BYTES)?;
    if !bytes.starts_with(tag) || crc32fast::hash(&bytes[..20]) != u32_at(&bytes, 20) {
        return Err(file.damaged(0, "invalid header"));
    }
    (FORMAT_VERSION..=LATEST_VERSION).find(|version| bytes == versioned_header(tag, *version)).ok_or_else(|| {
        let describe =
            |bytes| format!("version {}.{} of group {}", u32_at(bytes, 4), u32_at(bytes, 8), u64_at(bytes, 12));
        let latest = versioned_header(tag, LATEST_VERSION);
        let text = format!("{} has {}, but this build reads up to {}", file.name, describe(&bytes), describe(&latest));
        io::Error::new(ErrorKind::Unsupported, text)
    })
}

/// Replaces a file atomically with a value and raw bytes. After an error either version may survive a crash.
pub(super) fn save(
    disk: &Arc<Disk>,
    name: &str,
    header: (Tag, u16),
    value: &impl Serialize,
    raw: &[u8],
) -> io::Result<()> {
    save_with(disk, name, header, value, |output| output.write_all(raw)).map(drop)
}

/// Like [`save`], for raw bytes that are too many to hold in memory. Returns their number.
pub(super) fn save_with(
    disk: &Arc<Disk>,
    name: &str,
    (tag, state_version): (Tag, u16),
    value: &impl Serialize,
    write_raw: impl FnOnce(&mut BufWriter<Body<'_>>) -> io::Result<()>,
) -> io::Result<u64> {
    let value = postcard::to_stdvec(value).map_err(io::Error::other)?;
    let file = disk.create(format!("{name}.new"))?;
    let write = || {
        let body = Body { file: &file, bytes: 0, checksum: crc32fast::Hasher::new() };
        let mut output = BufWriter::with_capacity(PIECE_BYTES, body);
        output.write_all(&value)?;
        write_raw(&mut output)?;
        let body = output.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.write(&[&versioned_header(tag, state_version)[..], &body.checksum.finalize().to_le_bytes()].concat(), 0)?;
        file.sync().map(|()| body.bytes - value.len() as u64)
    };
    // A failed removal is ignored: the error of the write names the cause, and the next attempt overwrites the file.
    let raw_bytes = write().inspect_err(|_| drop(disk.remove(&file.name)))?;
    disk.rename(&file.name, name)?;
    disk.sync_dir("").map(|()| raw_bytes)
}

/// The part of a file after its header and checksum.
pub(super) struct Body<'a> {
    file: &'a DiskFile,
    bytes: u64,
    checksum: crc32fast::Hasher,
}

impl Write for Body<'_> {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.file.write(piece, HEADER_BYTES as u64 + 4 + self.bytes)?;
        self.checksum.update(piece);
        let before = self.bytes;
        self.bytes += piece.len() as u64;
        if self.bytes / UNSYNCED_BYTES_MAX > before / UNSYNCED_BYTES_MAX {
            self.file.sync()?;
        }
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a file that [`save`] wrote, if it exists: the state's version, the value and the raw bytes.
pub(super) fn load<T: DeserializeOwned>(
    disk: &Arc<Disk>,
    name: &str,
    tag: Tag,
) -> io::Result<Option<(u16, T, Vec<u8>)>> {
    let Some((version, value, mut reader)) = open(disk, name, tag)? else { return Ok(None) };
    let mut raw = Vec::new();
    reader.read_to_end(&mut raw)?;
    Ok(Some((version, value, raw)))
}

/// Like [`load`], for raw bytes that are too many to hold in memory. Verifies them before it returns their reader.
pub(super) fn open<T: DeserializeOwned>(
    disk: &Arc<Disk>,
    name: &str,
    tag: Tag,
) -> io::Result<Option<(u16, T, FileReader)>> {
    if !disk.path.join(name).try_exists()? {
        return Ok(None);
    }
    let file = disk.open(name.into())?;
    let version = check_header(&file, tag)?;
    let start = HEADER_BYTES as u64 + 4;
    let end = file.len()?;
    let mut checksum = crc32fast::Hasher::new();
    for offset in (start..end).step_by(PIECE_BYTES) {
        checksum.update(&file.read(offset, PIECE_BYTES.min((end - offset) as usize))?);
    }
    if end < start || checksum.finalize() != u32_at(&file.read(HEADER_BYTES as u64, 4)?, 0) {
        return Err(file.damaged(0, "wrong checksum"));
    }
    let head = file.read(start, VALUE_BYTES_MAX.min(end - start) as usize)?;
    let (value, rest) = postcard::take_from_bytes(&head).map_err(|error| file.damaged(0, error))?;
    let raw_start = start + (head.len() - rest.len()) as u64;
    Ok(Some((version, value, FileReader::new(Arc::new(file), raw_start..end))))
}

pub(super) fn checksum(first: &[u8], second: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(first);
    hasher.update(second);
    hasher.finalize()
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}
