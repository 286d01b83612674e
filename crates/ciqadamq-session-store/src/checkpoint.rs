//! Checkpoints, which move the log's contents into sled. The code also calls this *folding*.
//!
//! A checkpoint starts a new segment, and writes the current values of all changed keys to sled in portions while the
//! store keeps running. It then records that the replay starts at that segment, and releases the older ones. The values
//! are from different moments. That is safe, because every change since the segment began is in the log before it
//! reaches sled, and the replay applies it again.
//!
//! Messages are read from their old location until the metadata is written. A checkpoint that fails at any step
//! therefore only has to restore the set of changed keys.

use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::Refusal;
use crate::base::{Base, BaseError, Meta, value};
use crate::journal::sync_dir;
use crate::open::{base_path, generations};
use crate::state::{Key, Place};
use crate::store::{Disk, Inner, count};
use crate::writer;

/// The number of values to read under one lock of the state.
const PORTION: usize = 512;
/// Bytes in one portion.
const PORTION_BYTES: usize = 4 << 20;
/// sled is rewritten when its files are this many times larger than its data.
const GARBAGE_FACTOR: u64 = 4;
/// sled is never rewritten for garbage below this size.
const GARBAGE_MIN: u64 = 64 << 20;
/// The pause after a failed checkpoint.
const PAUSE: Duration = Duration::from_secs(10);

/// Makes checkpoints when they are asked for, until the store is closed.
pub(crate) fn when_wanted(inner: &Inner) {
    loop {
        {
            let mut core = inner.core.lock();
            while !core.closed && !inner.checkpoint_wanted.load(Ordering::Acquire) {
                inner.fold.wait(&mut core);
            }
            if core.closed {
                return;
            }
        }
        let outcome = catch_unwind(AssertUnwindSafe(|| run(inner)));
        let has_failed = !matches!(outcome, Ok(Ok(())));
        match outcome {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => {
                tracing::warn!(%reason, "checkpoint of the session store failed; the log goes on growing")
            }
            Err(_) => tracing::error!("checkpoint of the session store panicked; the log goes on growing"),
        }
        if has_failed {
            let mut core = inner.core.lock();
            // `want` does not notify while `checkpoint_wanted` is set, so only closing the store ends this pause early.
            if !core.closed {
                inner.fold.wait_for(&mut core, PAUSE);
            }
        }
        inner.checkpoint_wanted.store(false, Ordering::Release);
    }
}

/// Requests a checkpoint.
pub(crate) fn want(inner: &Inner) {
    if !inner.checkpoint_wanted.swap(true, Ordering::AcqRel) {
        // Take the lock once, so that a thread that has just seen the flag unset is waiting before it is notified.
        drop(inner.core.lock());
        inner.fold.notify_all();
    }
}

/// Requests a checkpoint if sled's files are mostly garbage. A slowly growing log would not trigger one.
pub(crate) fn want_if_garbage(inner: &Inner) {
    let Some(disk) = &inner.disk else { return };
    let base = disk.base.lock().clone();
    if is_garbage(inner, base.bytes()) {
        want(inner);
    }
}

/// Whether a sled is to be replaced by a new one.
fn is_worn_out(inner: &Inner, base: &Base) -> bool {
    base.is_broken() || is_garbage(inner, base.bytes())
}

/// Whether most of a sled of this size is garbage.
fn is_garbage(inner: &Inner, size: u64) -> bool {
    size > GARBAGE_MIN && size > GARBAGE_FACTOR * inner.core.lock().state.size()
}

/// Checks that a checkpoint will fit on the disk, because sled must be reopened if it runs out of space. A checkpoint
/// may use the reserve.
fn fits(inner: &Inner, disk: &Disk) -> Result<(), Refusal> {
    let config = &inner.config;
    // Proceed if the file system cannot report its free space.
    let Ok(free) = fs2::available_space(&config.path) else { return Ok(()) };
    let is_rewritten = is_worn_out(inner, &disk.base.lock());
    let brings = {
        let state = &inner.core.lock().state;
        if is_rewritten { state.size() } else { state.size_of_touched() }
    };
    // Allow for sled rewriting neighbouring data, and for the new segment.
    let needs = 2 * brings + config.segment_bytes;
    if free < needs {
        return Err(Refusal::DiskFull(format!("{free} bytes free, and a checkpoint may need {needs}")));
    }
    Ok(())
}

/// Runs one checkpoint.
pub(crate) fn run(inner: &Inner) -> Result<(), Refusal> {
    let Some(disk) = &inner.disk else { return Ok(()) };
    let _one_at_a_time = inner.folding.lock();
    writer::flush(inner)?;
    fits(inner, disk)?;
    let cut = {
        let mut journal = disk.journal.lock();
        // If a write has failed since the flush, leave the checkpoint to `recover`.
        journal.check().and_then(|()| journal.rotate()).map_err(|e| broken(&e))?
    };
    fold(inner, disk, cut, || writer::flush(inner))
}

