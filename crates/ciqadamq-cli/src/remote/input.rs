//! Reads the file that a command is given. The name `-` stands for standard input.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use ciqadamq_core::decode_text;
use ciqadamq_os::files;
use ciqadamq_os::permissions::explain_read;

/// Whether the name stands for standard input or output.
pub(super) fn is_standard_stream(path: &Path) -> bool {
    path == Path::new("-")
}

pub(super) fn open(path: &Path) -> io::Result<File> {
    if !is_standard_stream(path) {
        return File::open(path).map_err(|error| explain_read(path, error));
    }
    if io::stdin().is_terminal() {
        return Err(io::Error::other(
            "standard input is a terminal; redirect a file into it, and use `docker compose exec -T` or `kubectl exec -i`",
        ));
    }
    #[cfg(unix)]
    let input = std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned()?;
    #[cfg(windows)]
    let input = std::os::windows::io::AsHandle::as_handle(&io::stdin()).try_clone_to_owned()?;
    Ok(input.into())
}

/// Reads a text of at most `max` bytes.
///
/// A text has no checksum. A pipe that breaks within a line could give a user half a password, so such a stream is refused.
pub(super) fn read_text(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let file = open(path)?;
    let may_break = is_standard_stream(path) && !file.metadata()?.is_file();
    let bytes = files::read_rest(&file, max)?;
    if may_break && bytes.is_empty() {
        return Err(io::Error::other(
            "standard input is empty; `docker exec` and `kubectl exec` need -i to pass it on",
        ));
    }
    if may_break && !ends_between_records(&bytes) {
        return Err(io::Error::other(
            "standard input ends within a line, so it may be truncated; if it is complete, add a line break at its end",
        ));
    }
    Ok(bytes)
}

fn ends_between_records(bytes: &[u8]) -> bool {
    // Little-endian UTF-16 has a zero after the character.
    let has_line_end = matches!(bytes, [.., b'\n' | b'\r'] | [.., b'\n' | b'\r', 0]);
    // The parser notices truncated JSON by itself.
    let is_json = || {
        let (Ok(text) | Err(text)) = decode_text(bytes);
        text.trim_ascii_start().starts_with(['{', '['])
    };
    has_line_end || is_json()
}
