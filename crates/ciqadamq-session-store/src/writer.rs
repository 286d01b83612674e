//! The one thread that writes the log.
//!
//! The next frame fills while the thread waits for the disk. Under load many publishers thus share an fsync, and a
//! single one is not delayed. A publisher usually returns right after its commit, and would just miss the next one. The
//! writer therefore waits until about as many callers wait as last time, for at most a fraction of a commit's duration.
//! Commands without a waiter are written a little later, so that subscribers' acknowledgements do not cost a system
//! call each.
//!
//! A disk fills in two steps. With less than `reserve_bytes` free it is *short* of space: messages are refused, and the
//! reserve takes all other changes. A failed write is a *fault*: nothing is logged until a checkpoint starts, which
//! covers the changes made meanwhile. Changes during that checkpoint are logged after it.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;

use crate::core::{Core, FRAME_MAX, Frame};
use crate::journal::is_no_room;
use crate::store::{Disk, Inner, count};
use crate::{Durability, OpenError, Refusal, StoreConfig, checkpoint};

/// How long commands that nobody waits for may gather.
const GATHER: Duration = Duration::from_millis(5);
/// The same for commands that record the progress of a delivery.
const GATHER_URGENT: Duration = Duration::from_micros(200);
/// The longest wait for more callers to share a commit. The wait is half of the last commit's duration, up to this.
const COMPANY: Duration = Duration::from_millis(1);
/// The interval for retrying after a fault, and for checking the free space again.
const RETRY: Duration = Duration::from_secs(1);
/// After a commit with this many waiters the next one follows soon, so urgent commands wait for it.
const BUSY: usize = 32;

/// Starts the writer and the thread that makes checkpoints.
pub(crate) fn start(inner: &Arc<Inner>) -> Result<Vec<thread::JoinHandle<()>>, OpenError> {
    let writer = inner.clone();
    let checkpointer = inner.clone();
    Ok(vec![
        thread::Builder::new()
            .name("session-log".into())
            .spawn(move || {
                Writer { inner: writer, unsynced: None, seen: 0, patience: Duration::ZERO, short: None }.run()
            })
            .map_err(OpenError::Thread)?,
        thread::Builder::new()
            .name("session-fold".into())
            .spawn(move || checkpoint::when_wanted(&checkpointer))
            .map_err(OpenError::Thread)?,
    ])
}

/// Waits until everything so far is written. Blocks.
pub(crate) fn flush(inner: &Inner) -> Result<(), Refusal> {
    let answer = {
        let mut core = inner.core.lock();
        let answer = core.wait_for_all()?;
        drop(core);
        inner.wake.notify_one();
        answer
    };
    match answer {
        Some(answer) => answer.blocking_recv().unwrap_or(Err(Refusal::Closed)),
        // A closed store may still be writing its last frame, and holds this lock while it does.
        None => match &inner.disk {
            Some(disk) => disk.journal.lock().check().map_err(|e| Refusal::Broken(e.to_string())),
            None => Ok(()),
        },
    }
}

struct Writer {
    inner: Arc<Inner>,
    /// When the oldest unsynced write happened.
    unsynced: Option<Instant>,
    /// The callers that waited for the last commit, plus those that arrived during it.
    seen: usize,
    /// How long the next commit waits for more callers.
    patience: Duration,
    /// When the disk was last found short of space, and the resulting refusal.
    short: Option<(Instant, Refusal)>,
}

