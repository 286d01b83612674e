//! Keeps the last fetched keys on disk, for a start during which the provider is down.
//!
//! Keys have no time limit in memory. The file therefore has no time either, and no clock can make it look old or new.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Condition, Health};
use ciqadamq_os::permissions::explain_create;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::config::OidcConfig;
use crate::keys::KeySet;

/// The file lacks the latest keys.
const CONDITION: &str = "oidc-key-file";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// More than the keys of the largest response need.
const FILE_BYTES_MAX: u64 = 2 * 1024 * 1024;

#[derive(Clone)]
pub(crate) struct KeyFile {
    path: PathBuf,
    /// The settings that say where the keys come from. A file with others is ignored.
    source: Value,
    /// What the file should hold. It is empty until a fetch succeeds.
    wanted: watch::Sender<Vec<u8>>,
    health: Arc<Health>,
}

impl KeyFile {
    pub(crate) fn new(config: &OidcConfig, health: Arc<Health>) -> Self {
        let source = json!({"issuer": config.issuer, "jwks_url": config.jwks_url});
        Self { path: config.key_file.clone(), source, wanted: watch::Sender::default(), health }
    }

    /// `None` unless the file has a usable key of this provider. The log then says why, if there is a file.
    pub(crate) async fn load(&self) -> Option<KeySet> {
        let path = self.path.clone();
        let reason = match on_disk(move || read(&path)).await.and_then(|bytes| self.parse(&bytes)) {
            Ok(keys) => return Some(keys),
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            Err(error) => error,
        };
        warn!(path = %self.path.display(), %reason, "the identity provider's stored keys are ignored");
        None
    }

    /// Hands the keys to [`Self::keep_current`], so that a slow disk delays neither logins nor fetches.
    pub(crate) fn store(&self, keys: &KeySet) {
        self.wanted.send_replace(json!({"source": self.source, "keys": keys.to_json()}).to_string().into_bytes());
    }

    /// Writes the file until it is cancelled.
    pub(crate) async fn keep_current(self) {
        let mut wanted = self.wanted.subscribe();
        // A fetch may have succeeded before this task started.
        wanted.mark_changed();
        let mut is_failing = false;
        while is_failing || wanted.changed().await.is_ok() {
            let (path, content) = (self.path.clone(), wanted.borrow_and_update().clone());
            if content.is_empty() {
                continue;
            }
            let outcome = on_disk(move || update(&path, &content)).await;
            if outcome.is_err() != is_failing {
                is_failing = outcome.is_err();
                self.report(outcome);
            }
            if is_failing {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    fn parse(&self, bytes: &[u8]) -> io::Result<KeySet> {
        let document: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let keys = KeySet::parse(&document);
        if keys.is_empty() {
            Err(io::Error::other("the file is damaged, or the provider has withdrawn all keys"))
        } else if document["source"] != self.source {
            Err(io::Error::other("the file is for another auth.oidc.issuer or auth.oidc.jwks_url"))
        } else {
            Ok(keys)
        }
    }

    fn report(&self, outcome: io::Result<()>) {
        let path = self.path.display();
        match outcome {
            Ok(()) => {
                info!(%path, "the identity provider's keys are stored again");
                self.health.remove(CONDITION);
            }
            Err(error) => {
                warn!(%path, %error, "cannot store the identity provider's keys");
                let text = "the provider's keys cannot be stored, so a restart during an outage of the provider may \
                            lock its users out";
                self.health.set(CONDITION, Condition::Degraded(text.into()));
            }
        }
    }
}

async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    ciqadamq_os::files::read(path, FILE_BYTES_MAX)
}

/// Gives the file this content, or else deletes it, because it may have a key that the provider has withdrawn.
fn update(path: &Path, content: &[u8]) -> io::Result<()> {
    if read(path).is_ok_and(|stored| stored == content) {
        return Ok(());
    }
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if let Err(error) = replace(path, content) {
        // The caller reports the first error, and tries again.
        let _ = fs::remove_file(path);
        return Err(explain_create(dir, error));
    }
    // Not every system can sync a directory. A power failure can then bring the previous file back.
    let _ = File::open(dir).and_then(|dir| dir.sync_all());
    Ok(())
}

/// Only the owner may use the file: whoever can add a key to it can sign tokens.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("new");
    // A crash may have left a draft. If it stays, the next step fails.
    let _ = fs::remove_file(&draft);
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(&draft)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(draft, path)
}
