//! Lets a receiver overtake the line for the buffers' budget while slow or stalled receivers hold it. No I/O and no clock.
//!
//! Only writing to a receiver shows whether it reads, and it keeps that memory until it has stalled for [`PATIENCE`]. The
//! passes therefore have a reserve beside the budget, which opens step by step over that time. Stalled receivers cannot
//! take it at once, and are disconnected as fast as they take it. A fast receiver returns its pass at once.
//!
//! A slow receiver keeps its pass for long and stays connected. The messages in the line therefore leave a part of the
//! reserve to *new* messages, which have just begun to wait. Each further message of a fast receiver is new.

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
/// The room of a returned pass is kept this long for new messages. Its receiver reads, and would otherwise lose the room
/// to a stalled one before each further message.
const KEPT_FOR: Duration = Duration::from_secs(3);

/// The right to write one message. It takes its part of the reserve until it is dropped.
pub(super) struct Pass {
    issued: Instant,
    bytes: usize,
    is_used: AtomicBool,
}

/// The passes that have been issued, oldest first.
#[derive(Default)]
pub(super) struct Passes {
    /// Each with its time and its bytes.
    issued: Vec<(Instant, usize, Weak<Pass>)>,
    /// The room of the passes that were returned too early for a stalled receiver, each with the time of its return. It
    /// stays open even if the reserve is overdrawn, as it is after its last pass or a fall of the budget.
    kept: Vec<(Instant, usize)>,
    /// The sum of `kept`.
    kept_bytes: usize,
    /// These three are as of the last review.
    reserve_bytes: usize,
    open_bytes: usize,
    taken_bytes: usize,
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
        let is_young = |issued: &Instant| now.saturating_duration_since(*issued) < PATIENCE;
        self.kept.retain(|(returned, _)| now.saturating_duration_since(*returned) < KEPT_FOR);
        let returned = self.issued.iter().filter(|(issued, _, pass)| pass.strong_count() == 0 && is_young(issued));
        self.kept.extend(returned.map(|(_, bytes, _)| (now, *bytes)));
        self.kept_bytes = self.kept.iter().map(|(_, bytes)| bytes).sum();
        let held = self.issued.iter().filter_map(|(_, _, pass)| pass.upgrade());
        let valid: Vec<_> = held.filter(|pass| pass.is_valid(now)).collect();
        self.issued = valid.iter().map(|pass| (pass.issued, pass.bytes, Arc::downgrade(pass))).collect();
        let age = valid.first().map_or(Duration::ZERO, |oldest| now.saturating_duration_since(oldest.issued));
        // A head start lets several small messages go at once.
        let open_part = (age + USE_WITHIN).div_duration_f64(OPENING + USE_WITHIN).min(1.0);
        self.reserve_bytes = budget_bytes / BUDGET_DIVISOR;
        self.open_bytes = (self.reserve_bytes as f64 * open_part) as usize;
        self.taken_bytes = valid.iter().map(|pass| pass.bytes).sum();
        self.reduce_kept((self.taken_bytes + self.kept_bytes).saturating_sub(budget_bytes));
        valid.iter().filter(|pass| pass.is_used()).map(|pass| pass.bytes).sum()
    }

    /// Whether a new message can get a pass.
    pub(super) fn has_room(&self) -> bool {
        self.taken_bytes < self.open_bytes || self.kept_bytes > 0
    }

    /// `None` if the reserve has no room now for a message that has waited so long, or is smaller than the message.
    pub(super) fn issue(&mut self, bytes: usize, waiting_since: Instant, now: Instant) -> Option<Arc<Pass>> {
        let is_new = now.saturating_duration_since(waiting_since) < NEW_FOR;
        let has_room = if is_new { self.has_room() } else { self.has_room_for_older() };
        if !has_room || bytes > self.reserve_bytes {
            return None;
        }
        let pass = Arc::new(Pass { issued: now, bytes, is_used: AtomicBool::new(false) });
        self.issued.push((now, bytes, Arc::downgrade(&pass)));
        self.taken_bytes += bytes;
        if is_new {
            self.reduce_kept(bytes);
        }
        Some(pass)
    }

    fn has_room_for_older(&self) -> bool {
        let for_new_bytes = self.kept_bytes.max(self.reserve_bytes / NEW_DIVISOR);
        self.taken_bytes < self.open_bytes.min(self.reserve_bytes.saturating_sub(for_new_bytes))
    }

    /// Takes the latest room first, so that the room that no reader needs expires.
    fn reduce_kept(&mut self, mut bytes: usize) {
        while bytes > 0
            && let Some((returned, room)) = self.kept.pop()
        {
            let taken = room.min(bytes);
            self.kept.extend((taken < room).then_some((returned, room - taken)));
            self.kept_bytes -= taken;
            bytes -= taken;
        }
    }
}

#[cfg(test)]
mod tests;