impl Writer {
    fn run(mut self) {
        let inner = self.inner.clone();
        let Some(disk) = &inner.disk else { return };
        loop {
            let mut core = inner.core.lock();
            let done = self.wait_for_work(&mut core);
            if core.fault.is_some() {
                drop(core);
                // Also try when closing, because the changes since the fault exist only in memory.
                self.try_again(disk);
                if done {
                    return;
                }
                continue;
            }
            let nothing = core.frame.bytes.is_empty();
            drop(core);
            if nothing {
                self.sync_late(disk, done);
                if done {
                    seal(disk);
                    return;
                }
                if self.short.is_some() {
                    let short = self.shortage();
                    self.note(&mut inner.core.lock(), short);
                }
                continue;
            }
            // Take the frame under the journal's lock, so that a thread that sees an empty frame and gets that lock
            // knows that everything is written. Lock the journal first, because a checkpoint may hold it for long, and
            // the state must stay available meanwhile.
            let mut journal = disk.journal.lock();
            let short = self.shortage();
            let mut frame = {
                let mut core = inner.core.lock();
                self.note(&mut core, short);
                core.take_frame()
            };
            let began = Instant::now();
            let must_sync = inner.config.durability == Durability::Fsync && !frame.waiters.is_empty();
            let written =
                journal.append(&mut frame.bytes).and_then(|()| if must_sync { journal.sync() } else { Ok(()) });
            let log_bytes = journal.end();
            drop(journal);
            match written {
                Ok(()) => {
                    self.patience = (began.elapsed() / 2).min(COMPANY);
                    {
                        let mut core = inner.core.lock();
                        self.seen = frame.waiters.len() + core.frame.waiters.len();
                        core.unsettled = !must_sync && inner.config.durability == Durability::Fsync;
                    }
                    count(&inner.tally.commits, 1);
                    self.unsynced = if must_sync { None } else { self.unsynced.or_else(|| Some(Instant::now())) };
                    for waiter in frame.waiters {
                        // The caller may have stopped waiting.
                        let _ = waiter.send(frame.refused.clone().map_or(Ok(()), Err));
                    }
                    self.want_checkpoint(log_bytes);
                }
                Err(error) => self.fail(frame, &error),
            }
        }
    }

    /// Waits for work. Returns `true` if the store is closing.
    fn wait_for_work(&self, core: &mut MutexGuard<'_, Core>) -> bool {
        let wake = &self.inner.wake;
        let enough = self.seen - self.seen / 8;
        let company = Instant::now() + self.patience;
        loop {
            if core.closed {
                return true;
            }
            if core.fault.is_some() {
                wake.wait_for(core, RETRY);
                return core.closed;
            }
            let frame = &core.frame;
            if frame.bytes.len() >= FRAME_MAX || (!frame.waiters.is_empty() && frame.waiters.len() >= enough) {
                return false;
            }
            if !frame.waiters.is_empty() {
                if Instant::now() >= company {
                    return false;
                }
                core.enough = enough;
                wake.wait_until(core, company);
                core.enough = 0;
                continue;
            }
            let until = match (frame.since, self.unsynced) {
                (Some(since), _) => since + if frame.urgent && self.seen < BUSY { GATHER_URGENT } else { GATHER },
                (None, Some(since)) => since + self.inner.config.flush_every,
                (None, None) => match &self.short {
                    Some((at, _)) => *at + RETRY,
                    None => {
                        wake.wait(core);
                        continue;
                    }
                },
            };
            if Instant::now() >= until {
                return false;
            }
            wake.wait_until(core, until);
        }
    }

    fn sync_late(&mut self, disk: &Disk, now: bool) {
        if self.unsynced.is_some_and(|since| now || since.elapsed() >= self.inner.config.flush_every) {
            let synced = disk.journal.lock().sync();
            self.unsynced = None;
            match synced {
                Ok(()) => self.inner.core.lock().unsettled = false,
                Err(error) => self.fail(Frame::default(), &error),
            }
        }
    }

    /// Why the disk has no room for messages. A shortage is cached for [`RETRY`].
    fn shortage(&mut self) -> Option<Refusal> {
        if self.short.as_ref().is_none_or(|(at, _)| at.elapsed() >= RETRY) {
            let short = shortage(&self.inner.config).map(|reason| (Instant::now(), reason));
            match (&self.short, &short) {
                (None, Some((_, reason))) => {
                    tracing::error!(%reason, "session store has no room for messages; all else is written");
                }
                (Some(_), None) => tracing::info!("session store has room for messages again"),
                _ => {}
            }
            self.short = short;
        }
        self.short.as_ref().map(|(_, reason)| reason.clone())
    }

    /// Starts or stops refusing messages.
    fn note(&self, core: &mut Core, short: Option<Refusal>) {
        if core.short != short {
            core.short = short;
            self.inner.faulted.store(core.refusal().is_some(), Ordering::Release);
        }
    }

