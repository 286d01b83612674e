//! `GET /api/v1/store`: how full the session store is, and which queues fill it.

use ciqadamq_core::{StoreStatus, StoredQueue};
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
    /// whether it holds the backend's input, which a full store drops last
    backend: bool,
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
}

/// Show the use of the session store, with its largest and oldest queues
#[endpoint(
    operation_id = "show_store", tags("messages"),
    parameters(("limit" = Option<u32>, Query, minimum = 1, maximum = 100, description = "queues in each list; default 10")),
    responses((status_code = 200, description = "the store", body = StoreView))
)]
pub(crate) async fn show_store(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let limit = Query::of(req)?.number("limit", LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT);
    let StoreStatus {
        messages, messages_max, bytes, bytes_max, drops_oldest, evicted, delayed, largest, oldest, ..
    } = call.operations()?.store_status(limit).await?;
    Reply::json(&StoreView {
        messages,
        messages_max,
        bytes,
        bytes_max,
        overflow: if drops_oldest { "drop_oldest" } else { "refuse" }.into(),
        evicted,
        delayed,
        largest: largest.into_iter().map(Into::into).collect(),
        oldest: oldest.into_iter().map(Into::into).collect(),
    })
}

impl From<StoredQueue> for QueueView {
    fn from(queue: StoredQueue) -> Self {
        let StoredQueue { kind, name, username, messages, bytes, oldest_at, is_online, is_backend, .. } = queue;
        Self { kind: kind.into(), name, username, messages, bytes, oldest_at, online: is_online, backend: is_backend }
    }
}
