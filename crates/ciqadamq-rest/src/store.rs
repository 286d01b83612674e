//! `GET /api/v1/store`: how full the session store is, and which queues and users fill it.

use ciqadamq_core::{StoreAccount, StoredQueue};
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::{ToSchema, endpoint};
use serde::Serialize;

use crate::app::Call;
use crate::query::Query;
use crate::reply::{Answer, Reply};

const LIMIT_DEFAULT: usize = 10;
/// The date of each queue takes a read from the disk.
const LIMIT_MAX: usize = 100;

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = StoredQueue))]
struct QueueView {
    /// `session`, `group`, `queue` (AMQP) or `stream`
    kind: String,
    /// the client id, the group's `NAME/FILTER`, the queue's name or the stream's filter
    name: String,
    /// null unless it is a session's
    username: Option<String>,
    messages: u64,
    bytes: u64,
    /// when its first message was published, as Unix time in milliseconds; null if that is not known
    oldest_at: Option<i64>,
    /// whether a client reads it now
    online: bool,
    /// whether it holds the backend's input, which a full store never drops
    backend: bool,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = StoreAccount))]
struct AccountView {
    userid: String,
    /// the memory of its subscriptions, queues, exchanges, bindings and dead letters, without clean sessions' own filters
    memory_bytes: u64,
    /// its messages that wait in the backend's queues
    input_messages: u64,
    input_bytes: u64,
    /// the messages that wait in its own sessions, groups and queues
    queued_messages: u64,
    queued_bytes: u64,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = Store))]
struct StoreView {
    /// stored messages, each counted once
    messages: u64,
    /// `mqtt.msg_max_msgs`; 0 = no limit
    messages_max: u64,
    bytes: u64,
    /// `mqtt.msg_max_bytes`; 0 = no limit
    bytes_max: u64,
    /// `mqtt.store_overflow`
    overflow: String,
    /// messages that the full store has dropped
    evicted: u64,
    /// delayed messages
    delayed: u64,
    /// largest first
    largest: Vec<QueueView>,
    /// the queues that have waited longest, oldest first
    oldest: Vec<QueueView>,
    /// the users who hold most, the one that is nearest to a limit first; with `userid`, only that user
    accounts: Vec<AccountView>,
    /// the limit on an account's `memory_bytes`; 0 = no limit
    account_bytes_max: u64,
    /// the limit on its `input_messages`; 0 = no limit
    input_messages_max: u64,
    /// the limit on its `input_bytes`; 0 = no limit
    input_bytes_max: u64,
}

/// Show the use of the session store, with its largest and oldest queues and the users who hold most
#[endpoint(
    operation_id = "show_store", tags("messages"),
    parameters(
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 100, description = "entries in each list; default 10"),
        ("userid" = Option<String>, Query, description = "list only the account of this userid, and no queues"),
    ),
    responses((status_code = 200, description = "the store", body = StoreView))
)]
pub(crate) async fn show_store(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let limit = query.number("limit", LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT);
    let userid = query.take("userid");
    let operations = call.operations()?;
    let mut status = operations.store_status(if userid.is_some() { 0 } else { limit }).await?;
    if let Some(userid) = userid {
        status.accounts = vec![operations.store_account(&userid).await?];
    }
    Reply::json(&StoreView {
        messages: status.messages,
        messages_max: status.messages_max,
        bytes: status.bytes,
        bytes_max: status.bytes_max,
        overflow: if status.drops_oldest { "drop_oldest" } else { "refuse" }.into(),
        evicted: status.evicted,
        delayed: status.delayed,
        largest: status.largest.into_iter().map(Into::into).collect(),
        oldest: status.oldest.into_iter().map(Into::into).collect(),
        accounts: status.accounts.into_iter().map(Into::into).collect(),
        account_bytes_max: status.account_bytes_max,
        input_messages_max: status.input_messages_max,
        input_bytes_max: status.input_bytes_max,
    })
}

impl From<StoreAccount> for AccountView {
    fn from(account: StoreAccount) -> Self {
        let StoreAccount { userid, memory_bytes, input_messages, input_bytes, queued_messages, queued_bytes, .. } =
            account;
        Self { userid, memory_bytes, input_messages, input_bytes, queued_messages, queued_bytes }
    }
}

impl From<StoredQueue> for QueueView {
    fn from(queue: StoredQueue) -> Self {
        let StoredQueue { kind, name, username, messages, bytes, oldest_at, is_online, is_backend, .. } = queue;
        Self { kind: kind.into(), name, username, messages, bytes, oldest_at, online: is_online, backend: is_backend }
    }
}
