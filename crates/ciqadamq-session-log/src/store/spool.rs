//! Holds the encoded state of a snapshot while it is sent or received. All but its last piece is in a file without a
//! name.

use std::io::{self, Cursor, Read, Write};
use std::sync::Arc;

use ciqadamq_consensus::runtime::random;

use super::disk::{Disk, DiskFile, FileReader, PAYLOADS};
use super::format::PIECE_BYTES;

pub(crate) struct Spool {
    /// `None` in memory mode, where `tail` holds the whole state.
    disk: Option<Arc<Disk>>,
    file: Option<Arc<DiskFile>>,
    file_bytes: u64,
    tail: Vec<u8>,
}

impl Spool {
    pub(crate) fn new(disk: Option<Arc<Disk>>) -> Self {
        Self { disk, file: None, file_bytes: 0, tail: Vec::new() }
    }

    pub(crate) fn len(&self) -> u64 {
        self.file_bytes + self.tail.len() as u64
    }

    pub(crate) fn reader(&self) -> Box<dyn Read + Send> {
        let tail = Cursor::new(self.tail.clone());
        match &self.file {
            Some(file) => Box::new(FileReader::new(file.clone(), 0..self.file_bytes).chain(tail)),
            None => Box::new(tail),
        }
    }

    #[cold]
    fn write_tail(&mut self, disk: &Arc<Disk>) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                // If a crash leaves the name behind, the next start removes it with the unused segments.
                let file = disk.create(format!("{PAYLOADS}/{:016x}.spool", random()))?;
                disk.remove(&file.name)?;
                Arc::new(file)
            }
        };
        self.file.insert(file).write(&self.tail, self.file_bytes)?;
        self.file_bytes += self.tail.len() as u64;
        self.tail.clear();
        Ok(())
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.tail.len() >= PIECE_BYTES
            && let Some(disk) = self.disk.clone()
        {
            self.write_tail(&disk)?;
        }
        self.tail.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
