//! `/api/v1/sessions/{clientid}/messages`: what waits for a session.

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, ApiScope, QueueQuery, excerpt};
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

const LIMIT_DEFAULT: usize = 100;

/// List the messages that wait for a session
///
/// An offline session's unacknowledged messages come first. Those of a connected client are not listed. Pages go by
/// position, so they shift when the queue changes. A page ends early at about 4 MiB of messages.
#[endpoint(
    operation_id = "list_messages", tags("sessions"),
    parameters(
        ("clientid" = String, Path, description = "percent-encoded, `/` as `%2F`"),
        ("payloads" = Option<bool>, Query, description = "include the payloads; needs the scope `admin`, and is audited"),
        ("after" = Option<u32>, Query, description = "the number of messages to skip"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::QueuedMessageList))
)]
pub(crate) async fn list_messages(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let wanted = read_query(call, req)?;
    let page = call.operations()?.read_queue(&call.parameter, wanted).await?.ok_or_else(ApiError::no_such_session)?;
    if wanted.with_payloads {
        let client_id = excerpt(&call.parameter);
        let count = page.messages.len();
        tracing::info!(target: AUDIT, event = "payloads_read", client_id, count, by = call.by, peer = call.peer(), "queued payloads read");
    }
    Reply::json(&api::QueuedMessageList::new(page, wanted))
}

/// Discard the messages that wait for a session
///
/// The session, its subscriptions and its QoS 2 exchanges stay, and so do a connected client's unacknowledged messages.
/// After 503, some messages may be gone.
#[endpoint(
    operation_id = "purge_messages", tags("sessions"),
    parameters(("clientid" = String, Path, description = "percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "purged", body = api::Purged))
)]
pub(crate) async fn purge_messages(depot: &mut Depot) -> Answer {
    let purged = audited_change(depot, |call| async move {
        let outcome = call.operations()?.purge_queue(&call.parameter).await;
        if !matches!(outcome, Ok(None)) {
            // After a failure the count is unknown, but messages may be gone.
            let count = outcome.as_ref().ok().copied().flatten();
            let client_id = excerpt(&call.parameter);
            tracing::info!(target: AUDIT, event = "queue_purged", client_id, count, by = call.by, peer = call.peer(), "queue purged");
        }
        outcome?.ok_or_else(ApiError::no_such_session)
    });
    Reply::json(&api::Purged { purged: purged.await? })
}

/// Discards messages in a task, so that a caller that hangs up cannot separate that from its audit event.
pub(crate) async fn audited_change<T, F>(depot: &mut Depot, change: impl FnOnce(Call) -> F) -> Result<T, ApiError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, ApiError>> + Send + 'static,
{
    let call = Call::of(depot)?.clone();
    let busy = |_| ApiError::unavailable("too many changes are in progress; nothing was changed");
    let permit = call.app.changes.clone().try_acquire_owned().map_err(busy)?;
    let changing = change(call);
    let task = tokio::spawn(async move {
        let _permit = permit;
        changing.await
    });
    task.await.map_err(|_| ApiError::internal("a change was interrupted"))?
}

pub(crate) fn read_query(call: &Call, req: &Request) -> Result<QueueQuery, ApiError> {
    let mut query = Query::of(req)?;
    let skip = query.take("after").map_or(Ok(0), |text| text.parse::<u32>());
    let wanted = QueueQuery {
        skip: skip.map_err(|_| ApiError::invalid("after".into(), "must be a number of messages"))? as usize,
        limit: query.limit()?.unwrap_or(LIMIT_DEFAULT),
        with_payloads: query.boolean("payloads")?.unwrap_or(false),
    };
    if wanted.with_payloads {
        call.require(ApiScope::Admin, "reading payloads")?;
    }
    Ok(wanted)
}
