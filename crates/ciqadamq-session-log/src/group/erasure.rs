//! Keeps [`crate::LogConfig::erase_within`]: asks for a checkpoint, a purge and compaction when sizes alone would not.
//!
//! Each node has a *turn* at fixed log times, twice within the limit. A turn starts a *pass*, which removes all that has
//! ended before it, and has until the next turn for that. Nothing about a pass is stored. A start repeats the pass of the
//! last turn, and learns from the times of the entries and the files what is left of it.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;
use std::{fmt, io};

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_core::{Condition, NodeId};
use ciqadamq_session_state::Millis;
use openraft::LogIdOptionExt as _;
use tokio::time::Instant;

use super::Group;
use crate::clock::millis;
use crate::store::{OldLog, Store};

const CONDITION: &str = "session-erasure";
/// A pass that makes no progress for this long is reported, even if it has more time.
const STUCK_AFTER: Duration = Duration::from_secs(3600);
/// The longest wait for receivers. It is also at most a quarter of the time of a pass.
const DRAIN_MAX: Duration = Duration::from_secs(1800);
/// The pause before each outdated segment, if the pass has that much time.
const REWRITE_PAUSE: Duration = Duration::from_secs(1);
/// The space that a pass needs apart from the state: for a new log file, and for the entries that arrive meanwhile.
const HEADROOM_BYTES: u64 = 1 << 20;

/// What a pass needs from the maintenance of the store now.
#[derive(Default)]
pub(super) struct Demands {
    pub(super) checkpoint: bool,
    /// The log must be purged up to this index, whoever lacks it.
    pub(super) purge_through: Option<u64>,
    /// Compaction should take an outdated segment.
    pub(super) rewrite: bool,
}

#[derive(Default)]
pub(super) struct Erasure {
    /// The turn of the latest pass.
    turn: Option<Millis>,
    pass: Option<Pass>,
    /// What the pass waits for, and since when.
    waiting: Option<(Wait, Instant)>,
    is_reported: bool,
}

#[derive(Clone, Copy)]
struct Pass {
    turn: Millis,
    /// The turn was before the start of the process, so the pass may be done already.
    is_repeated: bool,
    /// The beginning of this pass, or of the unfinished one that it has replaced.
    began: Instant,
    /// The generation of the replica to which the stage belongs.
    generation: u64,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    Inspect,
    /// Waits for the receivers that are in the middle of a payload which was released up to this time.
    Drain(Instant),
    Seal,
    /// Waits for a checkpoint that covers the old log, and is later than this number of checkpoints.
    Checkpoint(OldLog, u64),
    /// Waits until the old log and the outdated segments are gone.
    Remove(OldLog),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    Receivers,
    Space,
    Entries,
    Checkpoint,
    /// This many segments are outdated.
    Segments(usize),
    /// The log is kept for another member, which is no trouble before the middle of the pass.
    Member,
    Log,
    Readers,
    Disk,
}

/// The result of one look at the store.
struct Progress {
    stage: Stage,
    /// `None` if the pass is complete.
    wait: Option<Wait>,
    purge_through: Option<u64>,
}

impl Group {
    /// Starts or continues a pass. The caller holds `checkpointing`.
    pub(super) async fn erase(self: &Arc<Self>, store: &Arc<Store>, erasure: &mut Erasure) -> Demands {
        let period = self.config.erase_within / 2;
        if period.is_zero() || store.disk.is_none() {
            return Demands::default();
        }
        let now = self.now();
        let turn = last_turn(self.config.node, period, now);
        let Some(pass) = erasure.pass_for(turn, self.replica.generation.load(SeqCst)) else {
            return Demands::default();
        };
        // A pass spares other members and the disk only in the first half of its time.
        let spare_time = (period / 2).saturating_sub(between(turn, now));
        let (group, store) = (self.clone(), store.clone());
        let progress = blocking(move || group.proceed(&store, pass, spare_time.is_zero())).await;
        let Progress { stage, wait, purge_through } = progress.unwrap_or_else(|error| {
            tracing::debug!(%error, "ended messages could not be erased");
            Progress { stage: pass.stage, wait: Some(Wait::Disk), purge_through: None }
        });
        erasure.pass = wait.map(|_| Pass { stage, ..pass });
        let waited = erasure.note(wait);
        let is_late = pass.began.elapsed() > period || (waited > STUCK_AFTER && wait != Some(Wait::Member));
        self.report_erasure(erasure, wait, is_late);
        let pause = |segments| REWRITE_PAUSE.min(spare_time.div_f64(segments as f64));
        Demands {
            checkpoint: wait == Some(Wait::Checkpoint),
            purge_through,
            rewrite: matches!(wait, Some(Wait::Segments(segments)) if waited >= pause(segments)),
        }
    }

