//! Probes: how this node asks for the others' status, and what it tells them.
//!
//! A probe does not pass through openraft, so a slow disk or a large entry does not look like a dead node.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_consensus::Incarnation;
use ciqadamq_core::{NodeId, PeerError};
use ciqadamq_session_state::{FORMAT_VERSION, Process};
use openraft::{LogIdOptionExt, ServerState};

use super::Group;
use super::contacts::{Contacts, DOWN_AFTER};
use crate::lease::{LEASE, LEASE_OVER};
use crate::protocol::{Call, Leading, Reply, Report, Status, unexpected_reply};
use crate::store::Store;

/// A node wants no election for this long after it has accepted an append or granted a vote.
const SUPPORT_LASTS: Duration = Duration::from_millis(800);

impl Group {
    pub(super) async fn probe(&self, node: NodeId) -> Result<Status, PeerError> {
        let transport = self.transport().ok_or(PeerError::NoAddress(node))?;
        let lease_for = self.is_active().then_some(self.replica.process);
        let reply = match transport.call(node, None, Call::Report { lease_for }, LEASE).await {
            // Version 2.1.0 cannot decode the call.
            Err(PeerError::Refused(_)) => {
                transport.call(node, None, Call::Probe { state_format: FORMAT_VERSION, lease_for }, LEASE).await
            }
            reply => reply,
        };
        match reply? {
            Reply::Status(status) if status.node == node => Ok(status),
            Reply::Report(status, report) if status.node == node => Ok(Status { report: Some(report), ..status }),
            _ => Err(unexpected_reply()),
        }
    }

    /// Responds to the probe of another node.
    pub(super) fn probed_by(&self, (node, incarnation): (NodeId, Incarnation), lease_for: Option<Process>) -> Status {
        let mut contacts = self.contacts.lock();
        let now = contacts.now;
        if let Some(contact) = contacts.peers.get_mut(&node) {
            contact.called = Some(now);
        }
        drop(contacts);
        self.status(lease_for.map(|process| (process, incarnation)))
    }

    /// Describes this node, for a caller that may ask for a lease.
    pub(super) fn status(&self, caller: Option<(Process, Incarnation)>) -> Status {
        // Locked first, so that `last` includes a `NodeDown` that has left `marking_down`.
        let mut contacts = self.contacts.lock();
        let (store, metrics) = (self.store(), self.metrics());
        let (identity, last) = (store.identity(), store.entries.lock().last());
        let mut status = Status {
            node: self.config.node,
            incarnation: identity.incarnation,
            lineage: identity.lineage,
            is_suspect: identity.is_suspect,
            vote: store.vote(),
            last: last.map(Into::into),
            applied: metrics.as_ref().and_then(|metrics| metrics.last_applied.index()),
            is_active: self.is_active(),
            wants_election: false,
            leading: None,
            report: Some(self.report(&contacts, &store)),
        };
        let Some(metrics) = metrics.filter(|_| status.is_active) else { return status };
        let (members, now) = (metrics.membership_config.membership(), contacts.now);
        // A node that the leader cannot call gets no entries, so its requests do not count.
        let caller = caller.filter(|(process, incarnation)| {
            members.get_node(&process.node).is_some_and(|member| member.incarnation == *incarnation)
                && contacts.peers.get(&process.node).is_some_and(|contact| now - contact.responded < DOWN_AFTER)
                && !contacts.marking_down.contains(process)
        });
        contacts.requests.extend(caller.map(|(process, _)| (process, now)));
        let is_leader = metrics.state == ServerState::Leader && status.vote == metrics.vote.leader_id.into();
        if is_leader && !contacts.has_resigned && !contacts.is_isolated(&status, members) {
            let is_established =
                contacts.confirmed_since.is_some() && *metrics.membership_config.log_id() <= metrics.last_applied;
            status.leading =
                Some(Leading { members: members.clone().into(), is_established, grants_lease: caller.is_some() });
            return status;
        }
        let lacks_leader = match contacts.leader(&status) {
            Some(leader) => contacts.watchdog.refuses(leader.vote),
            None => contacts.supported.is_none_or(|at| at.elapsed() > SUPPORT_LASTS),
        };
        status.wants_election = lacks_leader
            && !contacts.candidacy.is_running
            && contacts.required_log(&status, members, &self.directory_voters.lock()).is_some();
        if let Some(report) = &mut status.report {
            // openraft lets no leader campaign.
            report.is_unable_to_lead |= is_leader;
        }
        status
    }

    /// How long this node currently takes to write or apply an entry.
    pub(crate) fn delay(&self) -> Duration {
        let appends = &self.store().appends;
        appends.typical().max(appends.running()).max(self.replica.applies.running())
    }

    /// Selects the processes to mark down. None of them has a lease, from this leader or from an earlier one.
    pub(super) fn select_silent(&self, mut live: Vec<Process>) -> Vec<Process> {
        let mut contacts = self.contacts.lock();
        let Some((_, since)) = contacts.confirmed_since else { return Vec::new() };
        live.retain(|process| {
            let heard = contacts.requests.get(process).map_or(since, |at| since.max(*at));
            // A single node, or the node id that this store had as one.
            let is_unknown = self.cluster.get().is_none_or(|cluster| cluster.peers.url(process.node).is_none());
            is_unknown || (contacts.now - since > LEASE_OVER && contacts.now - heard > DOWN_AFTER)
        });
        contacts.marking_down.clone_from(&live);
        live
    }

    fn report(&self, contacts: &Contacts, store: &Store) -> Report {
        let agreed = contacts.peers.iter().filter_map(|(node, contact)| Some((*node, contact.comparison.agreed?)));
        let has_store_problem = store.faults.damage().is_some() || !self.has_room();
        Report {
            version_max: self.version_max(),
            wall: self.clock.wall(),
            time: self.clock.known(),
            digest: self.replica.digests.lock().last(),
            term_starts: self.replica.term_starts.lock().iter().map(|id| (*id).into()).collect(),
            agreed: agreed.collect(),
            may_have_forgotten: store.identity().may_have_forgotten,
            is_unable_to_lead: self.is_stopping.load(SeqCst) || !contacts.can_serve || has_store_problem,
            delay: self.delay().max(contacts.remembered_delay()),
            reaches: contacts.reached(),
        }
    }
}
