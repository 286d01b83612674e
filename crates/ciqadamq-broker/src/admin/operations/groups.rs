//! Lists, declares, purges and deletes the groups of Shared Subscriptions.

use std::collections::BTreeSet;

use ciqadamq_core::{DeclareOutcome, FilterPrefix, OperationError, Page, SharedGroup, is_valid_filter, split_prefix};
use ciqadamq_session_state::{GroupChange, GroupSummary, Operation, Refusal, Reply, Session, State, SubscriptionKey};

use crate::admin::connections::Connections;
use crate::base::failure::Failure;
use crate::base::message::is_too_deep;
use crate::front::bridges::Interruption;
use crate::replica::Replica;

/// `after` and the page's `next` have the form `NAME/FILTER`. A Share Name has no slash.
pub(super) fn page(state: &State, after: Option<&str>, limit: usize) -> Page<SharedGroup> {
    let after = after.and_then(|after| after.split_once('/')).map(|(name, filter)| key(name, filter));
    let mut groups = state.groups_after(after.as_ref());
    let items: Vec<_> = groups.by_ref().take(limit).map(|group| describe(state, group)).collect();
    let next = groups.next().and(items.last()).map(|last| format!("{}/{}", last.name, last.filter));
    Page::new(items, next)
}

pub(super) fn key(name: &str, filter: &str) -> SubscriptionKey {
    SubscriptionKey { filter: filter.into(), share: Some(name.into()) }
}

/// The groups that would end because their members are all sessions of this user.
pub(super) fn ending_with(state: &State, username: &str, keep_sessions: bool, limit: usize) -> Vec<SharedGroup> {
    let would_end = |session: &Session| {
        let is_own = session.owner.userid.is_some() && *session.owner.username == *username;
        is_own && !(keep_sessions && session.expiry_secs > 0)
    };
    ending_with_sessions(state, state.sessions_of(username), would_end, limit)
}

/// The groups of `sessions` that need a member, and whose members would all end.
pub(super) fn ending_with_sessions<'a>(
    state: &State,
    sessions: impl Iterator<Item = &'a Session>,
    would_end: impl Fn(&Session) -> bool,
    limit: usize,
) -> Vec<SharedGroup> {
    let has_only_ending_members =
        |key: &&SubscriptionKey| state.share(key).is_some_and(|id| state.consumers_of(id).all(&would_end));
    let subscriptions = sessions.flat_map(|session| session.subscriptions.iter());
    let keys: BTreeSet<_> = subscriptions.map(|subscription| &subscription.key).collect();
    let groups = keys.into_iter().filter(has_only_ending_members).filter_map(|key| state.group_summary(key));
    let groups = groups.map(|group| describe(state, group));
    groups.filter(|group| group.declaration.is_none() && !group.is_input_queue).take(limit).collect()
}

pub(super) async fn declare(
    connections: &Connections,
    name: &str,
    filter: &str,
    declaration: GroupChange,
) -> Result<DeclareOutcome, OperationError> {
    check_joinable(name, filter)?;
    let replica = connections.started()?.replica();
    let key = key(name, filter);
    match commit(replica, Operation::ChangeGroup(key.clone(), Box::new(declaration))).await {
        Ok(Reply::Existed(true)) => Ok(DeclareOutcome::Replaced),
        Ok(_) => Ok(DeclareOutcome::Declared),
        Err(Failure::Refused(Refusal::UntrustedMember)) => Ok(DeclareOutcome::UntrustedMember(replica.read(|state| {
            let member = state.consumers_of(state.share(&key)?).find(|member| !member.may_join_declared())?;
            Some(member.client_id.to_string())
        }))),
        Err(failure) => Err(failure.into()),
    }
}

/// The log purges only what waits in the group, so the reader of an HTTP group first returns its messages. Do not cancel the call.
pub(super) async fn purge(connections: &Connections, key: SubscriptionKey) -> Result<Option<usize>, OperationError> {
    let interruption = Interruption::begin(connections.restored.get()?, &key).await?;
    let purged = discard(connections, Operation::PurgeGroup(key.clone())).await?;
    if interruption.is_empty() {
        return Ok(purged);
    }
    drop(interruption);
    let rest = discard(connections, Operation::PurgeGroup(key)).await?;
    Ok(purged.map(|purged| purged + rest.unwrap_or(0)))
}

pub(super) async fn delete(connections: &Connections, key: SubscriptionKey) -> Result<Option<usize>, OperationError> {
    discard(connections, Operation::ChangeGroup(key, Box::new(GroupChange::Delete))).await
}

/// A group that no client can join would fill the store. This also protects the groups of bridges, whose names have a `+`.
fn check_joinable(name: &str, filter: &str) -> Result<(), OperationError> {
    let shared = format!("$share/{name}/{filter}");
    let has_valid_name = split_prefix(&shared).is_ok_and(|parts| parts == (Some(FilterPrefix::Share(name)), filter));
    if has_valid_name && is_valid_filter(filter).is_ok() && !is_too_deep(filter) {
        return Ok(());
    }
    let reason = "must be NAME/FILTER, with a name that has no + or #, and a valid Topic Filter".into();
    Err(OperationError::Invalid { index: 0, field: "group", reason })
}

/// Returns the number of discarded messages, or `None` if the group does not exist.
async fn discard(connections: &Connections, operation: Operation) -> Result<Option<usize>, OperationError> {
    let reply = commit(connections.started()?.replica(), operation).await?;
    Ok(reply.discarded_messages())
}

/// Waits until a change is durable and in effect on every node.
pub(super) async fn commit(replica: &Replica, operation: Operation) -> Result<Reply, Failure> {
    let committed = replica.operate(operation).await?.done().await?.durable()?;
    replica.reach_everywhere(committed.index).await?;
    Ok(committed.reply)
}

fn describe(state: &State, summary: GroupSummary<'_>) -> SharedGroup {
    let queue = state.share(summary.key).and_then(|id| state.shared_queue(id));
    SharedGroup {
        name: summary.key.share.as_deref().unwrap_or_default().into(),
        filter: summary.key.filter.to_string(),
        members: summary.members,
        online: summary.online,
        backlog: summary.backlog + summary.held_by_reader,
        is_input_queue: queue.is_some_and(|queue| queue.is_input_queue),
        declaration: summary.declaration,
        work: summary.work,
    }
}