    /// Takes a pass as far as it can go now. Blocks for the disk.
    fn proceed(&self, store: &Store, pass: Pass, is_urgent: bool) -> io::Result<Progress> {
        let mut stage = pass.stage;
        let wait = loop {
            stage = match stage {
                Stage::Inspect if self.has_deferred(Instant::now()) => Stage::Drain(Instant::now()),
                Stage::Drain(until) if self.waits_for_receivers(pass, until) => break Wait::Receivers,
                Stage::Drain(until) => {
                    self.replica.release_payloads(|payloads| payloads.release_deferred(until));
                    // A flush or a compaction may have copied them into a new segment meanwhile.
                    Stage::Seal
                }
                Stage::Inspect if self.must_replace_checkpoint(store, pass)? => Stage::Seal,
                Stage::Inspect => {
                    // Before a restart, a segment may have got deferred payloads until the end of the drain.
                    self.mark_outdated(store, between(pass.turn, self.now()).saturating_sub(self.drain_time()));
                    Stage::Remove(store.purged_log())
                }
                Stage::Seal if !self.has_space_for_checkpoint(store) => break Wait::Space,
                Stage::Seal => Stage::Checkpoint(store.seal_log()?, self.replica.checkpoints.load(Relaxed)),
                Stage::Checkpoint(log, earlier) => {
                    if let Some(wait) = self.wait_for_checkpoint(store, log, earlier) {
                        break wait;
                    }
                    self.mark_outdated(store, Duration::ZERO);
                    Stage::Remove(log)
                }
                Stage::Remove(log) => {
                    let last_index = store.last_index_of(log);
                    let is_held = last_index.is_some() && !is_urgent;
                    let wait = self.wait_for_removal(store, log, is_held)?;
                    return Ok(Progress { stage, wait, purge_through: last_index.filter(|_| is_urgent) });
                }
            };
        };
        Ok(Progress { stage, wait: Some(wait), purge_through: None })
    }

    fn waits_for_receivers(&self, pass: Pass, until: Instant) -> bool {
        between(pass.turn, self.now()) < self.drain_time() && self.has_deferred(until)
    }

    fn drain_time(&self) -> Duration {
        let period = self.config.erase_within / 2;
        DRAIN_MAX.min(period / 4)
    }

    fn has_deferred(&self, until: Instant) -> bool {
        self.replica.payloads.read().deferred(until).next().is_some()
    }

    fn must_replace_checkpoint(&self, store: &Store, pass: Pass) -> io::Result<bool> {
        // Even a beat can complete a purge, which the log does not show.
        let has_released = !pass.is_repeated && self.replica.has_released();
        let segments = self.replica.payloads.read().numbers();
        Ok(has_released || store.log_predates(pass.turn) || store.has_unused_segments(&segments)?)
    }

    /// Whether a checkpoint would leave the reserve alone. The entries since the last one stand for the state's growth.
    fn has_space_for_checkpoint(&self, store: &Store) -> bool {
        let bytes = self.replica.state_bytes.load(Relaxed) + self.replica.uncovered_bytes.load(Relaxed);
        store.free_bytes() >= self.config.reserve_bytes.saturating_add(bytes + HEADROOM_BYTES)
    }

    fn wait_for_checkpoint(&self, store: &Store, log: OldLog, earlier: u64) -> Option<Wait> {
        let last_index = store.last_index_of(log);
        let covered = store.checkpoint.lock().last_log_id.index();
        if self.replica.checkpoints.load(Relaxed) > earlier && covered >= last_index {
            None
        } else if self.replica.lease.applied().index() < last_index {
            Some(Wait::Entries)
        } else if self.has_space_for_checkpoint(store) {
            Some(Wait::Checkpoint)
        } else {
            Some(Wait::Space)
        }
    }