/// Runs a checkpoint after a failed write, on the writer's thread. Changes during the checkpoint collect in frames
/// again, and `write` writes those.
pub(crate) fn recover(inner: &Inner, write: impl Fn() -> Result<(), Refusal>) -> Result<(), Refusal> {
    let Some(disk) = &inner.disk else { return Ok(()) };
    let _one_at_a_time = inner.folding.lock();
    fits(inner, disk)?;
    let cut = disk.journal.lock().rotate().map_err(|e| broken(&e))?;
    {
        // Resume logging before taking the changed keys, so that every change is in the log, the checkpoint or both.
        let mut core = inner.core.lock();
        (core.mending, core.frame_at) = (true, cut);
    }
    fold(inner, disk, cut, write)
}

fn broken(error: &dyn std::fmt::Display) -> Refusal {
    Refusal::Broken(error.to_string())
}

fn fold(inner: &Inner, disk: &Disk, cut: u64, written: impl Fn() -> Result<(), Refusal>) -> Result<(), Refusal> {
    let old = disk.base.lock().clone();
    if is_worn_out(inner, &old) {
        rewrite(inner, disk, &old, cut, &written)?;
    } else {
        let touched = std::mem::take(&mut inner.core.lock().state.touched);
        let mut keys: Vec<Key> = touched.iter().cloned().collect();
        // Write messages before the sessions that refer to them.
        keys.sort_unstable_by_key(|key| !matches!(key, Key::Message(_)));
        let outcome = caught(&old, || {
            write(inner, disk, &old, &old, cut, &keys, &written)?;
            finish(inner, disk, &old, cut, &written)
        });
        settle(inner, cut, outcome, touched, &keys)?;
    }
    disk.journal.lock().forget_before(cut).map_err(|e| broken(&e))?;
    count(&inner.tally.checkpoints, 1);
    Ok(())
}

/// Turns a panic in sled into an error, so that the caller can restore the changed keys.
fn caught(base: &Base, f: impl FnOnce() -> Result<(), BaseError>) -> Result<(), BaseError> {
    catch_unwind(AssertUnwindSafe(f)).unwrap_or_else(|_| {
        base.break_down();
        Err(BaseError::Corrupt("sled panicked".into()))
    })
}

/// Finishes a checkpoint of `keys`. After a failure, it marks `touched` as changed again.
fn settle(
    inner: &Inner,
    cut: u64,
    outcome: Result<(), BaseError>,
    touched: HashSet<Key>,
    keys: &[Key],
) -> Result<(), Refusal> {
    match outcome {
        Ok(()) => {
            moved(inner, cut, keys);
            Ok(())
        }
        Err(error) => {
            // It is unknown which keys were written, so the next checkpoint writes them all.
            inner.core.lock().state.touched.extend(touched);
            Err(broken(&error))
        }
    }
}

/// Replaces sled with a new database that holds the current state. This is needed if the old one refuses writes or is
/// mostly garbage, because sled never frees disk space.
fn rewrite(
    inner: &Inner,
    disk: &Disk,
    old: &Arc<Base>,
    cut: u64,
    written: &impl Fn() -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let path = &inner.config.path;
    let generation = generations(path).map_err(|e| broken(&e))?.pop().unwrap_or(0);
    let new_path = base_path(path, generation + 1);
    let (touched, keys) = {
        let mut core = inner.core.lock();
        let touched = std::mem::take(&mut core.state.touched);
        let state = &core.state;
        let sessions = state.sessions.keys().map(|no| Key::Session(*no));
        let messages = state.messages.keys().map(|id| Key::Message(*id));
        let heard = state.heard.keys().map(|node| Key::Heard(*node));
        let retained = state.retained.keys().cloned().map(Key::Retained);
        let keys: Vec<Key> = sessions.chain(messages).chain(heard).chain(retained).collect();
        (touched, keys)
    };
    let made = caught(old, || {
        let new = Arc::new(Base::open(&new_path, inner.config.cache_bytes)?);
        // Sync the directories first, because writing its metadata makes this database the current one.
        sync_dir(&new_path)?;
        sync_dir(path)?;
        write(inner, disk, old, &new, cut, &keys, written)?;
        finish(inner, disk, &new, cut, written)?;
        *disk.base.lock() = new;
        Ok(())
    });
    let obsolete = if made.is_ok() { old.path() } else { &new_path };
    // Readers of the old database keep its files open, so removing them is safe. A failed new database may already have
    // its metadata, and must not be taken for the current one later.
    let removed = std::fs::remove_dir_all(obsolete).and_then(|()| sync_dir(path));
    if let Err(error) = removed
        && error.kind() != std::io::ErrorKind::NotFound
    {
        let path = obsolete.display();
        tracing::warn!(%path, %error, "a sled that is not used any more cannot be removed; the next start does it");
    }
    settle(inner, cut, made, touched, &keys)
}

