//! Judges a trial, by comparing its batches with those that had pauses just before it.
//!
//! Pauses are worth keeping if they make the batches clearly larger, and no client is faster without them.

use std::collections::VecDeque;
use std::ops::AddAssign;
use std::time::Duration;

use tokio::time::Instant;

use super::Load;

/// A trial is judged only after this many batches, because fewer could differ by chance.
const BATCHES_MIN: f64 = 16.0;
/// If a trial's batches still average this many requests, their commits are cheap, and [`GAIN_MIN`] does not apply.
const SIZE_ENOUGH: f64 = 8.0;
/// Pauses are worth keeping only if they make the batches larger by this factor.
const GROWTH_MIN: f64 = 1.5;
/// The rate of messages must rise by this share to count as faster, because a smaller rise may be chance. Awaited
/// requests need half of that share.
const GAIN_MIN: f64 = 0.2;
/// A trial counts as faster only if it gains at least one request for each this many of its commits.
const COMMITS_PER_GAIN: f64 = 20.0;
/// A trial is compared with the batches of this time before it, and with at most [`RECENT_BATCHES_MAX`] of them.
const RECENT: Duration = Duration::from_millis(250);
const RECENT_BATCHES_MAX: usize = 256;

/// The sum of some batches.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    batches: f64,
    messages: f64,
    awaited: f64,
    secs: f64,
}

impl Tally {
    /// One batch, which has gone this long after the one before.
    pub(super) fn of(load: Load, time: Duration) -> Self {
        Self { batches: 1.0, messages: load.messages as f64, awaited: load.awaited as f64, secs: time.as_secs_f64() }
    }

    pub(super) fn allows_verdict(self) -> bool {
        self.batches >= BATCHES_MIN
    }

    /// Whether these batches are much smaller than the `paused` ones, and no client has become faster in return.
    pub(super) fn only_adds_commits_to(self, paused: Self) -> bool {
        let has_risen = |count: f64, paused_count: f64, share: f64| {
            let expected = paused_count * self.secs / paused.secs;
            count - expected > (expected * share).max(self.batches / COMMITS_PER_GAIN)
        };
        let margin = if self.size() < SIZE_ENOUGH { GAIN_MIN } else { 0.0 };
        let is_faster =
            has_risen(self.messages, paused.messages, margin) || has_risen(self.awaited, paused.awaited, margin / 2.0);
        let is_smaller = self.size() < paused.size() / GROWTH_MIN;
        is_smaller && !is_faster
    }

    fn size(self) -> f64 {
        (self.messages + self.awaited) / self.batches
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.batches += other.batches;
        self.messages += other.messages;
        self.awaited += other.awaited;
        self.secs += other.secs;
    }
}

/// The last batches from the times when pauses were in force, oldest first.
#[derive(Default)]
pub(super) struct Recent(VecDeque<(Instant, Tally)>);

impl Recent {
    pub(super) fn push(&mut self, now: Instant, batch: Tally) {
        if self.0.len() == RECENT_BATCHES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, batch));
    }

    pub(super) fn total(&self, now: Instant) -> Tally {
        let mut total = Tally::default();
        for (_, batch) in self.0.iter().filter(|(sent, _)| now - *sent <= RECENT) {
            total += *batch;
        }
        total
    }
}