    /// Handles a failed write: rolls back the frame's messages, fails its waiters, and refuses messages until the disk
    /// recovers.
    fn fail(&mut self, frame: Frame, error: &io::Error) {
        let fault =
            if is_no_room(error) { Refusal::DiskFull(error.to_string()) } else { Refusal::Broken(error.to_string()) };
        tracing::error!(%error, "session store cannot write; messages for persistent sessions are refused until it can");
        let mut core = self.inner.core.lock();
        self.inner.faulted.store(true, Ordering::Release);
        core.fault = Some(fault.clone());
        give_up(core, vec![frame], &fault);
    }

    /// Tries to recover from a fault with a checkpoint, which writes all changes made since.
    fn try_again(&mut self, disk: &Disk) {
        if shortage(&self.inner.config).is_some() {
            return;
        }
        // Hold back the waiters of frames that are logged during the checkpoint. Those frames count only once it has
        // succeeded.
        let frames = RefCell::new(Vec::new());
        let write = || {
            let mut journal = disk.journal.lock();
            let mut frame = self.inner.core.lock().take_frame();
            if frame.bytes.is_empty() {
                return Ok(());
            }
            let written = journal.append(&mut frame.bytes).and_then(|()| journal.sync());
            frames.borrow_mut().push(frame);
            written.map_err(|e| Refusal::Broken(e.to_string()))
        };
        let worked = catch_unwind(AssertUnwindSafe(|| checkpoint::recover(&self.inner, write)));
        let frames = frames.into_inner();
        let mut core = self.inner.core.lock();
        core.mending = false;
        if !matches!(worked, Ok(Ok(()))) {
            let before = core.fault.take().unwrap_or(Refusal::Closed);
            // The reason can change: a repaired disk may be too full for the checkpoint.
            let fault = worked.ok().and_then(Result::err).unwrap_or_else(|| before.clone());
            if discriminant(&fault) != discriminant(&before) {
                tracing::warn!(reason = %fault, "session store still cannot write");
            }
            core.fault = Some(fault.clone());
            return give_up(core, frames, &fault);
        }
        (core.fault, core.short, self.short) = (None, None, None);
        core.doubtful = HashSet::new();
        core.unsettled = false;
        self.inner.faulted.store(false, Ordering::Release);
        drop(core);
        self.unsynced = None;
        for waiter in frames.into_iter().flat_map(|frame| frame.waiters) {
            // The caller may have stopped waiting.
            let _ = waiter.send(Ok(()));
        }
        tracing::info!("session store writes again");
    }

    fn want_checkpoint(&self, end: u64) {
        let Some(disk) = &self.inner.disk else { return };
        if end - disk.segments.start().unwrap_or(end) >= self.inner.config.checkpoint_bytes {
            checkpoint::want(&self.inner);
        }
    }
}

/// Appends an empty frame that records the log as durable, so that damage to the last commit is not mistaken for a
/// crash.
fn seal(disk: &Disk) {
    let mut journal = disk.journal.lock();
    if journal.has_unproven_end() {
        // A failure only weakens that detection.
        let _ = journal.append(&mut Frame::without_commands().bytes);
    }
}

/// Abandons these frames and the current one: rolls back their messages and fails their waiters.
fn give_up(mut core: MutexGuard<'_, Core>, mut frames: Vec<Frame>, fault: &Refusal) {
    frames.push(std::mem::take(&mut core.frame));
    for frame in frames.iter().rev() {
        core.take_back(frame);
        core.doubtful.extend(frame.replaced.iter().map(|(topic, _)| topic.clone()));
    }
    drop(core);
    for waiter in frames.into_iter().flat_map(|frame| frame.waiters) {
        // The caller may have stopped waiting.
        let _ = waiter.send(Err(fault.clone()));
    }
}

/// Why the disk has no room for messages.
fn shortage(config: &StoreConfig) -> Option<Refusal> {
    // Allow the write if the file system cannot report its free space. A failed write is detected anyway.
    let free = fs2::available_space(&config.path).ok()?;
    (free < config.reserve_bytes)
        .then(|| Refusal::DiskFull(format!("{free} bytes free, less than {}", config.reserve_bytes)))
}
