//! Lists the groups of Shared Subscriptions, and purges their backlogs.

use ciqadamq_core::{OperationError, Page, SharedGroup};
use ciqadamq_session_state::{GroupSummary, Operation, Reply, State, SubscriptionKey};

use crate::admin::connections::Connections;

/// `after` and the page's `next` have the form `NAME/FILTER`. A Share Name has no slash.
pub(super) fn page(state: &State, after: Option<&str>, limit: usize) -> Page<SharedGroup> {
    let after = after.and_then(|after| after.split_once('/')).map(|(name, filter)| key(name, filter));
    let mut groups = state.groups_after(after.as_ref());
    let items: Vec<_> = groups.by_ref().take(limit).map(describe).collect();
    let next = groups.next().and(items.last()).map(|last| format!("{}/{}", last.name, last.filter));
    Page::new(items, next)
}

pub(super) fn key(name: &str, filter: &str) -> SubscriptionKey {
    SubscriptionKey { filter: filter.into(), share: Some(name.into()) }
}

pub(super) async fn purge(connections: &Connections, key: SubscriptionKey) -> Result<Option<usize>, OperationError> {
    let replica = connections.started()?.replica();
    let committed = replica.propose_operation(Operation::PurgeGroup(key), None).await?.done().await?.durable()?;
    replica.reach_everywhere(committed.index).await?;
    Ok(if let Reply::Published(count) = committed.reply { Some(count) } else { None })
}

fn describe(summary: GroupSummary<'_>) -> SharedGroup {
    let mut group = SharedGroup::default();
    group.name = summary.key.share.as_deref().unwrap_or_default().into();
    group.filter = summary.key.filter.to_string();
    group.members = summary.members;
    group.online = summary.online;
    group.backlog = summary.backlog;
    group
}
