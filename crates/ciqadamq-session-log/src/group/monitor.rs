//! Derives the lease and the readiness from the responses to probes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_consensus::leadership::Uptime;
use ciqadamq_consensus::runtime::Safeguard;
use ciqadamq_consensus::tasks::{self, Host as _};
use ciqadamq_consensus::{Membership, is_quorum};
use ciqadamq_core::NodeId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use super::contacts::{Contacts, DOWN_AFTER, TIMING};
use super::watchdog::Observation;
use super::{Group, Leader};
use crate::lease::LEASE;
use crate::status::{Own, Status};
use crate::types::{Lineage, LogId, Vote};

const NO_QUORUM_AFTER: Duration = Duration::from_secs(5);
/// The quorum counts as lost after this shorter time if a majority refuses connections or reports a fault.
const ABSENT_AFTER: Duration = Duration::from_secs(1);
const BLOCKED: &str = "the session log commits nothing for this node; check its links and the leader";

#[derive(Default)]
struct Monitor {
    /// The voters of the user directory.
    directory: BTreeSet<NodeId>,
    /// When this node last had a confirmed leader, and when it last held a lease.
    had_quorum: Uptime,
    had_lease: Uptime,
    next_heartbeat: Uptime,
    /// The lease is old, or there is none.
    is_searching: bool,
    /// The other voters must be asked for canaries.
    has_doubt: bool,
    /// The only group to which this process sends proposals.
    admitted_to: Option<Lineage>,
    is_removed: bool,
    has_joined: bool,
    has_wrong_clock: bool,
    split_since: Option<Uptime>,
}

pub(super) async fn run(group: Arc<Group>) {
    let group = &*group;
    let mut monitor = Monitor::default();
    let mut prober = tasks::Monitor::new(group);
    let mut doubts = FuturesUnordered::new();
    loop {
        let other = async {
            tokio::select! {
                biased;
                Some(()) = doubts.next() => {}
                () = group.replica.lease.changed.notified() => {}
            }
        };
        if prober.wait(other).await {
            group.store().check_stall();
            group.replica.poll.notify_one();
            group.duties.notify_one();
        }
        group.find_conflicts();
        let observed = Instant::now();
        let own = group.observe();
        monitor.directory.clone_from(&group.directory_voters.lock());
        let (now, is_urgent, needs_heartbeat) = {
            let mut contacts = group.contacts.lock();
            monitor.review(group, &own, observed, &mut contacts);
            (contacts.leadership.now(), monitor.is_urgent(&contacts), monitor.should_send_heartbeat(&own, &contacts))
        };
        prober.review(&own, own.members.nodes().map(|(id, _)| id).chain(&monitor.directory).copied(), is_urgent);
        if std::mem::take(&mut monitor.has_doubt) {
            doubts.push(group.request_canaries());
        }
        // `control` is held while the store is being replaced.
        if group.replica.is_muted.load(SeqCst)
            && let Ok(_control) = group.control.try_lock()
            && own.is_voter()
            && group.replica.lease.is_current()
        {
            group.replica.try_unmute();
        }
        monitor.has_wrong_clock = group.report_skew(monitor.has_wrong_clock);
        monitor.split_since = group.report_split(monitor.split_since);
        group.set_problem(monitor.readiness(group, &own, now));
        group.replica.lease.changed.notify_waiters();
        if let Some(raft) = group.raft().filter(|_| needs_heartbeat) {
            // The supervisor deals with a raft that has stopped.
            let _ = raft.trigger().heartbeat().await;
        }
    }
}

impl Monitor {
    /// Draws the conclusions from the latest responses. `own` was read after the time `observed`.
    fn review(&mut self, group: &Group, own: &Own, observed: Instant, contacts: &mut Contacts) {
        let leader = contacts.leadership.leader(&own.status).map(|leader| leader.node);
        group.keep_time(contacts, &self.directory, leader);
        group.compare_replicas(contacts, own);
        contacts.note_applied();
        contacts.timeline.note(Instant::now(), own.status.applied.unwrap_or(0));
        group.reserves.review(own, &self.directory, contacts);
        self.follow_leader(group, own, observed, contacts);
        self.watch_commits(group, own, contacts);
        let is_member = !group.config.is_clustered || self.directory.contains(&own.status.node);
        contacts.can_serve = (is_member && !self.has_left_lineage(own)) || !Safeguard::Eligibility.is_on();
    }

