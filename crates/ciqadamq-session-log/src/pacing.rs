//! Delays small batches by a few milliseconds, so that more proposals share a commit. No I/O and no clock.
//!
//! A commit costs a sync and several task wake-ups, however little it carries. While commits follow each other closely,
//! a node therefore *pauses* before it sends a small batch, and collects further proposals meanwhile. The idea is that
//! of a database's group commit with a commit delay.
//!
//! A pause harms a client that waits for one commit before it causes the next, because such a client gets only one
//! request through for each pause. The node finds these clients in two ways:
//!
//! - [`Lockstep`] recognises a single sender by its rhythm. Only the batches with its messages then skip their pause.
//! - Other loops involve several connections, such as a request and its response. They show only in the node's totals,
//!   where uneven traffic looks the same. The node tells the two apart by a *trial*, which is a period without pauses.
//!   If no client becomes faster and the batches only become smaller, the trial ends early and the pauses resume.
//!
//! Two counters steer the trials. The *suspicion* counts the recent pauses that may have held a client back, and a
//! trial begins when it reaches its maximum. The *confidence* counts how often trials have shown that the pauses do no
//! harm. A higher confidence makes trials rarer, and a negative one makes them longer.
//!
//! For example, a worker with a backlog acknowledges its messages, and gets the next ones only after that commit. Each
//! pause then holds an awaited acknowledgement, so the third pause begins a trial. The worker becomes faster, so the
//! trial runs to its end, and the confidence falls. Further trials last longer, up to a second each.
//!
//! The crate's README lists each rule with the measured cost of leaving it out.

mod lockstep;
#[cfg(test)]
mod model;
mod tally;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ciqadamq_session_state::Change;
use tokio::time::Instant;

pub use self::lockstep::Lockstep;
use self::tally::{Recent, Tally};
use crate::Changes;

/// A pause has a few steps of this length, which tokio's timer rounds up to about twice as much.
pub(crate) const STEP: Duration = Duration::from_millis(1);
const STEPS_MAX: u32 = 3;
/// A cluster's commits take longer, so it leaves out the last step for a batch with this many messages.
const CLUSTER_ENOUGH: usize = 4;
/// A batch of this [`Load::size`] shares its commit well enough, so it is sent at once.
const BATCH_ENOUGH: usize = 32;
/// Commits count as frequent while the average gap between them is below this.
const FREQUENT: Duration = Duration::from_millis(2);
/// Pauses are in force while [`Pacing::lead`] is at least this, which takes eight or more frequent commits.
const LEAD_MIN: Duration = Duration::from_millis(16);
/// The most lead that a node can save up. Pauses thus outlast a quiet gap of about 32 ms.
const LEAD_MAX: Duration = Duration::from_millis(48);
/// A pause that may have held a client back adds this to the suspicion, and any other pause subtracts one. The weights
/// differ because a loop may show in only every other pause.
const SUSPECT: u32 = 2;
/// A trial begins at this suspicion, which takes three suspect pauses in a row.
const SUSPICION_MAX: u32 = 3 * SUSPECT;
/// The longest trial, and the longest wait for the next one. See [`period`].
const PERIOD_MAX: Duration = Duration::from_secs(1);
/// The confidence stays between this value and its negative.
const CONFIDENCE_MAX: i32 = 4;
/// A step in which nothing arrives usually ends the pause, because the clients may be waiting. From this confidence on,
/// the trials have shown that the traffic is merely uneven, so the pause goes on.
const PATIENT_FROM: i32 = 2;

/// What a batch holds so far.
#[derive(Clone, Copy, Default)]
pub(crate) struct Load {
    pub(crate) changes: usize,
    pub(crate) messages: usize,
    /// The acknowledgements and other requests whose clients may be unable to go on before the commit.
    pub(crate) awaited: usize,
    /// Whether the batch holds something that must not pause, such as a login.
    pub(crate) is_urgent: bool,
}

impl Load {
    pub(crate) fn add_changes(&mut self, more: &Changes) {
        self.changes += more.changes.len();
        self.awaited += more.awaited_acks;
        self.is_urgent |= more.is_urgent;
        for class in more.changes.iter().map(Change::class) {
            self.messages += usize::from(class.is_message);
            self.awaited += usize::from(!class.may_wait);
            self.is_urgent |= !class.may_wait;
        }
    }

    /// All acknowledgements of a session share one change, so the changes alone understate a batch from workers.
    fn size(self) -> usize {
        self.changes.max(self.awaited)
    }
}

