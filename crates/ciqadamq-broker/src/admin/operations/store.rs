//! The use of the store, its largest and oldest queues, the users' accounts, and its delayed messages.

use ciqadamq_core::jwt::redact;
use ciqadamq_core::{
    DelayedId, DelayedMessage, DelayedQuery, OperationError, Page, StoreAccount, StoreStatus, StoredQueue,
};
use ciqadamq_session_state::{
    Account, Delayed, MemoryLimit, Operation, Overflow, PayloadId, QueueHolder, QueueSummary, Reply, State,
};

use crate::admin::connections::Connections;
use crate::replica::Replica;
use crate::replica::content::Stored;

pub(super) async fn status(connections: &Connections, limit: usize) -> Result<StoreStatus, OperationError> {
    let replica = connections.started()?.replica();
    connections.calls().refresh().await;
    let mut status = StoreStatus::default();
    let (largest, oldest) = replica.read(|state| {
        let (used, limits) = (state.charged(), replica.log.limits_in(state));
        status.messages = used.messages;
        status.messages_max = limits.store_messages;
        status.bytes = used.bytes;
        status.bytes_max = limits.store_bytes;
        status.memory_bytes = used.memory;
        status.memory_bytes_max = limits.store_memory.bytes();
        status.is_memory_limit_derived = matches!(limits.store_memory, MemoryLimit::Derived(_));
        status.drops_oldest = state.settings().overflow == Overflow::DropOldest;
        status.evicted = state.evicted();
        status.delayed = state.delayed_count() as u64;
        status.accounts = state.largest_accounts(limit).into_iter().map(describe_account).collect();
        status.account_bytes_max = state.settings().account_bytes;
        status.input_messages_max = state.input_quota().messages;
        status.input_bytes_max = state.input_quota().bytes;
        let largest: Vec<_> = state.largest_queues().take(limit).map(|queue| describe(replica, queue)).collect();
        let oldest: Vec<_> = state.oldest_queues(limit).map(|queue| describe(replica, queue)).collect();
        (largest, oldest)
    });
    status.largest = with_dates(largest).await;
    status.oldest = with_dates(oldest).await;
    Ok(status)
}

pub(super) fn account(connections: &Connections, userid: &str) -> Result<StoreAccount, OperationError> {
    Ok(describe_account(connections.started()?.replica().read(|state| state.account(userid))))
}

pub(super) async fn list_delayed(
    connections: &Connections,
    query: &DelayedQuery,
) -> Result<Page<DelayedMessage>, OperationError> {
    let replica = connections.started()?.replica();
    connections.calls().refresh().await;
    let after = query.after.map(key_of);
    // Ask for one item more than the limit, to find out whether there is a further page.
    let wanted = query.limit.saturating_add(1);
    let mut items: Vec<_> = replica.read(|state| {
        let describe = |(delayed, topic)| describe_delayed(state, delayed, topic);
        match &query.username {
            Some(username) => state.delayed_of(username, after).take(wanted).map(describe).collect(),
            None => state.delayed_after(after).take(wanted).map(describe).collect(),
        }
    });
    let has_more = items.len() > query.limit;
    items.truncate(query.limit);
    let next = items.last().filter(|_| has_more).map(|last| last.id.to_string());
    Ok(Page::new(items, next))
}

pub(super) async fn cancel_delayed(connections: &Connections, id: DelayedId) -> Result<bool, OperationError> {
    let replica = connections.started()?.replica();
    let commit = replica.operate(Operation::PublishDelayed(key_of(id), None)).await?;
    Ok(commit.done().await?.durable()?.reply != Reply::Duplicate)
}

/// Describes a queue, and also returns its first message. The caller holds the state's lock.
fn describe(replica: &Replica, summary: QueueSummary<'_>) -> (StoredQueue, Stored) {
    let mut queue = StoredQueue::default();
    (queue.kind, queue.name) = match summary.holder {
        QueueHolder::Session(session) => {
            queue.username = Some(redact(&session.owner.username).into());
            ("session", session.client_id.to_string())
        }
        QueueHolder::Group(key) => ("group", format!("{}/{}", key.share.as_deref().unwrap_or_default(), key.filter)),
        QueueHolder::Queue(name) => ("queue", name.into()),
        QueueHolder::Stream(filter) => ("stream", filter.into()),
    };
    queue.messages = summary.load.messages;
    queue.bytes = summary.load.bytes;
    queue.is_online = summary.is_online;
    queue.is_backend = summary.is_backend;
    (queue, Stored::new(&replica.log, summary.oldest.clone()))
}

fn describe_account(Account { userid, memory_bytes, input, queued, .. }: Account) -> StoreAccount {
    StoreAccount {
        userid: userid.into(),
        memory_bytes,
        input_messages: input.messages,
        input_bytes: input.bytes,
        queued_messages: queued.messages,
        queued_bytes: queued.bytes,
    }
}

/// Fills in when each queue's first message was published. That time is only in the message's stored content.
async fn with_dates(all: Vec<(StoredQueue, Stored)>) -> Vec<StoredQueue> {
    let mut queues = Vec::with_capacity(all.len());
    for (mut queue, first) in all {
        queue.oldest_at = first.published_at().await;
        queues.push(queue);
    }
    queues
}

fn describe_delayed(state: &State, delayed: Delayed, topic: &str) -> DelayedMessage {
    DelayedMessage {
        id: DelayedId { due_at: delayed.due_at, number: delayed.payload.0 },
        topic: topic.into(),
        bytes: state.delayed_size(delayed).unwrap_or_default().into(),
        owner: state.delayed_owner(delayed).map(|owner| redact(&owner.username).into()),
    }
}

fn key_of(id: DelayedId) -> Delayed {
    Delayed { due_at: id.due_at, payload: PayloadId(id.number) }
}