    /// Finds the leader, renews the lease and detects the loss of the quorum.
    fn follow_leader(&mut self, group: &Group, own: &Own, observed: Instant, contacts: &mut Contacts) {
        let (now, lease) = (contacts.leadership.now(), &group.replica.lease);
        let confirmed = self.confirmed_leader(own, observed, contacts).filter(|(.., start)| start.elapsed() < LEASE);
        self.is_searching = confirmed.as_ref().is_none_or(|(.., start)| start.elapsed() > 2 * TIMING.probe);
        let (mut leader, mut leads) = (None, false);
        if let Some((status, members, start)) = confirmed {
            (self.had_quorum, leads) = (now, status.node == own.status.node);
            // A log that a node brought along can have a quorum of its own voters, but not of the user directory's.
            let voters = members.voter_ids().filter(|id| self.directory.contains(id)).count();
            if !group.config.is_clustered || voters > self.directory.len() / 2 {
                self.admitted_to = self.admitted_to.or(status.lineage);
            }
            if self.admitted_to == status.lineage {
                // Only an entry of the leader's own term shows that the replica shares the leader's history.
                let last = status.last.map(LogId::from).filter(|last| Vote::from(last.leader_id) == status.vote);
                last.inspect(|last| lease.grant(*last, start));
                leader = Some(Leader { vote: status.vote, incarnation: status.incarnation });
            }
        }
        let since = contacts.confirmed_since.filter(|(vote, _)| *vote == own.status.vote);
        contacts.confirmed_since = leads.then(|| since.unwrap_or((own.status.vote, now)));
        contacts.requests.retain(|_, at| now - *at < 2 * DOWN_AFTER);
        if group.leader.send_if_modified(|current| std::mem::replace(current, leader) != leader) {
            group.leader_changed.notify_waiters();
            group.replica.poll.notify_one();
        }

        let is_absent = |node| {
            contacts
                .leadership
                .contact(node)
                .and_then(|peer| peer.absent_since)
                .is_some_and(|at| now - at > ABSENT_AFTER)
        };
        let is_hopeless =
            own.members.voter_ids().any(is_absent) && !is_quorum(&own.members, |node, _| !is_absent(node));
        // A confirmation counts for the length of a lease.
        let is_overdue = now - self.had_quorum > NO_QUORUM_AFTER - LEASE;
        let is_lagging = self.has_joined && !lease.is_current() && now - self.had_lease > NO_QUORUM_AFTER;
        lease.has_no_quorum.store((leader.is_none() && (is_overdue || is_hopeless)) || is_lagging, SeqCst);
    }

    /// Runs the watchdog, which gives up a leader that responds to probes but commits nothing.
    fn watch_commits(&mut self, group: &Group, own: &Own, contacts: &mut Contacts) {
        let leader = group.leader.borrow().map(|leader| leader.vote);
        let is_elector = |node: NodeId| {
            let responds = contacts.leadership.member(node, &own.members).is_some_and(|status| status.is_active);
            leader.is_some_and(|leader| leader.node != node) && (node == own.status.node || responds)
        };
        let can_elect = is_elector(own.status.node) && is_quorum(&own.members, |node, _| is_elector(node));
        let leader_status = contacts.leadership.leader(&own.status).unwrap_or(&own.status);
        let verdict = contacts.watchdog.review(&Observation {
            now: contacts.leadership.now(),
            leader: leader.filter(|_| group.config.is_clustered),
            can_elect: can_elect && own.is_voter() && Safeguard::Watchdog.is_on(),
            is_lease_current: group.replica.lease.is_current(),
            delay: group.delay(),
            leader_allowance: leader_status.details.load.allowance,
        });
        self.has_doubt = verdict.raises_doubt;
        let Some(leader) = leader else { return };
        self.is_searching |= contacts.watchdog.refuses(leader);
        if verdict.gives_up {
            tracing::warn!(leader = leader.node, "the leader of the sessions commits nothing; asking for an election");
        }
    }

