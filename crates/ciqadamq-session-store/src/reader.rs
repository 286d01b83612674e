//! Opens a store: loads sled, and then replays the log on top of it. The files of the log are only read.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tracing::{error, info};

use crate::base::{Base, Key, Meta};
use crate::clock::now;
use crate::command::Command;
use crate::error::Fault;
use crate::journal::Journal;
use crate::records::{Heard, MessageId, Millis, SessionState};
use crate::state::{Place, State, Stored};
use crate::wire::{Malformed, Take};

/// How long to wait for sled's lock, which the previous process may still hold during a restart.
const LOCK_WAIT: Duration = Duration::from_secs(2);
const LOCK_POLL: Duration = Duration::from_millis(20);

/// A running store wrote a frame at least this often.
pub(crate) const HEARTBEAT_MILLIS: Millis = 15_000;

/// Holds the sessions in memory, and reads messages from the disk.
pub(crate) struct Reader {
    state: State,
    base: Base,
    journal: Journal,
}

impl Reader {
    /// Returns `None` if the store's first start was interrupted, so that it holds nothing.
    pub(crate) fn open(dir: &Path) -> Result<Option<Self>, Fault> {
        let began = Instant::now();
        let Some((base, meta)) = open_base(dir)? else { return Ok(None) };
        let mut state = State::default();
        base.load(&mut state)?;
        state.index_clients();

        let mut journal = Journal::new(&dir.join("log"), meta.store);
        let mut last_alive = now();
        journal.replay(meta.replay_from, meta.has_log, |frame, at| {
            last_alive = apply(&mut state, frame, at).map_err(|error| Fault::Corrupt(error.to_string()))?;
            Ok(())
        })?;
        let incomplete = state.sessions_with_missing_messages();
        if incomplete > 0 {
            return Err(Fault::Corrupt(format!("{incomplete} sessions have queued messages that are missing")));
        }
        // The last frame precedes the crash. Counting from it would end sessions and Will delays too early.
        state.cut_off_online_sessions(last_alive.saturating_add(HEARTBEAT_MILLIS).min(now()));
        info!(
            path = %dir.display(),
            sessions = state.sessions.len(),
            retained = state.retained.len(),
            seconds = began.elapsed().as_secs_f64(),
            "session store open"
        );
        Ok(Some(Self { state, base, journal }))
    }

    /// In the order in which they began.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &SessionState> {
        self.state.sessions.values()
    }

    /// The messages and sessions that each other node has sent.
    pub(crate) fn heard(&self) -> impl Iterator<Item = (u64, &Heard)> {
        self.state.heard.iter().map(|(node, heard)| (*node, heard))
    }

    /// The topics that have a Retained Message, and when each expires.
    pub(crate) fn retained(&self) -> impl Iterator<Item = (&str, Millis)> {
        self.state.retained.iter().map(|(topic, stored)| (topic.as_str(), stored.expires_at))
    }

    pub(crate) fn retained_message(&self, topic: &str) -> Option<Vec<u8>> {
        self.read(Key::Retained(topic.into()), self.state.retained.get(topic)?)
    }

    pub(crate) fn message(&self, id: MessageId) -> Option<Vec<u8>> {
        self.read(Key::Message(id), self.state.messages.get(&id)?)
    }

    pub(crate) fn expires_at(&self, id: MessageId) -> Option<Millis> {
        self.state.messages.get(&id).map(|stored| stored.expires_at)
    }

    fn read(&self, key: Key, stored: &Stored) -> Option<Vec<u8>> {
        let read = match stored.place {
            Place::Base => self.base.message(&key),
            Place::Log { at, len } => self.journal.read(at, len),
        };
        read.inspect_err(|reason| error!(?key, %reason, "stored message cannot be read")).ok()
    }
}

/// The directories of the store's sled databases, oldest first. A rewrite of the database began a new one.
pub(crate) fn bases(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let generation = name.to_str().and_then(|name| name.strip_prefix("base.")?.parse::<u32>().ok());
        found.extend(generation.map(|generation| (generation, entry.path())));
    }
    found.sort_unstable();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// Applies the commands of a frame, and returns when it was written.
fn apply(state: &mut State, frame: &[u8], at: u64) -> Result<Millis, Malformed> {
    let mut from = Take::new(frame);
    let time = from.i64()?;
    while !from.is_empty() && !from.is_padding() {
        let command = Command::decode(&mut from)?;
        // A message is the last field of its command.
        let len = match &command {
            Command::Publish { message, .. } | Command::Retain { message, .. } => message.len(),
            _ => 0,
        };
        state.apply(command, Place::Log { at: at + (from.position() - len) as u64, len });
    }
    Ok(time)
}

/// Opens the newest complete sled database. One without metadata is what an interrupted rewrite or first start has left.
fn open_base(dir: &Path) -> Result<Option<(Base, Meta)>, Fault> {
    let mut is_oldest_empty = true;
    for path in bases(dir)?.iter().rev() {
        let base = open_patiently(path)?;
        if let Some(meta) = base.meta()? {
            return Ok(Some((base, meta)));
        }
        is_oldest_empty = base.is_empty();
    }
    let log = dir.join("log");
    let has_log = log.try_exists()? && fs::read_dir(log)?.next().is_some();
    if has_log || !is_oldest_empty {
        return Err(Fault::Corrupt("it holds data, but no sled database has its metadata".into()));
    }
    Ok(None)
}

fn open_patiently(path: &Path) -> Result<Base, Fault> {
    let began = Instant::now();
    loop {
        match Base::open(path) {
            Err(Fault::Locked) if began.elapsed() < LOCK_WAIT => std::thread::sleep(LOCK_POLL),
            other => return other,
        }
    }
}
