//! Opens a store: loads sled, and then replays the log on top of it.

#[cfg(feature = "compat")]
pub(crate) mod for_writing;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::base::{Base, BaseError, Meta};
use crate::clock::now;
use crate::command::Command;
use crate::journal::{Journal, ReplayError, sync_dir};
use crate::records::{Millis, SessionNo, SessionState};
use crate::state::State;
use crate::wire::Take;
use crate::{OpenError, StoreConfig};

/// How long to wait for the lock, which the previous process may still hold during a restart.
const LOCK_WAIT: Duration = Duration::from_secs(2);

/// How often [`Store::beat`](crate::Store::beat) is called, at least.
pub const BEAT_EVERY: Duration = Duration::from_secs(15);

/// The files of a store that has been read.
pub(crate) struct Loaded {
    pub(crate) base: Base,
    #[cfg_attr(not(feature = "compat"), expect(dead_code, reason = "only a writer needs it"))]
    meta: Meta,
    pub(crate) journal: Journal,
    /// When the last frame was written.
    pub(crate) last_alive: Millis,
}

/// Reads a store into `state`, and recovers from a crash.
pub(crate) fn load(config: &StoreConfig, state: &mut State) -> Result<Loaded, OpenError> {
    load_files(config, state).map_err(|error| error.at(&config.path))
}

enum Failure {
    Base(BaseError),
    Replay(ReplayError),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Base(BaseError::Io(error))
    }
}
impl From<BaseError> for Failure {
    fn from(error: BaseError) -> Self {
        Self::Base(error)
    }
}
impl From<ReplayError> for Failure {
    fn from(error: ReplayError) -> Self {
        Self::Replay(error)
    }
}

impl Failure {
    fn at(self, path: &Path) -> OpenError {
        let path = path.to_owned();
        match self {
            Self::Base(BaseError::Io(source)) | Self::Replay(ReplayError::Io(source)) => OpenError::Io { path, source },
            Self::Base(BaseError::Corrupt(reason)) | Self::Replay(ReplayError::Corrupt(reason)) => {
                OpenError::Corrupt { path, reason }
            }
            Self::Base(BaseError::Locked) => OpenError::Locked { path },
            Self::Base(error @ BaseError::Version(_)) => OpenError::Version { path, reason: error.to_string() },
            Self::Replay(ReplayError::Version(reason)) => OpenError::Version { path, reason },
        }
    }
}

fn load_files(config: &StoreConfig, state: &mut State) -> Result<Loaded, Failure> {
    let path = &config.path;
    let log = path.join("log");
    make_private(path)?;
    make_private(&log)?;
    let began = Instant::now();
    let (base, meta) = open_base(config, &log)?;
    base.load(state)?;
    state.next_session = state.next_session.max(meta.next_session);
    state.next_message = state.next_message.max(meta.next_message);
    state.count();

    let mut journal = Journal::new(&log, meta.store, config.segment_bytes);
    let mut last = None;
    journal.replay(meta.replay_from, meta.has_log, |payload, at| {
        last = Some(apply(state, payload, at).map_err(|e| ReplayError::Corrupt(e.to_string()))?);
        Ok(())
    })?;
    let dangling = state.settle();
    if dangling > 0 {
        return Err(BaseError::Corrupt(format!("{dangling} sessions are owed messages that are nowhere")).into());
    }
    tracing::info!(
        path = %path.display(),
        sessions = state.sessions.len(),
        messages = state.messages.len(),
        retained = state.retained.len(),
        seconds = began.elapsed().as_secs_f64(),
        "session store open"
    );
    Ok(Loaded { base, meta, journal, last_alive: last.unwrap_or_else(now) })
}

/// Applies the commands of a frame; returns when it was written.
fn apply(state: &mut State, payload: &[u8], at: u64) -> Result<Millis, crate::wire::Malformed> {
    let mut from = Take::new(payload);
    let time = from.i64()?;
    while !from.is_empty() && !from.is_padding() {
        let command = Command::decode(&mut from)?;
        let message = match &command {
            Command::Publish { message, .. } | Command::Retain { message, .. } => message.len(),
            _ => 0,
        };
        state.apply(command, at + (from.position() - message) as u64);
    }
    Ok(time)
}