fn finish(
    inner: &Inner,
    disk: &Disk,
    base: &Base,
    cut: u64,
    written: &impl Fn() -> Result<(), Refusal>,
) -> Result<(), BaseError> {
    // The metadata may refer to changes whose frames are not durable yet, so write and sync those first.
    written().map_err(|e| BaseError::Corrupt(e.to_string()))?;
    disk.journal.lock().sync()?;
    let (next_session, next_message) = {
        let core = inner.core.lock();
        (core.state.next_session, core.state.next_message)
    };
    base.finish(Meta { store: disk.store, replay_from: cut, has_log: true, next_session, next_message })
}

/// The current value of a key.
enum Found {
    Value(Vec<u8>),
    Message {
        place: Place,
        len: u32,
        expires_at: i64,
    },
    Nothing,
    /// The message is newer than the checkpoint's segment. It stays in the log, where it may not be written yet.
    Later,
}

/// Writes the present values of `keys` to `to`; messages that are in sled are found in `from`.
///
/// Messages are removed last. A checkpoint after a fault includes changes that are not in the log, and if a crash
/// interrupts it, no queue may refer to a missing message.
fn write(
    inner: &Inner,
    disk: &Disk,
    from: &Arc<Base>,
    to: &Arc<Base>,
    cut: u64,
    keys: &[Key],
    written: &impl Fn() -> Result<(), Refusal>,
) -> Result<(), BaseError> {
    let mut gone = Vec::new();
    for portion in keys.chunks(PORTION) {
        let found: Vec<(Key, Found)> = {
            let mut core = inner.core.lock();
            portion.iter().map(|key| (key.clone(), look(&mut core.state, key, cut))).collect()
        };
        // Make the log durable first. sled may write at any time, and must not hold a change that a crash or a rollback
        // removes from the log.
        written().map_err(|e| BaseError::Corrupt(e.to_string()))?;
        disk.journal.lock().sync()?;
        let mut values = Vec::new();
        let mut bytes = 0;
        for (key, found) in found {
            let value = match found {
                Found::Later => continue,
                Found::Nothing if matches!(key, Key::Message(_)) => {
                    gone.push((key, None));
                    continue;
                }
                Found::Nothing => None,
                Found::Value(value) => Some(value),
                Found::Message { place, len, expires_at } => {
                    let message = match place {
                        Place::Log(at) => disk.segments.read(at, len as usize)?,
                        Place::Base => from.message(&key)?,
                    };
                    Some(value(expires_at, &message))
                }
            };
            bytes += value.as_ref().map_or(0, Vec::len);
            values.push((key, value));
            if bytes >= PORTION_BYTES {
                to.write(std::mem::take(&mut values))?;
                bytes = 0;
            }
        }
        to.write(values)?;
    }
    gone.chunks(PORTION).try_for_each(|portion| to.write(portion.to_vec()))
}

/// Makes reads of the messages under `keys` use sled. Call it only once the checkpoint is durable, so that an earlier
/// error changes nothing.
fn moved(inner: &Inner, cut: u64, keys: &[Key]) {
    inner.core.lock().folded = cut;
    for portion in keys.chunks(PORTION) {
        let state = &mut inner.core.lock().state;
        for key in portion {
            let stored = match key {
                Key::Message(id) => state.messages.get_mut(id),
                Key::Retained(topic) => state.retained.get_mut(topic),
                Key::Session(_) | Key::Heard(_) => None,
            };
            if let Some(stored) = stored
                && matches!(stored.place, Place::Log(at) if at < cut)
            {
                stored.place = Place::Base;
            }
        }
    }
}

fn look(state: &mut crate::state::State, key: &Key, cut: u64) -> Found {
    let stored = match key {
        Key::Session(no) => {
            let Some(session) = state.sessions.get_mut(no) else { return Found::Nothing };
            // Clear the flag now, so that any later change goes into the next checkpoint.
            (session.in_base, session.touched) = (true, false);
            return Found::Value(session.encode());
        }
        Key::Message(id) => state.messages.get_mut(id),
        Key::Retained(topic) => state.retained.get_mut(topic),
        Key::Heard(node) => {
            return state.heard.get(node).map_or(Found::Nothing, |heard| Found::Value(heard.encode()));
        }
    };
    let Some(stored) = stored else { return Found::Nothing };
    if matches!(stored.place, Place::Log(at) if at >= cut) {
        state.touched.insert(key.clone());
        return Found::Later;
    }
    stored.in_base = true;
    Found::Message { place: stored.place, len: stored.len, expires_at: stored.expires_at }
}

#[cfg(test)]
mod retained_tests;
#[cfg(test)]
mod tests;
