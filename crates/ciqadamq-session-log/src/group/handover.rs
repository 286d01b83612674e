//! Passes the leadership to another node.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_consensus::matched_index;
use ciqadamq_core::NodeId;
use openraft::LogIdOptionExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::contacts::Contacts;
use super::succession::{STALLED_WRITE, Situation, StepDown};
use super::{Group, TICK};
use crate::protocol::MemberCall;

/// How long the leader waits for a successor to receive the last entries.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);
const DRAIN_POLL: Duration = Duration::from_millis(1);
/// The leader resumes if no other node has taken over by then.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after an attempt. It doubles while attempts fail.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(16);
const STALL_REMEMBERED: Duration = Duration::from_secs(60);

/// Lets the leader write and announce itself again when it is dropped.
struct HandingOver<'a>(&'a Group);

impl Group {
    /// Steps down whenever another node would serve the majority better.
    pub(super) async fn watch_progress(self: Arc<Self>) {
        let mut pause = PAUSE_MIN;
        let mut suspicion: Option<(StepDown, Instant)> = None;
        loop {
            sleep(TICK).await;
            let Some((reason, successors)) = self.judge_leadership() else {
                suspicion = None;
                pause = PAUSE_MIN;
                continue;
            };
            suspicion.take_if(|(earlier, _)| *earlier != reason);
            if suspicion.get_or_insert((reason, Instant::now())).1.elapsed() >= reason.patience() {
                self.step_down(reason, &successors).await;
                sleep(pause).await;
                pause = (2 * pause).min(PAUSE_MAX);
            }
        }
    }

    /// Keeps this node from leading from now on, and hands over if it leads.
    pub(crate) async fn retire(&self) {
        self.is_stopping.store(true, SeqCst);
        drop(self.handover.lock().await);
        if let Some((reason, successors)) = self.judge_leadership() {
            self.step_down(reason, &successors).await;
        }
    }

    fn judge_leadership(&self) -> Option<(StepDown, Vec<NodeId>)> {
        if !self.contacts.lock().is_leader {
            return None;
        }
        let own = self.status(None);
        let members = self.members();
        let store = self.store();
        let contacts = self.contacts.lock();
        let voters = members.voter_ids().filter_map(|node| contacts.voter(node, &members));
        let situation = Situation {
            own: own.report.as_ref().filter(|_| own.leading.is_some())?,
            is_stopping: self.is_stopping.load(SeqCst),
            can_serve: contacts.can_serve,
            typical_append: store.appends.typical(),
            running_append: store.appends.running(),
            running_write: self.writes.running(),
            members: &members,
            followers: voters.filter(|status| status.is_active && status.vote <= own.vote).collect(),
        };
        situation.judge()
    }

    async fn step_down(&self, reason: StepDown, successors: &[NodeId]) {
        let Ok(_handover) = self.handover.try_lock() else { return };
        self.is_handing_over.store(true, SeqCst);
        let _resume = HandingOver(self);
        if !matches!(reason, StepDown::SlowDisk | StepDown::Stalled) {
            // The check below decides whether the successor has enough.
            let _ = timeout(DRAIN_TIMEOUT, self.drain(successors)).await;
        }
        let Some(metrics) = self.metrics() else { return };
        let best = successors.iter().map(|node| (matched_index(&metrics, *node), *node)).max();
        let Some((_, successor)) = best.filter(|(matched, _)| *matched >= metrics.last_applied.index()) else { return };
        let Some(member) = metrics.membership_config.membership().get_node(&successor) else { return };

        let cause = reason.explanation();
        if reason == StepDown::Stopping {
            tracing::info!(cause, successor, "stepping down as the leader of the sessions");
        } else {
            tracing::warn!(cause, successor, "stepping down as the leader of the sessions");
        }
        self.counters.step_downs.with_label_values(&[reason.label()]).inc();
        self.contacts.lock().resign(reason);
        self.review.notify_one();
        let takeover = async {
            // Without this call the others hold an ordinary election a little later.
            drop(self.link(successor, member.incarnation).call(MemberCall::Campaign, TAKEOVER_TIMEOUT).await);
            self.wait_for_leader(|leader| leader.vote.node != self.config.node).await;
        };
        // This node may be unable to follow its successor, so it cannot tell whether the handover has failed.
        let _ = timeout(TAKEOVER_TIMEOUT, takeover).await;
    }

    /// Waits until all entries are committed and one of these nodes has them.
    async fn drain(&self, successors: &[NodeId]) {
        loop {
            let has_all = self.metrics().is_none_or(|metrics| {
                successors.iter().any(|node| matched_index(&metrics, *node) >= metrics.last_log_index)
            });
            if has_all && self.writes.is_idle() {
                return;
            }
            sleep(DRAIN_POLL).await;
        }
    }
}

impl Contacts {
    fn resign(&mut self, reason: StepDown) {
        self.has_resigned = true;
        if reason == StepDown::Stalled {
            self.stalled = Some(self.now);
        }
    }

    /// The delay that a node reports for a while after it has stalled as the leader. If the cause was a load on all
    /// nodes, its successor then finds no faster quorum, and the leadership does not go round.
    pub(super) fn remembered_delay(&self) -> Duration {
        let is_recent = self.stalled.is_some_and(|at| self.now - at < STALL_REMEMBERED);
        if is_recent { STALLED_WRITE } else { Duration::ZERO }
    }
}

impl Drop for HandingOver<'_> {
    fn drop(&mut self) {
        self.0.contacts.lock().has_resigned = false;
        self.0.is_handing_over.store(false, SeqCst);
    }
}
