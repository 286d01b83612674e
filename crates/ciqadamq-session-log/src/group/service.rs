//! Handles the calls of other nodes.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_consensus::runtime::{Safeguard, blocking, spawn};
use ciqadamq_consensus::tasks::{request_campaign, respond_to_vote};
use ciqadamq_consensus::{Envelope, Request, decode, encode};
use ciqadamq_core::{InternalService, NodeId, ServiceError, scaled_limit};
use ciqadamq_session_state::Change;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::{Instant, timeout};

use super::Group;
use super::flush::Level;
use super::install::ABANDONED_AFTER;
use super::sequencer::{Queue, submit};
use crate::Changes;
use crate::protocol::{Call, MemberCall, Reply, SnapshotStep};
use crate::status::split;
use crate::store::Store;
use crate::types::{GROUP, Lineage, Raft, Types, Vote};

/// The limit of calls that arrive in parts at the same time. A further call displaces the one that has waited longest.
const SPLIT_CALLS_MAX: usize = 8;
/// The size limit of a call that arrives in parts. It also limits the encoded state in a snapshot before cluster
/// version 4.
const SPLIT_CALL_BYTES_MAX: u64 = 4 << 30;
/// A follower takes no entries while this much waits to be applied, because openraft queues it in memory.
const UNAPPLIED_BYTES_MAX: usize = 64 << 20;
/// A node that needs longer to apply an entry suspends its lease, so that the other nodes need not wait for it.
const REACH_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) struct Service {
    pub(super) group: Weak<Group>,
    pub(super) queue: Queue,
}

#[async_trait]
impl InternalService for Service {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        let group = self.group.upgrade().ok_or_else(|| unavailable("the session log is closed"))?;
        let Envelope { from, to, mut call } = decode(Call::VERSION, &body).map_err(invalid)?;
        group.counters.received_bytes.inc_by(body.len() as u64);
        drop(body);
        let store = group.store();
        if to.is_some_and(|to| to != (group.config.node, store.identity().incarnation)) {
            return Err(invalid("is for another session store"));
        }
        if let Call::Part { transfer, offset, total, bytes } = &call {
            let whole = group.parts.lock().add(*transfer, *offset, *total, &bytes.0)?;
            let Some(whole) = whole else { return encode(Call::VERSION, &Reply::Done).map_err(unavailable) };
            call = blocking(move || Ok(decode(Call::VERSION, &whole))).await.map_err(unavailable)?.map_err(invalid)?;
        }
        let reply = match call {
            Call::Membership => {
                Reply::Membership(group.metrics().map(|metrics| (*metrics.membership_config).clone().into()))
            }
            Call::Standing => Reply::Standing(group.stops.standing()),
            Call::Terms { lease_for } => {
                let mut status = group.probed_by(from, lease_for);
                let (load, terms) = (status.details.load, status.details.terms.take());
                let (summary, report) = split(status);
                Reply::Terms(summary, Some(report), load, terms)
            }
            Call::Load { lease_for } => {
                let status = group.probed_by(from, lease_for);
                let load = status.details.load;
                let (summary, report) = split(status);
                Reply::Load(summary, Some(report), load)
            }
            Call::Report { lease_for } => {
                let (summary, report) = split(group.probed_by(from, lease_for));
                Reply::Report(summary, report)
            }
            Call::Probe { .. } => return Err(invalid("is from an older version; upgrade the caller")),
            Call::Reach(process, index) => {
                if process == group.replica.process && !group.is_closed.load(SeqCst) {
                    let patience = if group.replica.lease.is_current() { REACH_TIMEOUT } else { Duration::ZERO };
                    if timeout(patience, group.replica.reach(index)).await.is_err() {
                        group.replica.lease.suspend(index);
                    }
                }
                Reply::Done
            }
            // A leader that was paused may hand over after the others have replaced it.
            Call::Member(_, MemberCall::Campaign)
                if from.0 != store.vote().node && Safeguard::CampaignSender.is_on() =>
            {
                return Err(invalid("is from a node that no longer leads"));
            }
            Call::Member(lineage, call) if to.is_some() => {
                self.serve_member(group, store, from.0, lineage, call).await?
            }
            Call::Member(..) | Call::Part { .. } => return Err(invalid("is malformed")),
        };
        encode(Call::VERSION, &reply).map_err(unavailable)
    }
}

