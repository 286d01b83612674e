//! Keeps the requests of a leader with another history from openraft, which would follow any higher vote.

use thiserror::Error;

use super::Host;
use crate::leadership::Vote;

/// Why a node takes no entries or snapshot from a leader. The request has had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Refusal {
    /// One of the two gives way once a majority has decided.
    #[error("this node has committed entries that the leader lacks")]
    Conflict,
    /// A probe will tell.
    #[error("this node has not yet compared its history with the leader's")]
    NotCompared,
}

/// Checks a leader's request before openraft gets it.
///
/// `conflict` is an index at which the request contradicts a commit of this node. A leader that has been replaced can
/// have such entries. The vote only rises, so `own_vote` must be read after `conflict` to recognise that leader.
pub fn admit_leader(host: &impl Host, leader: Vote, conflict: Option<u64>, own_vote: Vote) -> Result<(), Refusal> {
    judge(host, leader, conflict, own_vote).inspect_err(|_| host.leadership().note_refused(leader.node))
}

fn judge(host: &impl Host, leader: Vote, conflict: Option<u64>, own_vote: Vote) -> Result<(), Refusal> {
    let mut leadership = host.leadership();
    if let Some(index) = conflict.filter(|_| leader >= own_vote) {
        leadership.note_rival(leader, index);
        host.signals().request_review();
    }
    if leadership.refuses(leader, own_vote) {
        return Err(Refusal::Conflict);
    }
    drop(leadership);
    if leader > own_vote {
        let own = host.observe();
        if host.leadership().must_probe_first(&own, leader.node) {
            return Err(Refusal::NotCompared);
        }
    }
    Ok(())
}
