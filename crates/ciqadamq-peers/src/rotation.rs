//! Keeps a cluster together while a new replication token reaches its nodes.
//!
//! **The model.** Each node reads the token from its own file or vault, so the nodes may learn a new one minutes apart.
//! A node *retires* the token that it has replaced, and asks each other member which token it accepts. Beyond the overlap,
//! a retired token is valid only while a running member *needs* it: that member accepts it, and no newer one. A retired
//! token is forgotten for good when no member needs it, and at the latest after ten minutes, or after the overlap if that
//! is longer. A caller cannot extend either time. A member that needs a token counts as running until it has been
//! unreachable for a minute.
//!
//! **A restart.** The data directory has salted hashes of the tokens, and the time at which each ends. A node that starts
//! with a new token therefore recognizes the old one when a caller presents it. It refuses that call, tries the token on
//! the members, and accepts it once one of them is seen to need it.
//!
//! **Deliberately absent:** a token on disk, and any way to learn a new token from another node. The holder of a leaked
//! token could use that too.

mod record;
mod tokens;
mod watch;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::Secret;
use parking_lot::{Mutex, MutexGuard};

use self::tokens::Tokens;

/// The shortest time for which a retired token is remembered. A kubelet usually updates a mounted Secret within 2 minutes.
const RETENTION_MIN: Duration = Duration::from_secs(600);

/// Returns the current token, and then the previous one during its overlap.
type Source = Arc<dyn Fn() -> Vec<Secret> + Send + Sync>;

/// The tokens with which this node and the others authenticate to each other.
pub struct Rotation {
    source: Source,
    file: PathBuf,
    tokens: Mutex<Tokens>,
}

impl Rotation {
    /// Reads the hashes that an earlier process has left in `file`. Nothing runs until [`Self::watch`].
    pub fn open(source: Source, overlap: Duration, file: PathBuf) -> Self {
        let tokens = Tokens::new(record::load(&file), overlap.max(RETENTION_MIN), Instant::now());
        Self { source, file, tokens: Mutex::new(tokens) }
    }

    /// The tokens with which this node may call another one, the newest first.
    pub fn known(&self) -> Vec<Secret> {
        let (tokens, listed) = self.refreshed();
        joined(listed, tokens.retired())
    }

    /// The tokens that this node accepts from another one, the newest first.
    pub fn accepted(&self) -> Vec<Secret> {
        let (tokens, listed) = self.refreshed();
        joined(listed, tokens.needed())
    }

    /// Whether `presented` is a retired token that a member needs.
    pub fn admits_retired(&self, presented: &[u8]) -> bool {
        self.refreshed().0.admit(presented)
    }

    /// Brings the tokens up to date, and also returns the source's list.
    fn refreshed(&self) -> (MutexGuard<'_, Tokens>, Vec<Secret>) {
        // The source is read under the lock, so that an older reading cannot follow a newer one.
        let mut tokens = self.tokens.lock();
        let listed = (self.source)();
        tokens.update(&listed, Instant::now());
        (tokens, listed)
    }
}

/// Appends the retired tokens that `listed` lacks. A node without a current token uses none.
fn joined<'a>(mut listed: Vec<Secret>, retired: impl Iterator<Item = &'a Secret>) -> Vec<Secret> {
    for token in retired {
        if !listed.is_empty() && !listed.iter().any(|other| other.expose() == token.expose()) {
            listed.push(token.clone());
        }
    }
    listed
}
