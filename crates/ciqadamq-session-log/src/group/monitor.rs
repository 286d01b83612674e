//! Probes the other nodes, and derives the lease, elections and readiness from their responses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_consensus::{Membership, is_quorum};
use ciqadamq_core::NodeId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use tokio::time::{Instant, MissedTickBehavior};

use super::contacts::{Contacts, DOWN_AFTER, Uptime};
use super::watchdog::Observation;
use super::{Group, Leader, TICK};
use crate::lease::LEASE;
use crate::protocol::Status;
use crate::runtime::Safeguard;
use crate::types::{Lineage, LogId, Vote};

/// Probes leave at the first tick after these times: normally, and while the node looks for a leader.
const PROBE_AFTER: Duration = Duration::from_millis(250);
const SEARCH_AFTER: Duration = Duration::from_millis(50);
const NO_QUORUM_AFTER: Duration = Duration::from_secs(5);
/// The same while a majority refuses connections or reports a fault.
const ABSENT_AFTER: Duration = Duration::from_secs(1);
const BLOCKED: &str = "the session log commits nothing for this node; check its links and the leader";

/// This node at one moment.
struct Own {
    /// Before `status` was read.
    at: Instant,
    status: Status,
    members: Membership,
    /// In openraft's view. `status` says whether the node acts as the leader.
    is_leader: bool,
    directory: BTreeSet<NodeId>,
}

#[derive(Default)]
struct Monitor {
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
}

pub(super) async fn run(group: Arc<Group>) {
    let (group, mut monitor, mut probes) = (&*group, Monitor::default(), FuturesUnordered::new());
    let mut doubts = FuturesUnordered::new();
    let (mut ticks, mut ticked) = (tokio::time::interval(TICK), Instant::now());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            Some((node, asked, result)) = probes.next() => group.contacts.lock().record(node, asked, result),
            Some(()) = doubts.next() => {}
            _ = ticks.tick() => {
                group.store().check_stall();
                group.replica.poll.notify_one();
                group.duties.notify_one();
            }
            () = group.review.notified() => {}
            () = group.replica.lease.changed.notified() => {}
        }
        group.contacts.lock().now += std::mem::replace(&mut ticked, Instant::now()).elapsed().min(2 * TICK);
        let own = Own::read(group);
        let (now, needs_heartbeat) = {
            let mut contacts = group.contacts.lock();
            monitor.review(group, &own, &mut contacts);
            for (node, asked) in monitor.due_probes(&own, &mut contacts) {
                probes.push(async move { (node, asked, group.probe(node).await) });
            }
            (contacts.now, monitor.should_send_heartbeat(&own, &contacts))
        };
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
        group.set_problem(monitor.readiness(group, &own, now));
        group.replica.lease.changed.notify_waiters();
        if let Some(raft) = group.raft().filter(|_| needs_heartbeat) {
            // The supervisor deals with a raft that has stopped.
            let _ = raft.trigger().heartbeat().await;
        }
    }
}

impl Monitor {
    /// Draws the conclusions from the latest responses.
    fn review(&mut self, group: &Group, own: &Own, contacts: &mut Contacts) {
        contacts.is_leader = own.is_leader;
        let leader = contacts.leader(&own.status).map(|leader| leader.node);
        group.keep_time(contacts, &own.directory, leader);
        group.compare_replicas(contacts, &own.members, leader);
        self.follow_leader(group, own, contacts);
        self.watch_commits(group, own, contacts);
        let is_member = !group.config.is_clustered || own.directory.contains(&own.status.node);
        contacts.can_serve = (is_member && !self.has_left_lineage(own)) || !Safeguard::Eligibility.is_on();
        if own.is_leader && group.config.is_clustered {
            contacts.postpone_campaign();
        }
        let may_campaign = own.is_voter() && !own.is_leader && !group.is_stopping.load(SeqCst);
        if may_campaign && contacts.should_campaign(&own.status, &own.members) {
            group.request_campaign(contacts);
        }
    }

