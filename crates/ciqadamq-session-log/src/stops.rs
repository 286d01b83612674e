//! Decides whether the whole site has been stopped for so long that its disks may be older copies.
//!
//! A node that starts on yesterday's snapshot sees the same files as one that was down for a day. So every node keeps
//! a [`Record`] of when it last ran, and the leader treats a long stop of a majority as a rewind. One node that has run
//! meanwhile prevents that, because it would have noticed a loss itself.
//!
//! Each node compares two readings of its own wall clock, so a clock that is always wrong by the same amount does no
//! harm. A node keeps its old record until the cluster has decided. Otherwise the first node to start would later
//! testify that the site had been running, although it had only been waiting for the others.
//!
//! This module reads no clock and no file. `group/stops.rs` connects it to both, and to the other nodes.

#[cfg(test)]
mod model;
pub(crate) mod record;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ciqadamq_session_state::Millis;
use serde::{Deserialize, Serialize};

use self::record::Record;
use crate::clock::millis;

const RECORD_EVERY_MAX: Duration = Duration::from_secs(60);
/// After a crash, the stop seems longer by up to one period of the record. The period must thus be a small part of the limit.
const RECORDS_PER_LIMIT: u32 = 5;
/// The leader waits this long for a voter that does not respond, because that one may have been running.
const SILENCE_WAIT: Duration = Duration::from_secs(10);

/// A stop of the whole site, after which the sessions got new epochs. The order of the fields is part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LongStop {
    /// The log time at which the epochs had been renewed.
    pub ended_at: Millis,
    /// The shortest time for which one of the nodes had not run.
    pub length: Millis,
}

/// What a node tells the others about its last stop. The order of the variants is part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Standing {
    /// The stop was short, or the cluster has dealt with it. The value is the last long stop that the node knows of.
    Running(Option<LongStop>),
    /// The node had not run for this long, which exceeds the limit.
    Stopped(Millis),
    /// The node has no record, or its clock is far behind that.
    Unknown,
}

/// The result of asking the other voters.
pub(crate) struct Survey {
    pub(crate) is_leader: bool,
    /// The standing of each other voter, or `None` if it has not responded.
    pub(crate) others: Vec<Option<Standing>>,
}

/// One process's part in the decision: what it can testify about the last stop.
pub(crate) struct Witness {
    standing: Standing,
    record_every: Duration,
    /// The uptime of the last record.
    recorded_at: Option<Duration>,
    /// The uptime from which this node has led without a response from every voter.
    waiting_since: Option<Duration>,
}

impl Standing {
    pub(crate) fn long_stop(self) -> Option<LongStop> {
        if let Self::Running(long_stop) = self { long_stop } else { None }
    }

    fn is_running(self) -> bool {
        matches!(self, Self::Running(_))
    }

    fn length_of_stop(self) -> Option<Millis> {
        if let Self::Stopped(length) = self { Some(length) } else { None }
    }
}

impl Witness {
    /// `wall` is the time of the start. A `limit` of zero makes every stop a short one.
    pub(crate) fn new(limit: Duration, record: Option<Record>, wall: Millis) -> Self {
        let standing = match record.map(|record| (wall.saturating_sub(record.ran_at), record.long_stop)) {
            _ if limit.is_zero() => Standing::Running(None),
            Some((length, _)) if length > millis(limit) => Standing::Stopped(length),
            Some((length, long_stop)) if length >= -millis(limit) => Standing::Running(long_stop),
            _ => Standing::Unknown,
        };
        let record_every = RECORD_EVERY_MAX.min(limit / RECORDS_PER_LIMIT);
        Self { standing, record_every, recorded_at: None, waiting_since: None }
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing
    }

    pub(crate) fn is_undecided(&self) -> bool {
        !self.standing.is_running()
    }

    /// Returns the length of the site's stop if the caller must note a rewind. The node then stays undecided until
    /// [`Self::renewed`], so that another leader repeats the decision if this one dies.
    pub(crate) fn review(&mut self, uptime: Duration, survey: &Survey) -> Option<Millis> {
        let own = self.standing;
        let standings = || survey.others.iter().flatten().copied().chain([own]);
        if standings().any(Standing::is_running) {
            let long_stop = standings().filter_map(Standing::long_stop).max();
            self.standing = Standing::Running(long_stop);
            return None;
        }
        if !survey.is_leader {
            self.waiting_since = None;
            return None;
        }
        if survey.others.contains(&None) {
            let since = *self.waiting_since.get_or_insert(uptime);
            if uptime.saturating_sub(since) < SILENCE_WAIT {
                return None;
            }
        }
        let lengths: Vec<Millis> = standings().filter_map(Standing::length_of_stop).collect();
        let voters = survey.others.len() + 1;
        if lengths.len() > voters / 2 {
            return lengths.into_iter().min();
        }
        self.standing = Standing::Running(None);
        None
    }

    /// The sessions have their new epochs.
    pub(crate) fn renewed(&mut self, long_stop: LongStop) {
        self.standing = Standing::Running(Some(long_stop));
    }

    /// The record for this time, or `None` while the old one must stay.
    pub(crate) fn record(&self, wall: Millis) -> Option<Record> {
        self.standing.is_running().then(|| Record { ran_at: wall, long_stop: self.standing.long_stop() })
    }

    /// Like [`Self::record`], but only once in each period.
    pub(crate) fn take_due_record(&mut self, uptime: Duration, wall: Millis) -> Option<Record> {
        let is_due = self.recorded_at.is_none_or(|at| uptime.saturating_sub(at) >= self.record_every);
        let record = self.record(wall).filter(|_| is_due)?;
        self.recorded_at = Some(uptime);
        Some(record)
    }
}
