//! What this node knows about the current leadership, apart from openraft, whose core may be waiting for the disk.

use std::time::Duration;

use ciqadamq_core::NodeId;
use openraft::{LogId, Vote};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::node::{Node, is_leader};
use super::status::{Resignation, Survey};
use super::types::Reign;

pub(crate) struct Leadership(Mutex<State>);

struct State {
    started_at: Instant,
    heard: Option<Heard>,
    /// The vote requests that this node is storing.
    ballots: usize,
    /// When it last finished one.
    voted_at: Option<Instant>,
    /// The reign in which it takes no more changes.
    paused: Option<Reign>,
    resignation: Option<Resignation>,
    is_stopping: bool,
}

/// The latest request of a leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Heard {
    pub(crate) vote: Vote<NodeId>,
    pub(crate) committed: Option<LogId<NodeId>>,
    at: Instant,
}

/// Keeps this node from standing while it votes for another.
pub(crate) struct Ballot<'a>(&'a Leadership);

impl Leadership {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State {
            started_at: Instant::now(),
            heard: None,
            ballots: 0,
            voted_at: None,
            paused: None,
            resignation: None,
            is_stopping: false,
        }))
    }

    /// Notes a leader's request, unless a later leader was heard `within` this time.
    pub(crate) fn hear(&self, vote: Vote<NodeId>, committed: Option<LogId<NodeId>>, within: Duration) {
        let mut state = self.0.lock();
        if state.heard.is_none_or(|heard| heard.vote <= vote || heard.at.elapsed() >= within) {
            state.heard = Some(Heard { vote, committed, at: Instant::now() });
        }
    }

    pub(crate) fn heard(&self, within: Duration) -> Option<Heard> {
        self.0.lock().heard.filter(|heard| heard.at.elapsed() < within)
    }

    pub(crate) fn begin_ballot(&self) -> Ballot<'_> {
        self.0.lock().ballots += 1;
        Ballot(self)
    }

    /// Whether this node has started or voted `within` this time, so that a leader may be about to call.
    pub(crate) fn expects_leader(&self, within: Duration) -> bool {
        let state = self.0.lock();
        state.ballots > 0 || state.voted_at.unwrap_or(state.started_at).elapsed() < within
    }

    pub(crate) fn pause(&self, reign: Reign) {
        self.0.lock().paused = Some(reign);
    }

    pub(crate) fn is_paused(&self, reign: Reign) -> bool {
        self.0.lock().paused == Some(reign)
    }

    /// Stops replicating, so that the followers' leases run out.
    pub(crate) fn resign(&self, resignation: Resignation) {
        self.0.lock().resignation = Some(resignation);
    }

    pub(crate) fn resignation(&self) -> Option<Resignation> {
        self.0.lock().resignation
    }

    pub(crate) fn has_resigned(&self, reign: Reign) -> bool {
        self.resignation().is_some_and(|resignation| resignation.reign == reign)
    }

    /// Takes back a pause and a resignation.
    pub(crate) fn resume(&self) {
        let mut state = self.0.lock();
        state.paused = None;
        state.resignation = None;
    }

    /// From now on this node stands in no election.
    pub(crate) fn stop(&self) {
        self.0.lock().is_stopping = true;
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.0.lock().is_stopping
    }
}

impl Drop for Ballot<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.ballots -= 1;
        state.voted_at = Some(Instant::now());
    }
}

impl Node {
    /// The reign that this node leads.
    pub(crate) fn own_reign(&self) -> Option<Reign> {
        self.metrics().filter(is_leader).map(|metrics| Reign::by(&metrics.vote))
    }

    /// Whether this node leads or has heard from a leader lately, and that leader has not resigned.
    pub(crate) fn has_leader(&self, survey: &Survey) -> bool {
        let leads = self.own_reign().is_some_and(|reign| !self.leadership.has_resigned(reign));
        let is_heard = self.leadership.heard(self.config.timing.election.1).is_some();
        leads || (is_heard && self.leaders_resignation(survey).is_none())
    }

    /// The resignation of the leader that this node has heard from lately.
    pub(crate) fn leaders_resignation(&self, survey: &Survey) -> Option<Resignation> {
        let reign = Reign::by(&self.leadership.heard(self.config.timing.election.1)?.vote);
        survey.status(reign.leader)?.resignation.filter(|resignation| resignation.reign == reign)
    }
}
