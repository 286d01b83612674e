//! Retires the queues that no node has configured, and ends the sessions that stand in the way of a restore.
//!
//! A retired queue's group is closed and loses its session. If an edit has made another queue of it, the session of that
//! *successor* joins the group, and so gets the messages of both in their order. The state ends a closed group once it is empty.
//!
//! That needs a response from every node. The successor of a work queue holds back the senders that have older messages,
//! so it joins without waiting for a node that is down. If that node returns with the old entry, it ends the membership.

use ciqadamq_session_state::{GroupDeclaration, Request, State};
use futures::future::try_join_all;
use tracing::{info, warn};

use super::name::{QueueName, bridge_sessions, is_idle};
use super::roster::{Entry, successor};
use super::upkeep::Step;
use crate::base::failure::Failure;
use crate::front::broker::Broker;
use crate::replica::Replica;

/// A queue that this node has not configured, and the steps that retire it.
pub(super) struct Leftover {
    pub(super) name: QueueName,
    steps: Vec<Step>,
    /// Lets the successor of a work queue read it, and changes nothing else.
    sharing: Option<Step>,
    messages: usize,
    successor: Option<QueueName>,
}

impl Leftover {
    /// `None` if a node consumes the queue, or if it is retired already.
    pub(super) fn plan(state: &State, name: QueueName, entries: &[Entry]) -> Option<Self> {
        let session = name.session(state);
        if session.is_some_and(|session| session.connection().is_some()) {
            return None;
        }
        let backlog = state.group_backlog(&name.group).map(|backlog| backlog.len());
        let messages = backlog.unwrap_or(0);
        let keeps = backlog.is_some();
        let is_open = state.group_declaration(&name.group).is_some_and(|declaration| !declaration.is_closed);
        let is_joined = has_successor(state, &name);
        let edited = successor(state, entries, &name).filter(|_| keeps);
        let successor = edited.filter(|_| if is_joined { is_open } else { messages > 0 });
        let join = |entry: &Entry| {
            let joining = entry.name.member(state).filter(|_| !is_joined)?;
            Some(Step::ask(joining, name.subscription()))
        };
        let can_share = state.work_status(&name.group).is_some() && (is_open || messages > 0);
        let sharing = edited.filter(|_| can_share).and_then(join);

        let mut steps = Vec::from_iter(closing(state, &name, successor).filter(|_| keeps));
        steps.extend(session.map(|session| Step::ask(session, Request::End { publish_will: false })));
        steps.extend(successor.and_then(join));
        let successor = successor.map(|entry| entry.name.clone());
        (!steps.is_empty()).then_some(Self { name, steps, sharing, messages, successor })
    }

    /// Does what is safe while a node may still have the queue.
    pub(super) async fn share(self, replica: &Replica) -> Result<(), Failure> {
        Step::take_all(Vec::from_iter(self.sharing), replica).await
    }

    pub(super) async fn retire(self, replica: &Replica) -> Result<(), Failure> {
        Step::take_all(self.steps, replica).await?;
        let (queue, messages) = (self.name.as_str(), self.messages);
        match self.successor {
            Some(successor) => {
                info!(queue, messages, successor = successor.as_str(), "an edited bridge takes over its former queue")
            }
            None if messages > 0 => {
                warn!(queue, messages, "closed the queue of a bridge that no node has configured")
            }
            None => info!(queue, messages, "removed the queue of a bridge that no node has configured"),
        }
        Ok(())
    }
}

/// Ends the bridges' sessions if they are the only sessions and their queues are empty. The bridges later create their
/// sessions again.
pub(crate) async fn end_if_idle(broker: &Broker) -> Result<(), Failure> {
    let client_ids: Vec<_> = broker.replica().read(|state| {
        let are_idle = !state.is_restoring()
            && state.queued_in_groups() == 0
            && bridge_sessions(state).filter(|session| is_idle(session)).count() == state.session_count();
        bridge_sessions(state).filter(|_| are_idle).map(|session| session.client_id.clone()).collect()
    });
    let ends: Vec<_> = client_ids.iter().map(|client_id| broker.sessions().end(client_id, false, |_| true)).collect();
    try_join_all(ends).await.map(drop)
}

fn has_successor(state: &State, name: &QueueName) -> bool {
    let group = state.share(&name.group).and_then(|id| state.group(id));
    group.is_some_and(|(_, mut members)| members.any(|member| member.client_id != name.client_id))
}

/// Closes a group. It stays as durable as it was, or becomes as durable as its successor, whose work settings it gets.
fn closing(state: &State, name: &QueueName, successor: Option<&Entry>) -> Option<Step> {
    let is_durable = |declaration: Option<GroupDeclaration>| declaration.is_some_and(|declared| declared.is_durable);
    let current = state.group_declaration(&name.group);
    let mut closed = current.unwrap_or_default();
    closed.is_closed = true;
    closed.is_durable = is_durable(current) || is_durable(successor.and_then(|entry| entry.declaration));
    // A work queue that has a session proves that the cluster version allows these settings.
    let work = successor.filter(|entry| entry.name.member(state).is_some()).and_then(|entry| entry.work);
    (current != Some(closed) || work.is_some()).then(|| Step::Declare(name.group.clone(), closed, work))
}
