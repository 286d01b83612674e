//! The nodes that may lack acknowledged messages for their clean sessions.
//!
//! Those messages bypass the log, and a publisher normally waits until the subscriber's node has them. A node that stops
//! waiting for another one says so here first. The record outlives the sender, so its death cannot hide a loss.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::apply::{Apply, Outcome};
use crate::{LagReport, Millis, NodeId, Refusal, Reply, State};

/// What one node lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lag {
    /// The nodes that may hold acknowledged messages for it.
    senders: BTreeSet<NodeId>,
    /// See [`State::missed_until`].
    missed_until: Option<Millis>,
}

impl State {
    /// The time of the newest acknowledged message that a node may never get. Its clean sessions that were connected by
    /// then may have missed a message.
    pub fn missed_until(&self, node: NodeId) -> Option<Millis> {
        self.data.lags.get(&node)?.missed_until
    }

    /// Whether `sender` has reported that `node` is behind.
    pub fn is_behind(&self, node: NodeId, sender: NodeId) -> bool {
        self.data.lags.get(&node).is_some_and(|lag| lag.senders.contains(&sender))
    }
}

pub(crate) fn report_lag(cx: &mut Apply<'_>, report: LagReport) -> Outcome {
    let sender = cx.out.origin;
    // A process that is marked down is not marked down again, so its death would go unnoticed.
    if report.is_behind && cx.data.member(sender).is_none_or(|member| member.is_down) {
        return Err(Refusal::NodeDown);
    }
    let lag = cx.data.lags.edit().entry(report.node).or_default();
    lag.missed_until = lag.missed_until.max(report.missed_until.map(|time| time.min(cx.now)));
    if report.is_behind {
        lag.senders.insert(sender.node);
    } else {
        lag.senders.remove(&sender.node);
    }
    Ok(Reply::Done)
}

/// Counts the messages that a lost node has held for others as missed. Its reports stay, because it may only be paused.
pub(super) fn lose_sender(cx: &mut Apply<'_>, sender: NodeId) {
    for lag in cx.data.lags.edit().values_mut().filter(|lag| lag.senders.contains(&sender)) {
        lag.missed_until = Some(cx.now);
    }
}

/// Removes the reports of a node's earlier process.
pub(super) fn forget_sender(cx: &mut Apply<'_>, sender: NodeId) {
    for lag in cx.data.lags.edit().values_mut() {
        lag.senders.remove(&sender);
    }
}
