//! `/api/v1/queues`: the named queues of AMQP clients.

use ciqadamq_core::{
    AUDIT, Destination, Page, QueueDeclaration, QueueError, QueueRequest, QueueStatus, Queues, excerpt,
};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::{ToSchema, endpoint};
use serde::Serialize;

use crate::amqp_exchanges::{self, BindingView};
use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::queue_details::UseView;
use crate::queues::{MessageList, Purged, read_query};
use crate::reply::{Answer, Reply};

pub(crate) const LIMIT_DEFAULT: usize = 100;

/// A queue with the limits that are in force, from its arguments and its policies.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = Queue))]
struct QueueView {
    name: String,
    /// messages that wait for a consumer
    ready: u64,
    /// their stored size
    ready_bytes: u64,
    /// messages that consumers have and have not acknowledged
    unacknowledged: u64,
    /// consumers on all nodes
    consumers: u32,
    /// the number of its bindings
    bindings: usize,
    /// `x-queue-type`: `classic` or `quorum`; both are replicated and stored
    kind: &'static str,
    /// as declared; every queue is stored
    durable: bool,
    /// it belongs to one connection, and ends with it
    exclusive: bool,
    /// it ends with its last consumer
    auto_delete: bool,
    /// `x-message-ttl`
    message_ttl_millis: Option<u64>,
    /// `x-max-length`
    messages_max: Option<u64>,
    /// `x-max-length-bytes`
    bytes_max: Option<u64>,
    /// a full queue refuses a new message instead of dropping the oldest
    rejects_publish: bool,
    /// `x-expires`
    expires_millis: Option<u64>,
    /// `x-delivery-limit`
    delivery_limit: Option<u64>,
    /// `x-dead-letter-exchange`; `amq.default` for the default exchange
    dead_letter_exchange: Option<String>,
    /// `x-dead-letter-routing-key`
    dead_letter_key: Option<String>,
    /// the name of the policy that applies to it
    policy: Option<String>,
    /// the same for an operator policy
    operator_policy: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = QueueList))]
struct QueueList {
    /// sorted by name
    queues: Vec<QueueView>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = QueueDetails))]
struct QueueDetails {
    queue: QueueView,
    /// null while the node is starting
    details: Option<UseView>,
    /// the keys of its bindings to the MQTT exchange that have no arguments
    binding_keys: Vec<String>,
    other_bindings: Vec<BindingView>,
}

/// List AMQP queues
#[endpoint(
    operation_id = "list_queues", tags("queues"),
    parameters(
        ("after" = Option<String>, Query, description = "only names that sort after this one"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = QueueList))
)]
pub(crate) async fn list_queues(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let limit = query.limit()?.unwrap_or(LIMIT_DEFAULT);
    let after = query.take("after").unwrap_or_default();
    let Page { items, next, .. } = queues(call)?.list_queues(&after, limit);
    Reply::json(&QueueList { queues: items.into_iter().map(Into::into).collect(), next })
}

/// Show an AMQP queue and its bindings
#[endpoint(
    operation_id = "read_queue", tags("queues"),
    parameters(("name" = String, Path, description = "percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "the queue", body = QueueDetails))
)]
pub(crate) async fn read_queue(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let queues = queues(call)?;
    let queue = queues.queue(&call.parameter).ok_or(QueueError::NotFound)?;
    let destination = Destination::Queue(call.parameter.as_str().into());
    let all = queues.exchanges().map(|exchanges| exchanges.bindings_to(&destination)).unwrap_or_default();
    let others = all.iter().filter(|binding| !binding.is_plain());
    let other_bindings = others.map(|binding| BindingView::new(&destination, binding)).collect();
    let binding_keys = queues.bindings(&call.parameter);
    // The counts and the bindings are useful without the details.
    let details = call.operations()?.named_queue_details(&call.parameter).await.ok().flatten().map(Into::into);
    Reply::json(&QueueDetails { queue: queue.into(), details, binding_keys, other_bindings })
}