    /// The leader that grants this node a lease, its membership, and the start of the lease.
    fn confirmed_leader<'a>(
        &mut self,
        own: &'a Own,
        observed: Instant,
        contacts: &'a Contacts,
    ) -> Option<(&'a Status, Membership, Instant)> {
        let leader = contacts.leadership.leader(&own.status).unwrap_or(&own.status);
        let leading = leader.details.leading.as_ref()?;
        let members = Membership::from(leading.members.clone());
        self.is_removed = members.get_node(&own.status.node).is_none_or(|me| me.incarnation != own.status.incarnation);
        let differs = contacts.leadership.comparison(leader.node).differed.is_some();
        let is_granted = leader.node == own.status.node || (leading.grants_lease && !differs);
        let start = contacts.confirmed_at(&own.status, observed, leader, &members)?;
        (is_granted && !self.is_removed && own.status.is_active).then_some((leader, members, start))
    }

    /// Whether frequent probes could end a wait for a leader sooner.
    fn is_urgent(&self, contacts: &Contacts) -> bool {
        let now = contacts.leadership.now();
        self.is_searching && now - self.had_quorum < NO_QUORUM_AFTER && !contacts.watchdog.is_blocked(now)
    }

    /// An empty append tells a restarted follower the commit index, and makes a replaced leader step down.
    fn should_send_heartbeat(&mut self, own: &Own, contacts: &Contacts) -> bool {
        let mut followers = own.members.nodes().filter_map(|(id, _)| contacts.leadership.recent(*id));
        let differs = |status: &Status| {
            let is_behind = status.vote < own.status.vote || status.applied < own.status.applied;
            status.is_active && (status.vote > own.status.vote || (is_behind && own.status.is_leading))
        };
        let is_due = own.is_leader && contacts.leadership.now() >= self.next_heartbeat && followers.any(differs);
        if is_due {
            self.next_heartbeat = contacts.leadership.now() + TIMING.probe;
        }
        is_due
    }

    /// Updates the exclusion, and returns why the node is not ready. The node stays ready during an election.
    fn readiness(&mut self, group: &Group, own: &Own, now: Uptime) -> Option<String> {
        let lease = &group.replica.lease;
        let is_blocked = group.contacts.lock().watchdog.is_blocked(now);
        if !group.config.is_clustered {
            self.has_joined =
                self.has_joined || (lease.is_held() && group.replica.state.read().live_processes().count() == 1);
            if !self.has_joined {
                return Some("replaying the session log".into());
            }
            return is_blocked.then(|| "the session log commits nothing; check the disk".into());
        }
        if let Some(reason) = self.exclusion(group, own) {
            lease.is_excluded.store(true, SeqCst);
            return Some(reason);
        }
        let is_settled = self.has_joined || own.members.get_joint_config().len() == 1;
        if lease.is_held() && own.is_voter() && is_settled && !group.replica.is_muted.load(SeqCst) {
            (self.has_joined, self.had_lease) = (true, now);
            lease.is_excluded.store(false, SeqCst);
            return is_blocked.then(|| BLOCKED.into());
        }
        let obstacle = group.obstacle.lock().clone();
        let progress = group.snapshot_progress();
        let has_no_quorum = lease.has_no_quorum.load(SeqCst) && !lease.is_held() && group.leader.borrow().is_none();
        if has_no_quorum && progress.is_none() {
            let mut reason = obstacle.unwrap_or_else(|| "a majority of its members must be up".into());
            if own.status.may_have_forgotten && own.status.lineage.is_some() {
                reason += "; this node may have lost an entry, and votes only when all members respond";
            }
            if let Some(node) = group.leadership().conflicting().next() {
                reason += &format!("; node {node} has another history, and no majority has decided between the two");
            }
            return Some(format!("the session log has no quorum: {reason}"));
        }
        let is_brief = group.problem.borrow().is_none()
            && !lease.is_excluded.load(SeqCst)
            && now - self.had_lease < NO_QUORUM_AFTER;
        (!is_brief)
            .then(|| progress.or(obstacle).unwrap_or_else(|| "catching up with a quorum of the session log".into()))
    }

    fn exclusion(&self, group: &Group, own: &Own) -> Option<String> {
        if self.has_left_lineage(own) {
            // The driver's sequence numbers and epochs belong to the old group.
            return Some("the other nodes have started a new session log; restart this node".into());
        }
        if group.store().faults.divergence.get().is_some() {
            return Some("this node's sessions have diverged from the majority's and are being replaced".into());
        }
        if group.store().faults.is_renounced.load(SeqCst) {
            return Some("this node's session store is damaged, and is replaced once the leader has removed it".into());
        }
        if self.has_joined && (self.is_removed || !self.directory.contains(&own.status.node)) {
            return Some("this node is not a member of the session log".into());
        }
        group.excluding_fault().map(|fault| format!("this node does not follow the session log: {fault}"))
    }

    fn has_left_lineage(&self, own: &Own) -> bool {
        self.admitted_to.zip(own.status.lineage).is_some_and(|(admitted, current)| admitted != current)
    }
}