/// A pause that needs a further [`STEP`].
#[derive(Clone, Copy)]
pub(crate) struct Pause {
    steps: u32,
    /// The batch's changes before this step. If the number stays the same, nothing has arrived during the step.
    changes: usize,
}

/// Decides for one node whether each batch pauses, and for how long.
pub(crate) struct Pacing {
    is_clustered: bool,
    last_commit: Instant,
    last_batch: Instant,
    /// Measures how frequent the commits are, as a token bucket does. Each batch adds [`FREQUENT`], and the time since
    /// the last commit is taken off.
    lead: Duration,
    recent: Recent,
    /// Rises with each pause that may have held a client back. See [`SUSPECT`].
    suspicion: u32,
    /// Rises with each trial that has only added commits, and falls with each other one.
    confidence: i32,
    trial: Option<Trial>,
    next_trial: Instant,
}

/// A period without pauses, whose batches are compared with those from just before it.
struct Trial {
    ends: Instant,
    with_pauses: Tally,
    without_pauses: Tally,
}

impl Pacing {
    pub(crate) fn new(now: Instant, is_clustered: bool) -> Self {
        Self {
            is_clustered,
            last_commit: now,
            last_batch: now,
            lead: Duration::ZERO,
            recent: Recent::default(),
            suspicion: 0,
            confidence: 0,
            trial: None,
            next_trial: now,
        }
    }

    /// Judges a new batch. `None` means that it goes now.
    pub(crate) fn begin(&mut self, now: Instant, load: Load) -> Option<Pause> {
        self.lead = (self.lead + FREQUENT).saturating_sub(now - self.last_commit).min(LEAD_MAX);
        if self.lead >= LEAD_MIN && self.trial.is_none() && load.size() < BATCH_ENOUGH && !load.is_urgent {
            return Some(Pause { steps: 0, changes: load.changes });
        }
        self.note_batch(now, load);
        None
    }

    /// Judges the batch again after a step, which an urgent change may have cut short. `None` means that it goes now.
    pub(crate) fn after_step(&mut self, now: Instant, pause: Pause, load: Load) -> Option<Pause> {
        let steps = pause.steps + 1;
        let is_silent = load.changes == pause.changes;
        let steps_max = STEPS_MAX - u32::from(self.is_clustered && load.messages >= CLUSTER_ENOUGH);
        if !load.is_urgent && steps < steps_max && (!is_silent || self.confidence >= PATIENT_FROM) {
            return Some(Pause { steps, changes: load.changes });
        }
        self.note_batch(now, load);
        // Clients that wait for each commit act in the first step, and are silent afterwards.
        self.note_pause(now, is_silent || load.awaited > 0);
        None
    }

    pub(crate) fn committed(&mut self, now: Instant) {
        self.last_commit = now;
    }

    fn note_batch(&mut self, now: Instant, load: Load) {
        let batch = Tally::of(load, now - self.last_batch);
        self.last_batch = now;
        let Some(trial) = &mut self.trial else {
            if self.lead >= LEAD_MIN {
                self.recent.push(now, batch);
            }
            return;
        };
        trial.without_pauses += batch;
        if !trial.without_pauses.allows_verdict() {
            return;
        }
        if trial.without_pauses.only_adds_commits_to(trial.with_pauses) {
            self.trial = None;
            self.confidence = (self.confidence + 1).min(CONFIDENCE_MAX);
            self.next_trial = now + period(self.confidence);
        } else if now >= trial.ends {
            self.trial = None;
            self.confidence = (self.confidence - 1).max(-CONFIDENCE_MAX);
        }
    }

    fn note_pause(&mut self, now: Instant, is_suspect: bool) {
        self.suspicion =
            if is_suspect { SUSPICION_MAX.min(self.suspicion + SUSPECT) } else { self.suspicion.saturating_sub(1) };
        if self.suspicion == SUSPICION_MAX && now >= self.next_trial {
            self.suspicion = 0;
            self.trial = Some(Trial {
                ends: now + period((-self.confidence).max(1)),
                with_pauses: self.recent.total(now),
                without_pauses: Tally::default(),
            });
        }
    }
}

/// [`PERIOD_MAX`] at the highest confidence, and half as long for each point below that.
fn period(confidence: i32) -> Duration {
    PERIOD_MAX / (1 << (CONFIDENCE_MAX - confidence))
}
