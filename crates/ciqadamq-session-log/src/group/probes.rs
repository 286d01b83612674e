//! What this node tells the others in response to their probes, and which of them have stopped asking for a lease.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_consensus::Incarnation;
use ciqadamq_consensus::leadership::Delays;
use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_core::NodeId;
use ciqadamq_session_state::Process;
use openraft::LogIdOptionExt;
use tokio::time::Instant;

use super::Group;
use super::contacts::DOWN_AFTER;
use crate::lease::LEASE_OVER;
use crate::status::{Details, Figures, Leading, Load, Own, Status};
use crate::store::Store;

/// The maximum number of terms in the response to a probe.
const TERM_STARTS_MAX: usize = 16;
/// The last append counts with at most this time. A leader whose append hangs for a second must find this node four
/// times faster, because that entry never arrives here, and an earlier one says nothing about it.
const LATEST_APPEND_MAX: Duration = Duration::from_millis(250);

impl Group {
    /// Responds to the probe of another node.
    pub(super) fn probed_by(&self, (node, incarnation): (NodeId, Incarnation), lease_for: Option<Process>) -> Status {
        self.leadership().note_call(node, Instant::now());
        self.describe(lease_for.map(|process| (process, incarnation))).status
    }

    /// Describes this node, for a caller that may ask for a lease.
    pub(super) fn describe(&self, caller: Option<(Process, Incarnation)>) -> Own {
        // `contacts` is locked first, so that `last` includes a `NodeDown` that has left `marking_down`.
        let mut contacts = self.contacts.lock();
        let store = self.store();
        let metrics = self.metrics();
        let applied = metrics.as_ref().and_then(|metrics| metrics.last_applied.index());
        let mut own = Own::new(Status { applied, ..self.store_status(&store) }, metrics.as_ref());
        own.can_serve = contacts.can_serve;
        own.delays = Delays {
            typical_append: store.appends.typical(),
            running_append: store.appends.running(),
            running_write: self.writes.running(),
            is_busy: !self.writes.is_idle(),
        };
        let directory = self.directory_voters.lock();
        own.removed = own.members.voter_ids().filter(|id| !directory.is_empty() && !directory.contains(id)).collect();
        drop(directory);
        contacts.leadership.complete(&mut own, |leader| contacts.watchdog.refuses(leader));
        let Some(metrics) = metrics.filter(|_| own.status.is_active) else {
            own.status.wants_election = false;
            return own;
        };

        let now = contacts.leadership.now();
        // A node that the leader cannot call gets no entries, so its requests do not count.
        let caller = caller.filter(|(process, incarnation)| {
            own.members.get_node(&process.node).is_some_and(|member| member.incarnation == *incarnation)
                && contacts.leadership.contact(process.node).is_some_and(|contact| now - contact.responded < DOWN_AFTER)
                && !contacts.marking_down.contains(process)
        });
        contacts.requests.extend(caller.map(|(process, _)| (process, now)));
        let is_committed = *metrics.membership_config.log_id() <= metrics.last_applied;
        own.status.details.leading = own.status.is_leading.then(|| Leading {
            members: own.members.clone().into(),
            is_established: contacts.confirmed_since.is_some() && is_committed,
            grants_lease: caller.is_some(),
        });
        own
    }

    /// How long this node currently takes to write or apply an entry.
    pub(crate) fn delay(&self) -> Duration {
        let appends = &self.store().appends;
        appends.typical().max(appends.running()).max(self.replica.applies.running())
    }

    /// The delay that a leader's is compared with. It includes a single slow append, because a follower's appends trail
    /// the leader's: if all disks become slow together, the follower must not look faster.
    fn compared_delay(&self) -> Duration {
        self.delay().max(self.store().appends.latest().min(LATEST_APPEND_MAX))
    }

    /// Selects the processes to mark down. None of them has a lease, from this leader or from an earlier one.
    pub(super) fn select_silent(&self, mut live: Vec<Process>) -> Vec<Process> {
        let mut contacts = self.contacts.lock();
        let Some((_, since)) = contacts.confirmed_since else { return Vec::new() };
        let now = contacts.leadership.now();
        live.retain(|process| {
            let heard = contacts.requests.get(process).map_or(since, |at| since.max(*at));
            // A process is unknown if this is a single node, or if it has the id that this store used while it was a
            // single node.
            let is_unknown = self.cluster.get().is_none_or(|cluster| cluster.peers.url(process.node).is_none());
            is_unknown || (now - since > LEASE_OVER && now - heard > DOWN_AFTER)
        });
        contacts.marking_down.clone_from(&live);
        live
    }

    /// The fields that need no knowledge of the raft or of other nodes.
    fn store_status(&self, store: &Store) -> Status {
        let identity = store.identity();
        // The group must not continue from a damaged log.
        let last = store.entries.lock().last().filter(|_| !store.faults.is_renounced.load(SeqCst));
        let digest = self.replica.digests.lock().last();
        let terms = self.replica.terms.lock().latest(TERM_STARTS_MAX);
        let figures = Figures {
            version_max: self.version_max(),
            wall: self.clock.wall(),
            time: self.clock.known(),
            digest,
            term_starts: terms.starts().collect(),
        };
        let load = Load { is_short_of_space: store.is_only_short_of_space(), allowance: self.writes.allowance() };
        let is_damaged = store.faults.damage().is_some();
        Status {
            node: self.config.node,
            incarnation: identity.incarnation,
            lineage: identity.lineage,
            vote: store.vote(),
            last: last.map(Into::into),
            is_active: self.is_active(),
            may_have_forgotten: store.may_have_forgotten(),
            is_unable_to_lead: is_damaged || !self.has_room(),
            delay: self.compared_delay(),
            details: Details { is_suspect: identity.is_suspect, leading: None, figures, load, terms: Some(terms) },
            ..Status::default()
        }
    }
}