    /// Finds the leader, renews the lease and detects the loss of the quorum.
    fn follow_leader(&mut self, group: &Group, own: &Own, contacts: &mut Contacts) {
        let (now, lease) = (contacts.now, &group.replica.lease);
        let confirmed = self.confirmed_leader(own, contacts).filter(|(.., start)| start.elapsed() < LEASE);
        self.is_searching = confirmed.as_ref().is_none_or(|(.., start)| start.elapsed() > 2 * PROBE_AFTER);
        let (mut leader, mut leads) = (None, false);
        if let Some((status, members, start)) = confirmed {
            (self.had_quorum, leads) = (now, status.node == own.status.node);
            // A log that a node brought along can have a quorum of its own voters, but not of the user directory's.
            let voters = members.voter_ids().filter(|id| own.directory.contains(id)).count();
            if !group.config.is_clustered || voters > own.directory.len() / 2 {
                self.admitted_to = self.admitted_to.or(status.lineage);
            }
            if self.admitted_to == status.lineage {
                // Only an entry of the leader's own term shows that the replica shares the leader's history.
                let last = status.last.map(LogId::from).filter(|last| Vote::from(last.leader_id) == status.vote);
                last.inspect(|last| lease.grant(*last, start));
                leader = Some(Leader { vote: status.vote, incarnation: status.incarnation });
            }
            contacts.candidacy.failures = 0;
        }
        let since = contacts.confirmed_since.filter(|(vote, _)| *vote == own.status.vote);
        contacts.confirmed_since = leads.then(|| since.unwrap_or((own.status.vote, now)));
        contacts.requests.retain(|_, at| now - *at < 2 * DOWN_AFTER);
        if group.leader.send_if_modified(|current| std::mem::replace(current, leader) != leader) {
            group.leader_changed.notify_waiters();
            group.replica.poll.notify_one();
        }

        let is_absent = |node| {
            contacts.peers.get(&node).and_then(|peer| peer.absent_since).is_some_and(|at| now - at > ABSENT_AFTER)
        };
        let is_hopeless =
            own.members.voter_ids().any(is_absent) && !is_quorum(&own.members, |node, _| !is_absent(node));
        // A confirmation counts for the length of a lease.
        let is_overdue = now - self.had_quorum > NO_QUORUM_AFTER - LEASE;
        let is_lagging = self.has_joined && !lease.is_current() && now - self.had_lease > NO_QUORUM_AFTER;
        lease.has_no_quorum.store((leader.is_none() && (is_overdue || is_hopeless)) || is_lagging, SeqCst);
    }