/// List the messages that wait in an AMQP queue
///
/// Unacknowledged messages are not listed. Pages go by position, so they shift when the queue changes.
#[endpoint(
    operation_id = "list_queue_messages", tags("queues"),
    parameters(
        ("name" = String, Path, description = "percent-encoded, `/` as `%2F`"),
        ("payloads" = Option<bool>, Query, description = "include the payloads; needs the management token, and is audited"),
        ("after" = Option<u32>, Query, description = "the number of messages to skip"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = MessageList))
)]
pub(crate) async fn list_queue_messages(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let wanted = read_query(call, req)?;
    let page = call.operations()?.read_named_queue(&call.parameter, wanted).await?.ok_or(QueueError::NotFound)?;
    if wanted.with_payloads {
        let queue = excerpt(&call.parameter);
        let count = page.messages.len();
        tracing::info!(target: AUDIT, event = "payloads_read", queue, count, by = call.by, peer = call.peer(), "queued payloads read");
    }
    Reply::json(&MessageList::new(page, wanted))
}

/// Discard the messages that wait in an AMQP queue
///
/// Unacknowledged messages stay. After 503, the messages may be gone.
#[endpoint(
    operation_id = "purge_queue", tags("queues"),
    parameters(("name" = String, Path, description = "percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "purged", body = Purged))
)]
pub(crate) async fn purge_queue(depot: &mut Depot) -> Answer {
    discard(Call::of(depot)?.clone(), "purge", QueueRequest::Purge).await
}

/// Delete an AMQP queue with its messages and bindings
///
/// Its consumers are cancelled. After 503, the queue may be gone.
#[endpoint(
    operation_id = "delete_queue", tags("queues"),
    parameters(("name" = String, Path, description = "percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "deleted", body = Purged))
)]
pub(crate) async fn delete_queue(depot: &mut Depot) -> Answer {
    discard(Call::of(depot)?.clone(), "delete", QueueRequest::Delete { if_unused: false, if_empty: false }).await
}

async fn discard(call: Call, action: &'static str, request: QueueRequest) -> Answer {
    queues(&call)?.queue(&call.parameter).ok_or(QueueError::NotFound)?;
    let busy = |_| ApiError::unavailable("too many changes are in progress; nothing was changed");
    let permit = call.app.changes.clone().try_acquire_owned().map_err(busy)?;
    // A caller that hangs up must not separate the change from its audit event.
    let task = tokio::spawn(async move {
        let _permit = permit;
        let outcome = queues(&call)?.change_queue(&call.parameter, request).await;
        if matches!(outcome, Ok(_) | Err(QueueError::Unavailable(_))) {
            // After a failure the count is unknown, but messages may be gone.
            let count = outcome.as_ref().ok().map(|reply| reply.messages);
            let queue = excerpt(&call.parameter);
            tracing::info!(target: AUDIT, event = "queue_changed", queue, action, count, by = call.by, peer = call.peer(), "queue changed");
        }
        outcome.map_err(ApiError::from)
    });
    let reply = task.await.map_err(|_| ApiError::internal("a change of a queue was interrupted"))??;
    Reply::json(&Purged { purged: reply.messages.try_into().unwrap_or(usize::MAX) })
}

pub(crate) fn queues(call: &Call) -> Result<&dyn Queues, ApiError> {
    call.operations()?.queues().ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "this broker has no queues"))
}

impl From<QueueError> for ApiError {
    fn from(error: QueueError) -> Self {
        match error {
            QueueError::NotFound => Self::new(StatusCode::NOT_FOUND, "no such queue"),
            QueueError::NoExchange(_) => amqp_exchanges::missing(),
            QueueError::Unavailable(reason) => Self::unavailable(reason),
            other => Self::bad_request(other.to_string()),
        }
    }
}

impl From<QueueStatus> for QueueView {
    fn from(queue: QueueStatus) -> Self {
        let declared = queue.declaration();
        let QueueDeclaration { settings, dead_lettering, .. } = queue.effective.unwrap_or(declared);
        Self {
            name: queue.name,
            ready: queue.ready,
            ready_bytes: queue.ready_bytes,
            unacknowledged: queue.unacknowledged,
            consumers: queue.consumers,
            bindings: queue.bindings,
            kind: settings.kind(),
            durable: settings.is_durable,
            exclusive: settings.is_exclusive,
            auto_delete: settings.is_auto_delete,
            message_ttl_millis: settings.message_ttl_millis,
            messages_max: settings.messages_max,
            bytes_max: settings.bytes_max,
            rejects_publish: settings.rejects_publish,
            expires_millis: settings.expires_millis,
            delivery_limit: settings.delivery_limit,
            dead_letter_exchange: dead_lettering.as_ref().map(|target| target.exchange.resource().into()),
            dead_letter_key: dead_lettering.and_then(|target| target.key).map(Into::into),
            policy: queue.policies.policy.map(Into::into),
            operator_policy: queue.policies.operator_policy.map(Into::into),
        }
    }
}
