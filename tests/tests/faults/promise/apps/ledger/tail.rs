//! Follows a file to which a device appends lines of JSON.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use serde_json::Value;

pub struct Tail {
    file: File,
    /// The beginning of the next line.
    rest: Vec<u8>,
}

impl Tail {
    /// Creates the file, unless the device has done so.
    pub fn open(path: &Path) -> Self {
        let file = File::options().read(true).append(true).create(true).open(path).unwrap();
        Self { file, rest: Vec::new() }
    }

    /// The lines since the last call. A line that a kill has cut short counts as never written.
    pub fn read(&mut self) -> Vec<Value> {
        self.file.read_to_end(&mut self.rest).unwrap();
        let complete_len = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let complete: Vec<_> = self.rest.drain(..complete_len).collect();
        complete.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect()
    }
}