    /// Gives up a leader that responds and commits nothing.
    fn watch_commits(&mut self, group: &Group, own: &Own, contacts: &mut Contacts) {
        let leader = group.leader.borrow().map(|leader| leader.vote);
        let is_elector = |node: NodeId| {
            let responds = contacts.voter(node, &own.members).is_some_and(|status| status.is_active);
            leader.is_some_and(|leader| leader.node != node) && (node == own.status.node || responds)
        };
        let can_elect = is_elector(own.status.node) && is_quorum(&own.members, |node, _| is_elector(node));
        let verdict = contacts.watchdog.review(&Observation {
            now: contacts.now,
            leader: leader.filter(|_| group.config.is_clustered),
            can_elect: can_elect && own.is_voter() && Safeguard::Watchdog.is_on(),
            is_lease_current: group.replica.lease.is_current(),
            delay: group.delay(),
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
        contacts: &'a Contacts,
    ) -> Option<(&'a Status, Membership, Instant)> {
        let leader = contacts.leader(&own.status).unwrap_or(&own.status);
        let leading = leader.leading.as_ref()?;
        let members = Membership::from(leading.members.clone());
        self.is_removed = members.get_node(&own.status.node).is_none_or(|me| me.incarnation != own.status.incarnation);
        let differs = contacts.peers.get(&leader.node).is_some_and(|contact| contact.comparison.differed.is_some());
        let is_granted = leader.node == own.status.node || (leading.grants_lease && !differs);
        let start = contacts.confirmed_at(&own.status, own.at, leader, &members)?;
        (is_granted && !self.is_removed && own.status.is_active).then_some((leader, members, start))
    }

    /// The nodes to probe now. A probe that gets no response does not delay the next one for long, so that a link
    /// that works again is noticed at once.
    fn due_probes(&self, own: &Own, contacts: &mut Contacts) -> Vec<(NodeId, Instant)> {
        let nodes: BTreeSet<_> = own.members.nodes().map(|(id, _)| id).chain(&own.directory).copied().collect();
        let is_hopeful =
            contacts.now - self.had_quorum < NO_QUORUM_AFTER && !contacts.watchdog.is_blocked(contacts.now);
        let is_urgent = self.is_searching && is_hopeful;
        let due = nodes.into_iter().filter(|node| *node != own.status.node).filter_map(|node| {
            let contact = contacts.peers.entry(node).or_default();
            let pause = if is_urgent && contact.completed >= contact.probed { SEARCH_AFTER } else { PROBE_AFTER };
            let is_due = contact.probed.is_none_or(|at| at.elapsed() >= pause);
            is_due.then(|| (node, *contact.probed.insert(Instant::now())))
        });
        due.collect()
    }

    /// An empty append tells a restarted follower the commit index, and makes a replaced leader step down.
    fn should_send_heartbeat(&mut self, own: &Own, contacts: &Contacts) -> bool {
        let mut followers = own.members.nodes().filter_map(|(id, _)| contacts.recent(*id));
        let differs = |status: &Status| {
            let is_behind = status.vote < own.status.vote || status.applied < own.status.applied;
            status.is_active && (status.vote > own.status.vote || (is_behind && own.status.leading.is_some()))
        };
        let is_due = own.is_leader && contacts.now >= self.next_heartbeat && followers.any(differs);
        if is_due {
            self.next_heartbeat = contacts.now + PROBE_AFTER;
        }
        is_due
    }

    /// Updates the exclusion, and returns why the node is not ready. It stays ready through an election.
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
        if lease.has_no_quorum.load(SeqCst) && !lease.is_held() && group.leader.borrow().is_none() {
            let mut reason = obstacle.unwrap_or_else(|| "a majority of its members must be up".into());
            if own.status.may_have_forgotten() {
                reason += "; this node may have lost an entry, and votes only when all members respond";
            }
            return Some(format!("the session log has no quorum: {reason}"));
        }
        let is_brief = group.problem.borrow().is_none()
            && !lease.is_excluded.load(SeqCst)
            && now - self.had_lease < NO_QUORUM_AFTER;
        (!is_brief).then(|| obstacle.unwrap_or_else(|| "catching up with a quorum of the session log".into()))
    }

    fn exclusion(&self, group: &Group, own: &Own) -> Option<String> {
        if self.has_left_lineage(own) {
            // The driver's sequence numbers and epochs belong to the old group.
            return Some("the other nodes have started a new session log; restart this node".into());
        }
        if group.store().faults.divergence.get().is_some() {
            return Some("this node's sessions have diverged from the majority's and are being replaced".into());
        }
        if self.has_joined && (self.is_removed || !own.directory.contains(&own.status.node)) {
            return Some("this node is not a member of the session log".into());
        }
        group.fault().map(|fault| format!("this node does not follow the session log: {fault}"))
    }

    fn has_left_lineage(&self, own: &Own) -> bool {
        self.admitted_to.zip(own.status.lineage).is_some_and(|(admitted, current)| admitted != current)
    }
}

impl Own {
    fn read(group: &Group) -> Self {
        let at = Instant::now();
        let status = group.status(None);
        let metrics = group.metrics();
        let is_leader = metrics.as_ref().is_some_and(|metrics| {
            metrics.state == ServerState::Leader && status.vote == metrics.vote.leader_id.into()
        });
        let members = metrics.map(|metrics| metrics.membership_config.membership().clone()).unwrap_or_default();
        Self { at, status, members, is_leader, directory: group.directory_voters.lock().clone() }
    }

    fn is_voter(&self) -> bool {
        let Status { node, incarnation, .. } = self.status;
        self.members.voter_ids().any(|id| id == node)
            && self.members.get_node(&node).is_some_and(|me| me.incarnation == incarnation)
    }
}
