//! Recognises an output that systemd's journal reads.

/// Whether the journal reads this stream. It then takes a prefix such as `<3>` for the priority of a line.
#[cfg(unix)]
pub fn is_journal(stream: impl std::os::fd::AsFd) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    let Ok(expected) = std::env::var("JOURNAL_STREAM") else { return false };
    // A child of a service inherits the variable even if its output goes elsewhere.
    let metadata = stream.as_fd().try_clone_to_owned().and_then(|fd| std::fs::File::from(fd).metadata());
    metadata.is_ok_and(|metadata| expected == format!("{}:{}", metadata.dev(), metadata.ino()))
}

/// Only Unix has a journal.
#[cfg(not(unix))]
pub fn is_journal<S>(_stream: S) -> bool {
    false
}