    fn wait_for_removal(&self, store: &Store, log: OldLog, is_held: bool) -> io::Result<Option<Wait>> {
        let outdated = self.replica.payloads.read().outdated();
        Ok(if outdated > 0 {
            Some(Wait::Segments(outdated))
        } else if is_held {
            Some(Wait::Member)
        } else if store.has_files_of(log)? {
            Some(Wait::Log)
        } else {
            store.has_temporary_files()?.then_some(Wait::Readers)
        })
    }

    /// Has compaction rewrite the segments with released payloads, except those that were written within `age`.
    fn mark_outdated(&self, store: &Store, age: Duration) {
        let segments = self.replica.payloads.read().numbers();
        let old = segments.into_iter().filter(|number| !store.is_segment_newer(*number, age)).collect();
        self.replica.payloads.write().mark_outdated(&old);
    }

    /// A report stays until a pass is complete.
    fn report_erasure(&self, erasure: &mut Erasure, wait: Option<Wait>, is_late: bool) {
        let was_reported = erasure.is_reported;
        erasure.is_reported = wait.is_some() && (is_late || was_reported);
        if let Some(reason) = wait.filter(|_| erasure.is_reported) {
            if !was_reported {
                tracing::warn!(%reason, "ended messages and sessions are not erased in time");
            }
            let text = format!("ended messages may stay on the disk beyond mqtt.erase_within_secs, because {reason}");
            self.health.set(CONDITION, Condition::Degraded(text));
        } else if was_reported {
            tracing::info!("ended messages and sessions are erased in time again");
            self.health.remove(CONDITION);
        }
    }
}

impl Erasure {
    /// The unfinished pass. A new turn starts one, and a snapshot from another node makes it start over.
    fn pass_for(&mut self, turn: Millis, generation: u64) -> Option<Pass> {
        let previous = self.turn.replace(turn);
        let new =
            Pass { turn, is_repeated: previous.is_none(), began: Instant::now(), generation, stage: Stage::Inspect };
        match self.pass {
            Some(pass) if pass.generation != generation => Some(new),
            Some(pass) if pass.turn != turn => Some(Pass { began: pass.began, ..new }),
            None if previous != Some(turn) => Some(new),
            unchanged => unchanged,
        }
    }

    /// Returns how long the pass has been waiting for the same thing.
    fn note(&mut self, wait: Option<Wait>) -> Duration {
        let unchanged = self.waiting.filter(|(earlier, _)| Some(*earlier) == wait);
        self.waiting = unchanged.or(wait.map(|wait| (wait, Instant::now())));
        unchanged.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Receivers => "slow clients are still receiving some of them",
            Self::Space => "the disk has too little space for a snapshot",
            Self::Entries => "the node has not applied its whole log",
            Self::Checkpoint => "a snapshot is not written yet",
            Self::Segments(_) => "message files are not rewritten yet, which needs free space",
            Self::Member | Self::Log => "old log files are not deleted yet",
            Self::Readers => "a backup, a snapshot transfer or a slow client still uses old files",
            Self::Disk => "the store's files cannot be listed or created",
        })
    }
}

/// A node's latest turn. The reversed bits of its id place it in the period, so that nodes 0 to 3 are a quarter apart.
fn last_turn(node: NodeId, period: Duration, now: Millis) -> Millis {
    let period = millis(period).max(1);
    let offset = ((i128::from(period) * i128::from(node.reverse_bits())) >> NodeId::BITS) as Millis;
    now - (now - offset).rem_euclid(period)
}

fn between(earlier: Millis, later: Millis) -> Duration {
    Duration::from_millis((later - earlier).try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_has_one_turn_in_a_period_and_no_two_have_theirs_together() {
        let turns = |now| [0, 1, 2, 3, 4, 5].map(|node| last_turn(node, Duration::from_secs(8), now));
        assert_eq!(turns(87_999), [80_000, 84_000, 82_000, 86_000, 81_000, 85_000]);
        assert_eq!(turns(90_000), [88_000, 84_000, 90_000, 86_000, 89_000, 85_000]);
    }
}
