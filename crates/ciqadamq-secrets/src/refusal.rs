//! Pauses after a vault has refused this node, because repeated failures trigger the vault's lockout.
//!
//! The last refusal is kept in a file, so that the pause also holds when a supervisor restarts the process.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::error::ReadError;
use crate::files::read_bounded;

/// Identifies a vault and the credentials for it. It is too short to determine a random secret.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint(u32);

impl Fingerprint {
    pub(crate) fn of(parts: &[&str]) -> Self {
        let hash = parts.iter().fold(Sha256::new(), |hash, part| hash.chain_update(part).chain_update([0])).finalize();
        Self(u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]))
    }
}

/// Times are in Unix seconds.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Pause {
    fingerprint: Fingerprint,
    from: u64,
    until: u64,
}

impl Pause {
    /// A clock that was set back before the refusal ends the pause, instead of extending it without limit.
    fn remaining_secs(&self, fingerprint: Fingerprint, now: u64) -> Option<u64> {
        (self.fingerprint == fingerprint && (self.from..self.until).contains(&now)).then(|| self.until - now)
    }
}

/// The last refusal. The file is read at every check, so deleting it ends the pause of a running node.
pub(crate) struct LastRefusal {
    file: Option<PathBuf>,
    unsaved: Mutex<Option<Pause>>,
}

impl LastRefusal {
    pub(crate) fn new(file: Option<PathBuf>) -> Self {
        Self { file, unsaved: Mutex::default() }
    }

    /// Fails during the pause for these credentials. An unreadable or damaged file counts as no pause.
    pub(crate) async fn check(&self, fingerprint: Fingerprint, cause: &ReadError) -> Result<(), ReadError> {
        let unsaved = *self.unsaved.lock();
        let file = self.file.clone().filter(|_| unsaved.is_none());
        let pause = match file.clone() {
            Some(file) => spawn_blocking(move || load(&file)).await.unwrap_or_default(),
            None => unsaved,
        };
        match pause.and_then(|pause| pause.remaining_secs(fingerprint, now())) {
            Some(secs) => Err(ReadError::Paused { cause: Box::new(cause.clone()), secs, file }),
            None => Ok(()),
        }
    }

    /// Starts a pause.
    pub(crate) async fn record(&self, fingerprint: Fingerprint, length: Duration) {
        let from = now();
        let pause = Pause { fingerprint, from, until: from + length.as_secs() };
        *self.unsaved.lock() = Some(pause);
        let Some(path) = &self.file else { return };
        let file = path.clone();
        match spawn_blocking(move || save(&file, pause)).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => *self.unsaved.lock() = None,
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot record the vault's refusal; restarts may cause a lockout");
            }
        }
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn load(path: &Path) -> Option<Pause> {
    serde_json::from_slice(read_bounded(path).ok()?.expose()).ok()
}

fn save(path: &Path, pause: Pause) -> io::Result<()> {
    let mut directory = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut directory, 0o700);
    directory.recursive(true).create(path.parent().unwrap_or(Path::new(".")))?;
    // Commands may run as root: replace a file that root left, and never write through a link.
    // If the file cannot be removed, creating it reports the error.
    let _ = fs::remove_file(path);
    File::create_new(path)?.write_all(&serde_json::to_vec(&pause)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_covers_only_its_credentials_and_its_time() {
        let fingerprint = Fingerprint::of(&["role", "stale"]);
        let pause = Pause { fingerprint, from: 100, until: 400 };
        let remaining = [99, 100, 399, 400].map(|now| pause.remaining_secs(fingerprint, now));
        assert_eq!(remaining, [None, Some(300), Some(1), None]);
        assert_eq!(pause.remaining_secs(Fingerprint::of(&["role", "new"]), 100), None);
    }

    #[tokio::test]
    async fn a_pause_holds_if_the_file_is_damaged_unwritable_or_not_configured() {
        let dir = tempfile::tempdir().unwrap();
        let damaged = dir.path().join("damaged");
        fs::write(&damaged, "{\"finger").unwrap();
        let fingerprint = Fingerprint::of(&["vault"]);
        for file in [None, Some(damaged.join("below-a-file")), Some(damaged)] {
            let refusal = LastRefusal::new(file);
            assert_eq!(refusal.check(fingerprint, &ReadError::Forbidden).await, Ok(()));
            refusal.record(fingerprint, Duration::from_secs(3600)).await;
            assert_eq!(refusal.check(fingerprint, &ReadError::Forbidden).await.unwrap_err().kind(), "forbidden");
        }
    }
}
