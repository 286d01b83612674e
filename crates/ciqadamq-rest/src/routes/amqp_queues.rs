//! `/api/v1/queues`: the named queues of AMQP clients.

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, Destination, Page, QueueError, QueueRequest, Queues, excerpt};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;

use super::amqp_exchanges;
use super::queues::read_query;
use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

pub(crate) const LIMIT_DEFAULT: usize = 100;

/// List AMQP queues
#[endpoint(
    operation_id = "list_queues", tags("queues"),
    parameters(
        ("after" = Option<String>, Query, description = "only names that sort after this one"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::QueueList))
)]
pub(crate) async fn list_queues(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let limit = query.limit()?.unwrap_or(LIMIT_DEFAULT);
    let after = query.take("after").unwrap_or_default();
    let Page { items, next, .. } = queues(call)?.list_queues(&after, limit);
    Reply::json(&api::QueueList { queues: items.into_iter().map(Into::into).collect(), next })
}

/// Show an AMQP queue and its bindings
#[endpoint(
    operation_id = "read_queue", tags("queues"),
    parameters(("name" = String, Path, description = "percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "the queue", body = api::QueueDetails))
)]
pub(crate) async fn read_queue(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let queues = queues(call)?;
    let queue = queues.queue(&call.parameter).ok_or(QueueError::NotFound)?;
    let destination = Destination::Queue(call.parameter.as_str().into());
    let all = queues.exchanges().bindings_to(&destination);
    let others = all.iter().filter(|binding| !binding.is_plain());
    let other_bindings = others.map(|binding| api::Binding::new(&destination, binding)).collect();
    let binding_keys = queues.bindings(&call.parameter);
    // The counts and the bindings are useful without the details.
    let details = call.operations()?.named_queue_details(&call.parameter).await.ok().flatten().map(Into::into);
    Reply::json(&api::QueueDetails { queue: queue.into(), details, binding_keys, other_bindings })
}

/// List the messages that wait in an AMQP queue
///
/// Unacknowledged messages are not listed. Pages go by position, so they shift when the queue changes.
#[endpoint(
    operation_id = "list_queue_messages", tags("queues"),
    parameters(
        ("name" = String, Path, description = "percent-encoded, `/` as `%2F`"),
        ("payloads" = Option<bool>, Query, description = "include the payloads; needs the scope `admin`, and is audited"),
        ("after" = Option<u32>, Query, description = "the number of messages to skip"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::QueuedMessageList))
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
    Reply::json(&api::QueuedMessageList::new(page, wanted))
}

/// Discard the messages that wait in an AMQP queue
///
/// Unacknowledged messages stay. After 503, the messages may be gone.
#[endpoint(
    operation_id = "purge_queue", tags("queues"),
    parameters(("name" = String, Path, description = "percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "purged", body = api::Purged))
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
    responses((status_code = 200, description = "deleted", body = api::Purged))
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
        let outcome = queues(&call)?.change_queue(None, &call.parameter, request).await;
        if matches!(outcome, Ok(_) | Err(QueueError::Unavailable(_))) {
            // After a failure the count is unknown, but messages may be gone.
            let count = outcome.as_ref().ok().map(|reply| reply.messages);
            let queue = excerpt(&call.parameter);
            tracing::info!(target: AUDIT, event = "queue_changed", queue, action, count, by = call.by, peer = call.peer(), "queue changed");
        }
        outcome.map_err(ApiError::from)
    });
    let reply = task.await.map_err(|_| ApiError::internal("a change of a queue was interrupted"))??;
    Reply::json(&api::Purged { purged: reply.messages.try_into().unwrap_or(usize::MAX) })
}

pub(crate) fn queues(call: &Call) -> Result<&dyn Queues, ApiError> {
    Ok(call.operations()?.queues())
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
