//! The file `raft-ran`, which says when this node last ran. Like the marks of a rewind, it lies beside the store.
//!
//! It has one line with three decimal numbers: that time by the wall clock, and the end and the length of the last
//! long stop, or two zeros. All are in milliseconds.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};

use ciqadamq_consensus::runtime;
use ciqadamq_session_state::Millis;

use super::LongStop;
use crate::rewinds::{path_of, unless_missing};
use crate::store::sync_dir;

const NAME: &str = "ran";
/// Three numbers of any size fit.
const FILE_BYTES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) ran_at: Millis,
    pub(crate) long_stop: Option<LongStop>,
}

/// All methods block for the disk.
#[derive(Clone)]
pub(crate) struct RecordFile(PathBuf);

impl RecordFile {
    pub(crate) fn beside(store: &Path) -> Self {
        Self(path_of(store, NAME))
    }

    /// `None` if the file is missing.
    pub(crate) fn read(&self) -> io::Result<Option<Record>> {
        let file = match File::open(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let text = io::read_to_string(file.take(FILE_BYTES as u64))?;
        let numbers: Result<Vec<Millis>, _> = text.split_whitespace().map(str::parse).collect();
        let Ok(&[ran_at, ended_at, length]) = numbers.as_deref() else {
            return Err(io::Error::new(ErrorKind::InvalidData, "it does not have three numbers"));
        };
        Ok(Some(Record { ran_at, long_stop: (length > 0).then_some(LongStop { ended_at, length }) }))
    }

    /// Overwrites the file in place with a line of fixed size, so that a node with a full disk can go on recording.
    pub(crate) fn write(&self, Record { ran_at, long_stop }: Record) -> io::Result<()> {
        let LongStop { ended_at, length } = long_stop.unwrap_or(LongStop { ended_at: 0, length: 0 });
        let numbers = format!("{ran_at} {ended_at} {length}");
        let line = format!("{numbers:width$}\n", width = FILE_BYTES - 1);
        let is_new = !self.0.try_exists()?;
        let mut file = File::options().write(true).create(true).truncate(false).open(&self.0)?;
        file.write_all(line.as_bytes())?;
        runtime::sync(|| file.sync_data())?;
        if is_new { std::path::absolute(&self.0)?.parent().map_or(Ok(()), sync_dir) } else { Ok(()) }
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        unless_missing(std::fs::remove_file(&self.0))
    }
}