/// The commands that take the previous process's online sessions offline, at the time of its first missed heartbeat. A
/// writer must log them, because the next start would see a later heartbeat.
pub(crate) fn cut_offs(state: &mut State, last: Millis) -> Vec<Command<'static>> {
    let at = last.saturating_add(BEAT_EVERY.as_millis() as Millis).min(now());
    let online = state.sessions.iter_mut().filter(|(_, session)| session.record.disconnected_at.is_none());
    let cut_off = |(no, session): (&SessionNo, &mut SessionState)| (*no, session.perhaps_sent_before());
    online.map(cut_off).map(|(no, before)| Command::CutOff { no, at, before }).collect()
}

/// Opens the newest complete sled database, and removes those that an interrupted rewrite has left.
fn open_base(config: &StoreConfig, log: &Path) -> Result<(Base, Meta), Failure> {
    let mut generations = generations(&config.path)?;
    let is_new = generations.is_empty();
    if is_new && fs::read_dir(log)?.next().is_some() {
        return Err(BaseError::Corrupt("there is a log, but nothing it belongs to".into()).into());
    }
    while let Some(generation) = generations.pop() {
        let path = base_path(&config.path, generation);
        let base = open_patiently(&path, config.cache_bytes)?;
        let Some(meta) = base.meta()? else {
            // A database without metadata was never in use. It is damaged only if it is the last one and the store
            // holds data.
            if generations.is_empty() && !(base.is_empty() && fs::read_dir(log)?.next().is_none()) {
                return Err(
                    BaseError::Corrupt("sled came up without its note, though it was in use before".into()).into()
                );
            }
            drop(base);
            fs::remove_dir_all(&path)?;
            continue;
        };
        for older in generations {
            fs::remove_dir_all(base_path(&config.path, older))?;
        }
        return Ok((base, meta));
    }
    let path = base_path(&config.path, 1);
    let base = Base::open(&path, config.cache_bytes)?;
    let meta = Meta { store: random(), replay_from: 0, has_log: false, next_session: 1, next_message: 1 };
    base.finish(meta)?;
    sync_dir(&path)?;
    sync_dir(&config.path)?;
    if let Some(parent) = config.path.parent().filter(|p| !p.as_os_str().is_empty()) {
        // The parent may belong to another user. Its owner must then make it durable.
        sync_dir(parent).or_else(|e| if e.kind() == io::ErrorKind::PermissionDenied { Ok(()) } else { Err(e) })?;
    }
    Ok((base, meta))
}

fn open_patiently(path: &Path, cache_bytes: u64) -> Result<Base, BaseError> {
    let began = Instant::now();
    loop {
        match Base::open(path, cache_bytes) {
            Err(BaseError::Locked) if began.elapsed() < LOCK_WAIT => std::thread::sleep(Duration::from_millis(20)),
            other => return other,
        }
    }
}

/// The numbers of the sleds in the store's directory, in order.
pub(crate) fn generations(path: &Path) -> io::Result<Vec<u32>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        all.extend(name.to_str().and_then(|n| n.strip_prefix("base.")).and_then(|n| n.parse::<u32>().ok()));
    }
    all.sort_unstable();
    Ok(all)
}

pub(crate) fn base_path(path: &Path, generation: u32) -> PathBuf {
    path.join(format!("base.{generation}"))
}

pub(crate) fn make_private(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
        fs::create_dir_all(parent)?;
    }
    #[cfg_attr(not(unix), allow(unused_mut))]
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

pub(crate) fn aside(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".corrupt-{}", now() / 1000));
    path.with_file_name(name)
}

/// A random store id.
fn random() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(now())
}

#[cfg(test)]
#[cfg(feature = "compat")]
mod tests;
