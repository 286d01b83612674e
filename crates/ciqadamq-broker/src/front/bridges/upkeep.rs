//! Keeps the bridges' groups in step with the nodes' configurations. It runs on every node, even in a build without bridges.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::WorkSettings;
use ciqadamq_os::ticks::sleep_to_tick;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{
    Feature, GroupChange, GroupDeclaration, Handle, Operation, Request, Session, SessionIdentity, State,
    SubscriptionKey,
};
use futures::future::join_all;
use tracing::debug;

use super::leftovers::Leftover;
use super::memory::forget_unused;
use super::name::{QueueName, is_idle};
use super::roster::{Entry, Roster};
use crate::base::failure::Failure;
use crate::delivery::cluster::surveys::{Call, Surveys};
use crate::front::broker::Broker;
use crate::replica::{Flush, Replica};

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Upkeep {
    pub(super) broker: Arc<Broker>,
    pub(super) surveys: Arc<Surveys>,
    pub(super) roster: Arc<Roster>,
}

/// One change to the log.
pub(super) enum Step {
    /// Without settings, a work queue keeps those that it has.
    Declare(SubscriptionKey, GroupDeclaration, Option<WorkSettings>),
    /// The log refuses it if a node has attached to the session, or left it, since the step was planned.
    Ask((Handle, SessionIdentity), Request),
}

impl Upkeep {
    /// Runs until it is cancelled.
    pub(super) async fn run(self) {
        loop {
            sleep_to_tick(INTERVAL).await;
            self.tend().await;
        }
    }

    /// A later call repeats whatever fails.
    pub(super) async fn tend(&self) {
        let replica = self.broker.replica();
        if replica.log.availability() != Availability::Leased || replica.read(State::is_restoring) {
            return;
        }
        replica.read(|state| self.roster.look(state));
        if let Err(reason) = Step::take_all(replica.read(forget_unused), replica).await {
            debug!(%reason, "the memory of a removed bridge stays");
        }
        let entries = self.roster.entries();
        if replica.has(Feature::DeclaredGroups) {
            for entry in &entries {
                if let Err(reason) = self.tend_own(entry).await {
                    debug!(queue = entry.name.as_str(), %reason, "the queue of a bridge was not declared");
                }
            }
        } else {
            // This cluster version cannot close a group, so a leftover stays as it is.
            return;
        }
        if let Err(reason) = self.tend_leftovers(&entries).await {
            debug!(%reason, "the queue of a removed bridge stays as it is");
        }
    }

    async fn tend_own(&self, entry: &Entry) -> Result<(), Failure> {
        let replica = self.broker.replica();
        let plan = |state: &State| {
            let session = entry.name.member(state)?;
            let mut steps = Vec::from_iter(declaration(state, entry, session));
            steps.extend(departures(state, &entry.name, session));
            Some((steps, (session.handle().session, session.created_at)))
        };
        let Some((steps, session)) = replica.read(plan) else { return Ok(()) };
        Step::take_all(steps, replica).await?;
        self.roster.note_declared(entry, session);
        Ok(())
    }

    async fn tend_leftovers(&self, entries: &[Entry]) -> Result<(), Failure> {
        let replica = self.broker.replica();
        let found: Vec<_> = replica.read(|state| {
            let is_foreign = |name: &QueueName| entries.iter().all(|entry| entry.name != *name);
            let names: BTreeSet<_> = QueueName::all(state).filter(is_foreign).collect();
            names.into_iter().filter_map(|name| Leftover::plan(state, name, entries)).collect()
        });
        if found.is_empty() {
            return Ok(());
        }
        let responses = self.ask_for_queues().await;
        let has_all = responses.iter().all(Option::is_some);
        let configured: BTreeSet<_> = responses.into_iter().flatten().flatten().collect();
        for leftover in found.into_iter().filter(|leftover| !configured.contains(leftover.name.as_str())) {
            if has_all {
                leftover.retire(replica).await?;
            } else {
                leftover.share(replica).await?;
            }
        }
        Ok(())
    }

    /// The queues of each node. A node that is down or starting has `None`, and may have any queue.
    async fn ask_for_queues(&self) -> Vec<Option<Vec<String>>> {
        let ask = |node| self.surveys.ask(node, Call::BridgeQueues, async { self.roster.names() });
        let all = join_all(self.broker.replica().log.members().into_iter().map(ask)).await;
        all.into_iter().map(Result::ok).collect()
    }
}

impl Step {
    pub(super) fn ask(session: &Session, request: Request) -> Self {
        Self::Ask((session.handle(), session.identity()), request)
    }

    /// Commits steps one after the other, up to the first that fails.
    pub(super) async fn take_all(steps: Vec<Self>, replica: &Replica) -> Result<(), Failure> {
        for step in steps {
            let commit = match step {
                Self::Declare(key, declaration, work) => {
                    let change = match work {
                        Some(_) => GroupChange::DeclareWork(declaration, work),
                        None => GroupChange::Declare(declaration),
                    };
                    let operation = Operation::ChangeGroup(key, Box::new(change));
                    replica.propose_operation(operation, None).await?
                }
                Self::Ask(session, request) => replica.change_session(session, request, Flush::Now).await?,
            };
            commit.done().await?;
        }
        Ok(())
    }
}

/// Declares or reopens the group of a configured queue, if that is due.
fn declaration(state: &State, entry: &Entry, session: &Session) -> Option<Step> {
    let wanted = entry.declaration?;
    let current = state.group_declaration(&entry.name.group);
    let has_declared = entry.declared_for == Some((session.handle().session, session.created_at));
    let current_work = state.work_status(&entry.name.group).map(|work| work.settings);
    let differs = current != Some(wanted) || current_work != entry.work;
    let is_due = !entry.is_open(state) || differs && !has_declared;
    is_due.then(|| Step::Declare(entry.name.group.clone(), wanted, entry.work))
}

/// Ends the memberships that an edit has left behind, so that a configured group has one member and an emptied one ends.
fn departures(state: &State, name: &QueueName, session: &Session) -> Vec<Step> {
    let leave = |member: &Session, key: &SubscriptionKey| Step::ask(member, Request::Unsubscribe(key.clone()));
    let members = state.share(&name.group).and_then(|id| state.group(id)).into_iter().flat_map(|(_, members)| members);
    let successors = members.filter(|member| member.client_id != name.client_id);

    let inherited = session.subscriptions.iter().map(|one| &one.key).filter(|key| **key != name.group);
    let emptied = inherited.filter(|key| is_emptied(state, key, session)).map(|key| leave(session, key));
    successors.map(|member| leave(member, &name.group)).chain(emptied).collect()
}

/// Whether a former queue has no message for its successor's session, and gets no more.
fn is_emptied(state: &State, key: &SubscriptionKey, session: &Session) -> bool {
    let Some(group) = state.group_summary(key) else { return true };
    let is_open = group.declaration.is_some_and(|declaration| !declaration.is_closed);
    // The reader of a busy work queue is never idle.
    let holds_none = if group.work.is_some() { group.held_by_reader == 0 } else { is_idle(session) };
    !is_open && group.backlog == 0 && holds_none
}
