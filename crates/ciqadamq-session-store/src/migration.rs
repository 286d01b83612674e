//! Reads a node's unreplicated store as the steps that import it into the session log.

mod outboxes;
mod sessions;

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_codec::{Decoder, encode_message, to_qos};
use ciqadamq_core::{Condition, Health, Revision};
use ciqadamq_session_state::{Audience, Import, Message, NodeId, Owner, Retain};
use rmqtt::types::{From, Publish};
use tracing::error;

use crate::clock::now;
use crate::error::OpenError;
use crate::reader::{Reader, bases};
use crate::records::Millis;

/// The file that marks a store as imported.
const MARKER: &str = "imported";

type Emit<'a> = dyn FnMut(Import) -> anyhow::Result<()> + 'a;

/// A store that has not been imported. Its contents are never changed. All methods block.
///
/// A record that cannot be read is logged and skipped, so that it does not keep the others from their clients.
pub struct OldStore {
    dir: PathBuf,
    store: Reader,
    node: NodeId,
    message_expiry_secs: u32,
}

impl OldStore {
    /// Opens the store in `dir`. Returns `None` if there is none, or if it has been imported.
    ///
    /// The files of a damaged store move to `DIR.corrupt-TIME`, and `health` reports that. `message_expiry` limits how
    /// long a copy of a Retained Message may wait in a queue; zero means no limit.
    pub fn open(
        dir: &Path,
        node: NodeId,
        message_expiry: Duration,
        health: &Health,
    ) -> Result<Option<Self>, OpenError> {
        let failed = |source| OpenError::Io { path: dir.into(), source };
        if dir.join(MARKER).try_exists().map_err(failed)? || parts(dir).map_err(failed)?.is_empty() {
            return Ok(None);
        }
        let secs = u32::try_from(message_expiry.as_secs()).ok().filter(|secs| *secs > 0);
        let message_expiry_secs = secs.unwrap_or(u32::MAX);
        let reason = match Reader::open(dir) {
            Ok(store) => return Ok(store.map(|store| Self { dir: dir.into(), store, node, message_expiry_secs })),
            Err(fault) => fault.into_damage(dir)?,
        };
        let path = set_aside(dir).map_err(failed)?;
        error!(path = %path.display(), reason, "the session store was damaged: it is set aside, and a new one is in use");
        let text = format!("a damaged store was set aside as {}: {reason}", path.display());
        health.set("session-store-damage", Condition::Degraded(text));
        Ok(None)
    }

    /// Emits all steps before [`Import::SessionsDone`].
    pub fn sessions(&self, emit: &mut dyn FnMut(Import) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.clients(emit)?;
        self.receipts(emit)?;
        self.retained(emit)
    }

    /// Emits all steps between [`Import::SessionsDone`] and [`Import::Done`].
    pub fn outboxes(&self, emit: &mut dyn FnMut(Import) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.hand_overs(emit)?;
        self.letters(emit)
    }

    /// Closes the store and marks it as imported. Call this after [`Import::Done`] is committed.
    pub fn finish(self) -> io::Result<()> {
        let Self { dir, store, .. } = self;
        drop(store);
        File::create(dir.join(MARKER))?.sync_all()?;
        sync_dir(&dir)
    }

    fn retained(&self, emit: &mut Emit<'_>) -> anyhow::Result<()> {
        let mut decoder = Decoder::default();
        for (topic, expires_at) in self.store.retained() {
            let Some((from, publish)) = self.store.retained_message(topic).and_then(|bytes| decoder.message(&bytes))
            else {
                error!(topic, "retained message cannot be read and is not imported");
                continue;
            };
            let created_at = publish.create_time.unwrap_or_else(now);
            // An empty message records a deletion. Like an expired message, it overrides other nodes' older copies.
            let retain = if publish.payload.is_empty() || expires_at <= now() {
                Retain::Clear
            } else {
                let owner = |name: &str| Owner { username: name.into(), userid: Some("".into()), login: Revision(0) };
                let owner = from.id.username.as_deref().map(owner);
                Retain::Set { expiry_secs: secs_between(created_at, expires_at), owner }
            };
            let message = Message { topic: topic.into(), retain, ..self.message(&from, publish)? };
            emit(Import::Retained { message, created_at })?;
        }
        Ok(())
    }

    fn message(&self, from: &From, mut publish: Publish) -> anyhow::Result<Message> {
        // The import recognises two nodes' copies of a message by their equal content.
        publish.dup = false;
        let content = encode_message(from, &publish)?;
        let interval = publish.properties.as_ref().and_then(|properties| properties.message_expiry_interval);
        Ok(Message {
            topic: (*publish.topic).into(),
            qos: to_qos(publish.qos),
            retain: if publish.retain { Retain::FlagOnly } else { Retain::No },
            publisher: (*from.id.client_id).into(),
            expiry_secs: interval.map_or(u32::MAX, NonZeroU32::get).min(self.message_expiry_secs),
            size: NonZeroU32::new(content.len().try_into()?).context("an encoded message is empty")?,
            content: content.as_slice().into(),
            audience: Audience::All,
            members: Vec::new(),
        })
    }
}

/// Rounded up. `u32::MAX` means no limit.
fn secs_between(start: Millis, end: Millis) -> u32 {
    end.saturating_sub(start).max(0).unsigned_abs().div_ceil(1000).try_into().unwrap_or(u32::MAX)
}

/// The directories of the store. The session log shares their parent.
fn parts(dir: &Path) -> io::Result<Vec<PathBuf>> {
    if !dir.try_exists()? {
        return Ok(Vec::new());
    }
    let log = dir.join("log");
    Ok(bases(dir)?.into_iter().chain(log.try_exists()?.then_some(log)).collect())
}

fn set_aside(dir: &Path) -> io::Result<PathBuf> {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(format!(".corrupt-{}", now() / 1000));
    let target = dir.with_file_name(name);
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(&target)?;
    for part in parts(dir)? {
        fs::rename(&part, target.join(part.file_name().unwrap_or_default()))?;
    }
    sync_dir(&target)?;
    sync_dir(dir)?;
    Ok(target)
}

/// Makes the names in a directory durable.
fn sync_dir(dir: &Path) -> io::Result<()> {
    // Other systems cannot open a directory, and leave its durability to the file system.
    if cfg!(unix) { File::open(dir)?.sync_all() } else { Ok(()) }
}
