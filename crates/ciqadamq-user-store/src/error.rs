//! Why a store did not open, or did not write.
//!
//! Each text includes its cause, because an error leaves this crate as one line: in a log, a response or a readiness check.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ciqadamq_core::{DirectoryError, ExecuteError, Revision, Username};
use thiserror::Error;

use crate::codec::RecordError;
use crate::disk::LowSpace;

/// Why a [`UserStore`](crate::UserStore) did not open. Nothing on the disk was emptied or replaced.
#[derive(Debug, Error)]
pub enum OpenError {
    /// A setting is out of its range.
    #[error("user store: {0}")]
    Config(String),
    /// The directory cannot be made or used.
    #[error("user store {path:?}: the directory cannot be used: {source}; check its owner and permissions")]
    Directory {
        /// The database's directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another process has the store open, or this process has opened it twice.
    #[error(
        "user store {path:?}: it is open in another process; stop that process, or use another directory for this one"
    )]
    Locked {
        /// The database's directory.
        path: PathBuf,
    },
    /// The database is damaged.
    #[error(
        "user store {path:?}: it is damaged: {reason}; move the directory aside; in a cluster, start without it, then \
         run `ciqadamq cluster remove` and `cluster add` for this node on another node; on a single node, restore a \
         backup or provision the users again"
    )]
    Corrupt {
        /// The database's directory.
        path: PathBuf,
        /// The damage that was found.
        reason: String,
    },
    /// The directory holds another program's sled database.
    #[error(
        "user store {path:?}: this database was not made by this broker's user store; use another directory, and \
         import users from an older broker through the REST API"
    )]
    Foreign {
        /// The database's directory.
        path: PathBuf,
    },
    /// Written by another version of the store.
    #[error(
        "user store {path:?}: its format is {found}, this version reads {supported}; start the version that wrote it"
    )]
    Version {
        /// The database's directory.
        path: PathBuf,
        /// The format on disk.
        found: u32,
        /// The format that this version supports.
        supported: u32,
    },
    /// A disk operation failed.
    #[error("user store {path:?}: {reason}; check the disk's free space and health")]
    Disk {
        /// The database's directory.
        path: PathBuf,
        /// The database's error.
        reason: String,
    },
    /// The writer thread could not be started.
    #[error("user store: the writer thread cannot be started: {0}; raise the limit of threads")]
    Thread(#[source] io::Error),
}

impl OpenError {
    pub(crate) fn corrupt(path: &Path, cause: impl Display) -> Self {
        Self::Corrupt { path: path.to_owned(), reason: cause.to_string() }
    }
}

/// Why the writer did not apply commands or install a snapshot. Nothing has changed for any reader.
#[derive(Debug, Clone, Error)]
pub(crate) enum StoreError {
    /// The job did not reach the writer, or the writer has ended.
    #[error(transparent)]
    Queue(ExecuteError),
    #[error(transparent)]
    LowSpace(#[from] LowSpace),
    #[error("a write failed ({0}); {remedy}", remedy = .0.remedy("changes will resume when the disk is writable again"))]
    Write(#[source] Arc<WriteError>),
    /// The database did not open again after a failed write.
    #[error(transparent)]
    Reopen(Arc<OpenError>),
    #[error("the users were not copied: {0}")]
    Rewrite(#[source] Arc<io::Error>),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("revision {first} was already applied; the last one is {last}")]
    AlreadyApplied { first: Revision, last: Revision },
    #[error("the snapshot ends at revision {ends_at}, the users here are at {applied}; take a newer snapshot")]
    OutdatedSnapshot { ends_at: Revision, applied: Revision },
    #[error("{}", .0.reason)]
    UnreadableSnapshot(#[source] DirectoryError),
    #[error("the snapshot has `{username}` out of order")]
    OutOfOrder { username: Username },
    #[error("the snapshot has `{username}` with a revision beyond its end")]
    BeyondSnapshot { username: Username },
}

impl From<StoreError> for ExecuteError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Queue(error) => error,
            error => Self::Unavailable(error.to_string()),
        }
    }
}

/// Why a write to sled failed. The database is unusable afterwards.
#[derive(Debug, Error)]
pub(crate) enum WriteError {
    #[error(transparent)]
    Database(#[from] sled::Error),
    #[error("fsync: {0}")]
    Fsync(#[source] io::Error),
    #[error("the database panicked, see the log")]
    Panicked,
    #[error("its rewritten files were not opened: {0}")]
    Replacement(#[source] io::Error),
}

impl WriteError {
    /// Whether the disk refused the bytes, so that the database is consistent when it is opened again.
    ///
    /// After any other error, the system may show bytes that the disk does not have. An operator must then check the disk.
    pub(crate) fn may_reopen(&self) -> bool {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        match self {
            Self::Database(sled::Error::Io(error)) => {
                matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
            }
            // Both the original and its copy are durable.
            Self::Replacement(_) => true,
            Self::Database(_) | Self::Fsync(_) | Self::Panicked => false,
        }
    }

    /// What the operator should do.
    pub(crate) fn remedy(&self, if_disk_is_full: &'static str) -> &'static str {
        if self.may_reopen() { if_disk_is_full } else { "check the disk, then restart the broker" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_the_disk_refused_is_tried_again() {
        let full = || io::Error::new(io::ErrorKind::StorageFull, "full");
        let text = |error| StoreError::Write(Arc::new(error)).to_string();
        assert_eq!(
            text(sled::Error::Io(full()).into()),
            "a write failed (IO error: full); changes will resume when the disk is writable again"
        );
        assert_eq!(
            text(WriteError::Fsync(full())),
            "a write failed (fsync: full); check the disk, then restart the broker"
        );
        assert!(!WriteError::Panicked.may_reopen());
    }
}