impl Service {
    async fn serve_member(
        &self,
        group: Arc<Group>,
        store: Arc<Store>,
        caller: NodeId,
        lineage: Lineage,
        call: MemberCall,
    ) -> Result<Reply, ServiceError> {
        if let Some(fault) = group.excluding_fault() {
            return Err(unavailable(fault));
        }
        let raft = group.raft().filter(|_| Arc::ptr_eq(&store, &group.store()));
        let raft = raft.ok_or_else(|| unavailable("the session log is stopped"))?;
        if store.identity().lineage.is_none() {
            let store = store.clone();
            let adopt = move || store.change_identity(|identity| identity.lineage = identity.lineage.or(Some(lineage)));
            blocking(adopt).await.map_err(unavailable)?;
        }
        if store.identity().lineage != Some(lineage) {
            return Err(invalid("is for another cluster's session log"));
        }
        match call {
            // An append and a proposal are queued before the first wait, so those of one stream stay in order.
            MemberCall::Append(request) => group.append(&raft, &store, request.into()).await,
            MemberCall::Vote(request) => {
                Ok(Reply::Vote(respond_to_vote(&*group, &raft, request.into()).await.map_err(unavailable)?.into()))
            }
            MemberCall::Propose(bytes) => {
                let changes = Change::decode_all(GROUP, &bytes.0).map_err(invalid)?;
                let batch = Changes { changes, bytes: bytes.0.len(), needs_sync: true, ..Changes::default() };
                drop(bytes);
                Ok(Reply::Index(submit(&self.queue, batch).await.ok()))
            }
            MemberCall::Reverted => {
                // A leader of a history that the majority has forgotten says this too. A leader repeats the call.
                if group.follows(caller) {
                    store.faults.note_damage("the log lacks entries that this node has acknowledged".into());
                }
                blocking(move || store.withhold_vote()).await.map(|()| Reply::Done).map_err(unavailable)
            }
            MemberCall::Campaign => {
                request_campaign(&*group);
                Ok(Reply::Done)
            }
            MemberCall::Canary => {
                group.contacts.lock().watchdog.request_canary();
                group.replica.poll.notify_one();
                Ok(Reply::Done)
            }
            MemberCall::Fetch(fetch) => group.serve_fetch(fetch).await.map(Reply::Fetched).map_err(unavailable),
            MemberCall::Size => Ok(Reply::Size(group.size())),
            MemberCall::Memory => Ok(Reply::Memory(group.config.memory_bytes)),
            // These run as tasks, because a caller that gives up cancels this future.
            MemberCall::Resign => {
                spawn(group.resign()).await.map_err(unavailable)?.map(|()| Reply::Done).map_err(unavailable)
            }
            MemberCall::Snapshot(_, SnapshotStep::Resume(_)) if !group.may_take_snapshot(caller) => {
                Err(unavailable("this node has not yet compared its sessions with the leader's"))
            }
            MemberCall::Snapshot(transfer, step) => {
                spawn(group.receive(store, transfer, step)).await.map_err(unavailable)?.map_err(unavailable)
            }
        }
    }
}

impl Group {
    async fn append(
        &self,
        raft: &Raft,
        store: &Store,
        request: AppendEntriesRequest<Types>,
    ) -> Result<Reply, ServiceError> {
        if store.faults.divergence.get().is_some() {
            return Err(unavailable("this node's sessions have diverged"));
        }
        self.check_append(store, &request).map_err(unavailable)?;
        let applied = raft.data_metrics().borrow().last_applied;
        if !request.entries.is_empty() {
            let unapplied_bytes = store.entries.lock().committed_bytes_after(applied);
            if unapplied_bytes > scaled_limit(UNAPPLIED_BYTES_MAX, self.config.memory_bytes) {
                return Err(unavailable("earlier entries are still being applied"));
            }
            if self.awaits_flush(Level::Entries) {
                return Err(unavailable("earlier payloads are still being written"));
            }
        }
        let leader = Vote::from(request.vote.leader_id);
        if self.contacts.lock().watchdog.refuses(leader) {
            return Err(unavailable("this node's proposals are not being committed, so it wants another leader"));
        }
        let response = raft.append_entries(request).await.map_err(unavailable)?;
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.note_leader(leader);
        }
        Ok(Reply::Append(response.into()))
    }

    /// Probes a new leader at once, because proposals wait until it is confirmed.
    fn note_leader(&self, leader: Vote) {
        let mut contacts = self.contacts.lock();
        contacts.leadership.note_support();
        if contacts.last_appender.replace(leader) != Some(leader) {
            contacts.leadership.hurry_probes();
            self.signals.request_review();
        }
    }
}

/// Incomplete calls: the number of each, the time of its last part, and its bytes.
#[derive(Default)]
pub(super) struct Parts(VecDeque<(u64, Instant, Vec<u8>)>);

impl Parts {
    pub(super) fn drop_abandoned(&mut self) {
        self.0.retain(|(_, touched, _)| touched.elapsed() < ABANDONED_AFTER);
    }

    /// Returns the call when it is complete.
    fn add(&mut self, transfer: u64, offset: u64, total: u64, part: &[u8]) -> Result<Option<Vec<u8>>, ServiceError> {
        let position = self.0.iter().position(|(number, ..)| *number == transfer);
        let mut bytes = position.and_then(|at| self.0.remove(at)).map(|(.., bytes)| bytes).unwrap_or_default();
        if bytes.len() as u64 != offset || total > SPLIT_CALL_BYTES_MAX {
            return Err(invalid("is too large or lacks a part"));
        }
        // A buffer that grows would be copied. The memory is not touched before its part arrives.
        bytes.try_reserve_exact((total - offset.min(total)) as usize).map_err(unavailable)?;
        bytes.extend_from_slice(part);
        if bytes.len() as u64 >= total {
            return Ok(Some(bytes));
        }
        self.0.push_front((transfer, Instant::now(), bytes));
        self.0.truncate(SPLIT_CALLS_MAX);
        Ok(None)
    }
}

fn invalid(reason: impl std::fmt::Display) -> ServiceError {
    ServiceError::BadRequest(format!("the call {reason}"))
}

fn unavailable(reason: impl ToString) -> ServiceError {
    ServiceError::Unavailable(reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_displaced_or_oversized_call_is_refused_and_can_be_sent_again() {
        let mut parts = Parts::default();
        for transfer in 0..=SPLIT_CALLS_MAX as u64 {
            assert_eq!(parts.add(transfer, 0, 2, b"a").unwrap(), None);
        }
        assert!(parts.add(0, 1, 2, b"b").is_err());
        assert_eq!(parts.add(1, 1, 2, b"b").unwrap().unwrap(), b"ab");
        assert!(parts.add(0, 0, SPLIT_CALL_BYTES_MAX + 1, b"a").is_err());
        assert_eq!(parts.add(0, 0, 2, b"ab").unwrap().unwrap(), b"ab");
    }
}
