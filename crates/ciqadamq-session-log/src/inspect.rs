//! Checks, salvages or discards the store of a node that is not running.

use std::io;
use std::path::PathBuf;

use ciqadamq_session_state::Millis;

use crate::error::damaged;
use crate::rewinds::mark_rewound;
use crate::store::{CORRUPT, DISCARDED, Remains, set_aside};
use crate::{LogConfig, OpenError};

/// What a store holds that can be trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// One description for each damaged file. Empty if the store is intact.
    pub damage: Vec<String>,
    /// The store does not open as it is.
    pub needs_salvage: bool,
    /// [`salvage`] would keep something.
    pub is_salvageable: bool,
    /// Sessions after the last entry before any damage.
    pub sessions: usize,
    /// The readable messages of those sessions, and the readable Retained Messages.
    pub messages: u64,
    /// Messages in the checkpoint whose content cannot be read.
    pub unreadable_messages: usize,
    /// The log time of the last entry before any damage, if it is known.
    pub time: Option<Millis>,
}

/// Verifies all files of the store and changes none. Blocks for the disk.
pub fn check(config: &LogConfig) -> Result<Findings, OpenError> {
    with_store(config, |remains| Ok(remains.findings))
}

/// Replaces the store by one with its checkpoint and its log up to the first damage. Blocks for the disk.
///
/// Returns what was kept, and where the old directory is now. In a cluster the new store does not vote: the node
/// replaces it by a copy from the others.
pub fn salvage(config: &LogConfig) -> Result<(Findings, PathBuf), OpenError> {
    with_store(config, |remains| {
        if !remains.findings.is_salvageable {
            return Err(damaged(remains.findings.damage.join("; ")));
        }
        let findings = remains.findings.clone();
        let new = LogConfig { path: config.path.with_added_extension("salvage"), ..config.clone() };
        if new.path.try_exists()? {
            std::fs::remove_dir_all(&new.path)?;
        }
        let _lock = remains.copy_to(&new)?;
        #[cfg(unix)]
        give_to_owner(&new.path, &std::fs::metadata(&config.path)?)?;
        mark_rewound(&config.path)?;
        let aside = set_aside(&config.path, CORRUPT)?;
        std::fs::rename(&new.path, &config.path)?;
        Ok((findings, aside))
    })
}

/// Moves the store aside, so that the node starts without sessions. Returns where the directory is now.
pub fn discard(config: &LogConfig) -> Result<PathBuf, OpenError> {
    let moved = Remains::lock(config).and_then(|_lock| set_aside(&config.path, DISCARDED));
    moved.map_err(|error| OpenError::new(&config.path, error))
}

fn with_store<T>(config: &LogConfig, work: impl FnOnce(Remains) -> io::Result<T>) -> Result<T, OpenError> {
    Remains::read(config).and_then(work).map_err(|error| OpenError::new(&config.path, error))
}

/// Gives the files the owner of `like`, because root may be salvaging a store that belongs to the broker's account.
#[cfg(unix)]
fn give_to_owner(path: &std::path::Path, like: &std::fs::Metadata) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt as _, chown};
    if path.is_dir() {
        std::fs::read_dir(path)?.try_for_each(|entry| give_to_owner(&entry?.path(), like))?;
    }
    if path.metadata()?.uid() == like.uid() { Ok(()) } else { chown(path, Some(like.uid()), Some(like.gid())) }
}
