//! Reads a whole file, up to a limit. A path in the configuration or on the command line may name the wrong file, such
//! as a database dump or `/dev/zero`.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Seek as _};
use std::path::Path;

use crate::permissions::explain_read;

/// Reads a file of at most `bytes_max` bytes.
///
/// # Errors
/// [`ErrorKind::FileTooLarge`] for a longer one. A permission error names its remedy. No error names the path.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    read_rest(&File::open(path).map_err(|error| explain_read(path, error))?, bytes_max)
}

/// Like [`read`], for a file in UTF-8.
pub fn read_text(path: &Path, bytes_max: u64) -> io::Result<String> {
    String::from_utf8(read(path, bytes_max)?).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

/// Like [`read`], for the unread part of an open file.
///
/// A regular file that is too long is refused before any of it is read. A pipe has no length, so it is read up to the
/// limit.
pub fn read_rest(mut file: &File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let metadata = file.metadata()?;
    let expected = if metadata.is_file() { metadata.len().saturating_sub(file.stream_position()?) } else { 0 };
    if expected > bytes_max {
        return Err(too_large(bytes_max));
    }
    let mut bytes = Vec::with_capacity(expected as usize);
    file.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max { Err(too_large(bytes_max)) } else { Ok(bytes) }
}

fn too_large(bytes_max: u64) -> io::Error {
    const MIB: u64 = 1 << 20;
    let limit =
        if bytes_max.is_multiple_of(MIB) { format!("{} MiB", bytes_max / MIB) } else { format!("{bytes_max} bytes") };
    io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than {limit}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_file_that_is_too_long_stays_unread() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "12345").unwrap();
        assert_eq!(read_text(file.path(), 5).unwrap(), "12345");

        let mut open = File::open(file.path()).unwrap();
        assert_eq!(read_rest(&open, 4).unwrap_err().kind(), ErrorKind::FileTooLarge);
        assert_eq!(open.stream_position().unwrap(), 0);
        open.seek_relative(1).unwrap();
        assert_eq!(read_rest(&open, 4).unwrap(), b"2345");
    }

    #[test]
    #[cfg(unix)]
    fn an_endless_device_is_read_only_up_to_the_limit() {
        assert_eq!(read(Path::new("/dev/zero"), 1000).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }
}
