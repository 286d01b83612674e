//! Why a store did not open.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// Why a store did not open. Nothing on the disk was emptied or replaced.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The directory or the disk cannot be used.
    #[error("session store {path:?}: {source}; check its owner, its permissions and the disk")]
    Io {
        /// The store's directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another process has it open.
    #[error("session store {path:?}: it is open in another process; stop that process, or use another directory")]
    Locked {
        /// The store's directory.
        path: PathBuf,
    },
    /// Written by another version of the store.
    #[error("session store {path:?}: {reason}; start the version that wrote it, or move the directory aside")]
    Version {
        /// The store's directory.
        path: PathBuf,
        /// The format that was found.
        reason: String,
    },
}

/// Why the files of a store could not be read.
#[derive(Debug, Error)]
pub(crate) enum Fault {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    Corrupt(String),
    #[error("it is open in another process")]
    Locked,
    #[error("{0}")]
    Version(String),
}

impl Fault {
    /// The error of the store in `dir`. Damage is no error, because such a store is set aside: this returns its description.
    pub(crate) fn into_damage(self, dir: &Path) -> Result<String, OpenError> {
        let path = dir.to_owned();
        match self {
            Self::Corrupt(reason) => Ok(reason),
            Self::Io(source) => Err(OpenError::Io { path, source }),
            Self::Locked => Err(OpenError::Locked { path }),
            Self::Version(reason) => Err(OpenError::Version { path, reason }),
        }
    }
}

impl From<sled::Error> for Fault {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(e) if e.to_string().contains("could not acquire lock") => Self::Locked,
            sled::Error::Io(e) if !matches!(e.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData) => {
                Self::Io(e)
            }
            other => Self::Corrupt(other.to_string()),
        }
    }
}
