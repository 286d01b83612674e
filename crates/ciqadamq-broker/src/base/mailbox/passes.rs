//! Lets a receiver overtake the line for the buffers' budget while slow or stalled receivers hold it. No I/O and no clock.
//!
//! Only writing to a receiver shows whether it reads, and it keeps that memory until it has stalled for [`PATIENCE`]. The
//! passes therefore have a reserve beside the budget, which opens step by step over that time. Stalled receivers cannot
//! take it at once, and are disconnected as fast as they take it. A fast receiver returns its pass at once.
//!
//! A slow receiver keeps its pass for long and stays connected. The messages in the line therefore leave a part of the
//! reserve to *new* messages, which have just begun to wait. A receiver that has returned its pass quickly is *fast*. Fast
//! receivers have an extra reserve, so that they do not lose their room to a slow one between two messages.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::base::mailbox::progress::{MEASURE_EVERY, PATIENCE};

/// The reserve is the budget divided by this.
const BUDGET_DIVISOR: usize = 4;
/// The reserve divided by this is only for new messages.
const NEW_DIVISOR: usize = 4;
/// A message is new for this time.
const NEW_FOR: Duration = Duration::from_secs(3);
/// The reserve opens in this time, by which the first stalled holder of a pass is disconnected.
const OPENING: Duration = PATIENCE.saturating_add(MEASURE_EVERY);
/// A pass expires unless it is used in this time. Its message may be gone, or may wait for a commit.
const USE_WITHIN: Duration = Duration::from_secs(1);
/// The extra reserve of the fast receivers is the reserve divided by this.
const EXTRA_DIVISOR: usize = 4;
/// A receiver is fast if it returns its pass in this time.
const FAST_WITHIN: Duration = Duration::from_secs(3);
/// It then counts as fast until its next pass, but at most for this time.
const FAST_FOR: Duration = Duration::from_secs(60);

/// The right to write one message. It takes its part of the reserve until it is dropped.
pub(super) struct Pass {
    issued: Instant,
    is_used: AtomicBool,
}

/// A message that waits for a pass.
#[derive(Clone, Copy)]
pub(super) struct Request {
    /// Identifies the connection.
    pub(super) receiver: usize,
    pub(super) bytes: usize,
    pub(super) waiting_since: Instant,
}

#[derive(Default)]
pub(super) struct Passes {
    /// Oldest first.
    issued: Vec<Issued>,
    /// The fast receivers, each with the time at which it returned its pass.
    fast: HashMap<usize, Instant>,
    /// These four are as of the last review.
    reserve_bytes: usize,
    open_bytes: usize,
    taken_bytes: usize,
    taken_extra_bytes: usize,
}

struct Issued {
    at: Instant,
    request: Request,
    /// Whether the pass takes its room from the extra reserve.
    is_extra: bool,
    pass: Weak<Pass>,
}

impl Pass {
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        self.is_used() || now.saturating_duration_since(self.issued) < USE_WITHIN
    }

    pub(super) fn mark_used(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }
}

impl Passes {
    /// Forgets the passes that have ended, and sizes the reserve. Returns the bytes that are being written with a pass.
    pub(super) fn review(&mut self, budget_bytes: usize, now: Instant) -> usize {
        let since = |at: Instant| now.saturating_duration_since(at);
        self.fast.retain(|_, returned| since(*returned) < FAST_FOR);
        self.issued.retain(|issued| {
            let pass = issued.pass.upgrade();
            if pass.is_none() && since(issued.at) < FAST_WITHIN {
                self.fast.insert(issued.request.receiver, now);
            }
            pass.is_some_and(|pass| pass.is_valid(now))
        });
        let age = self.issued.iter().find(|issued| !issued.is_extra).map_or(Duration::ZERO, |oldest| since(oldest.at));
        // A head start lets several small messages go at once.
        let open_part = (age + USE_WITHIN).div_duration_f64(OPENING + USE_WITHIN).min(1.0);
        self.reserve_bytes = budget_bytes / BUDGET_DIVISOR;
        self.open_bytes = (self.reserve_bytes as f64 * open_part) as usize;
        self.taken_bytes = self.bytes_of(|issued| !issued.is_extra);
        self.taken_extra_bytes = self.bytes_of(|issued| issued.is_extra);
        self.bytes_of(|issued| issued.pass.upgrade().is_some_and(|pass| pass.is_used()))
    }

    /// `false` if no request can get a pass now.
    pub(super) fn has_room(&self) -> bool {
        self.taken_bytes < self.open_bytes || !self.fast.is_empty()
    }

    /// `None` if no reserve has room for this request now, or the reserve is smaller than the message.
    pub(super) fn issue(&mut self, request: Request, now: Instant) -> Option<Arc<Pass>> {
        let has_extra_room = self.taken_extra_bytes < self.reserve_bytes / EXTRA_DIVISOR;
        let is_extra = has_extra_room && self.fast.contains_key(&request.receiver);
        if request.bytes > self.reserve_bytes || !(is_extra || self.is_open_to(request, now)) {
            return None;
        }
        let pass = Arc::new(Pass { issued: now, is_used: AtomicBool::new(false) });
        self.issued.push(Issued { at: now, request, is_extra, pass: Arc::downgrade(&pass) });
        self.fast.remove(&request.receiver);
        if is_extra {
            self.taken_extra_bytes += request.bytes;
        } else {
            self.taken_bytes += request.bytes;
        }
        Some(pass)
    }

    fn is_open_to(&self, request: Request, now: Instant) -> bool {
        let is_new = now.saturating_duration_since(request.waiting_since) < NEW_FOR;
        let left_bytes = self.reserve_bytes.saturating_sub(self.taken_bytes + request.bytes);
        self.taken_bytes < self.open_bytes && (is_new || left_bytes >= self.reserve_bytes / NEW_DIVISOR)
    }

    fn bytes_of(&self, counts: impl Fn(&Issued) -> bool) -> usize {
        self.issued.iter().filter(|issued| counts(issued)).map(|issued| issued.request.bytes).sum()
    }
}

#[cfg(test)]
mod tests;
