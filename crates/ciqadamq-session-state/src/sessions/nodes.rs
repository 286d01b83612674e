//! The registered process of each node. The sessions of a lost process go offline over as many entries as that needs.

use serde::{Deserialize, Serialize};

use super::lags::{forget_sender, lose_sender};
use super::lifecycle::{check_deadlines, close_at, cost_of};
use super::service::note_start;
use crate::apply::{Apply, Outcome};
use crate::state::Data;
use crate::types::after;
use crate::{CloseReason, Epoch, Millis, Process, Refusal, Reply, SessionId, amqp};

/// The registered process of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) boot: u64,
    /// Its last applied proposal.
    pub(crate) sequence: u64,
    pub(crate) is_down: bool,
    /// When that proposal was applied.
    pub(crate) seen: Millis,
}

/// A process that was marked down, and may still have sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(crate) process: Process,
    /// When its sessions went offline.
    pub(crate) since: Millis,
    /// Connections with a higher epoch have attached after the process rejoined.
    pub(crate) last_epoch: Epoch,
}

impl Data {
    pub(crate) fn member(&self, process: Process) -> Option<&Member> {
        self.members.get(&process.node).filter(|member| member.boot == process.boot)
    }

    fn member_mut(&mut self, process: Process) -> Option<&mut Member> {
        self.members.edit().get_mut(&process.node).filter(|member| member.boot == process.boot)
    }
}

/// Registers a new process, unless another one than `replaces` is registered for its node.
pub(crate) fn join(cx: &mut Apply<'_>, process: Process, replaces: Option<u64>) {
    let current = cx.data.members.get(&process.node).map(|member| member.boot);
    if current != replaces || current == Some(process.boot) {
        return;
    }
    cx.out.origin = process;
    if let Some(boot) = current {
        node_down(cx, Process { boot, ..process });
        forget_sender(cx, process.node);
    }
    let member = Member { boot: process.boot, sequence: 0, is_down: false, seen: cx.now };
    cx.data.members.edit().insert(process.node, member);
    if process == cx.leader {
        note_start(cx);
        amqp::renew_queues_after_start(cx);
    }
}

pub(crate) fn rejoin(cx: &mut Apply<'_>) -> Outcome {
    cx.data.member_mut(cx.out.origin).ok_or(Refusal::NodeDown)?.is_down = false;
    Ok(Reply::Done)
}

/// Uses up a sequence number. Returns `false` unless it is the next one of a registered process.
pub(crate) fn take_sequence(cx: &mut Apply<'_>, process: Process, sequence: u64) -> bool {
    let member = cx.data.member_mut(process).filter(|member| sequence == member.sequence + 1);
    member.map(|member| (member.sequence, member.seen) = (sequence, cx.now)).is_some()
}

pub(crate) fn node_down(cx: &mut Apply<'_>, process: Process) {
    let Some(member) = cx.data.member_mut(process).filter(|member| !member.is_down) else { return };
    member.is_down = true;
    // Sessions also age while the whole cluster is down.
    let since = after(member.seen, crate::BEAT_SECS).min(cx.now);
    let departure = Departure { process, since, last_epoch: Epoch(cx.data.last_id) };
    lose_sender(cx, process.node);
    if !cx.data.rules.budgets_node_loss {
        return lose_all_at_once(cx, process, since);
    }
    cx.data.departures.edit().push_back(departure);
    continue_departures(cx);
}

pub(crate) fn continue_departures(cx: &mut Apply<'_>) {
    while cx.budget > 0
        && let Some(&Departure { process, since, last_epoch }) = cx.data.departures.front()
    {
        let next = cx.index.connections_of(process).next();
        match next.filter(|(epoch, _)| *epoch <= last_epoch) {
            Some((_, id)) => {
                cx.spend(cost_of(cx, id));
                lose(cx, id, since);
            }
            None => drop(cx.data.departures.edit().pop_front()),
        }
    }
}

/// Takes a session offline ahead of its turn, if its process is lost.
pub(super) fn lose_if_departed(cx: &mut Apply<'_>, id: SessionId) {
    let Some(session) = cx.data.sessions.get(&id) else { return };
    let process = session.connection().map(|(process, _)| process);
    let mut departures = cx.data.departures.iter();
    if let Some(departure) = departures.find(|lost| Some(lost.process) == process && session.epoch <= lost.last_epoch) {
        lose(cx, id, departure.since);
    }
}

fn lose(cx: &mut Apply<'_>, id: SessionId, since: Millis) {
    close_at(cx, id, CloseReason::NodeDown, since);
    check_deadlines(cx, id);
}

/// Takes all sessions of a process offline in one entry, without `Rules::budgets_node_loss`.
fn lose_all_at_once(cx: &mut Apply<'_>, process: Process, since: Millis) {
    let mut ids: Vec<SessionId> = cx.index.connections_of(process).map(|(_, id)| id).collect();
    ids.sort_unstable();
    ids.into_iter().for_each(|id| lose(cx, id, since));
}
