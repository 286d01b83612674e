//! `/api/v1/groups/{group}/failed`: the failing and the parked messages of a work queue.

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, FailedAction, FailedState, excerpt};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;

use super::groups::split_group;
use super::queues::{audited_change, read_query};
use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

/// List the failing or the parked messages of a work queue
///
/// Pages go by position, so they shift when the list changes.
#[endpoint(
    operation_id = "list_failed_messages", tags("sessions"),
    parameters(
        ("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`"),
        ("state" = Option<String>, Query, pattern = "^(failing|parked)$", description = "`failing`, or `parked` (default)"),
        ("payloads" = Option<bool>, Query, description = "include the payloads; needs the scope `admin`, and is audited"),
        ("after" = Option<u32>, Query, description = "the number of messages to skip"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::FailedMessageList))
)]
pub(crate) async fn list_failed_messages(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let wanted = read_query(call, req)?;
    let state = read_state(&mut Query::of(req)?)?;
    let (name, filter) = split_group(&call.parameter)?;
    let page = call.operations()?.read_failed(name, filter, state, wanted).await?.ok_or_else(no_such_queue)?;
    if wanted.with_payloads {
        let group = excerpt(&call.parameter);
        let count = page.messages.len();
        tracing::info!(target: AUDIT, event = "payloads_read", group, count, by = call.by, peer = call.peer(), "queued payloads read");
    }
    Reply::json(&api::FailedMessageList::new(page, wanted))
}

/// Try failing or parked messages again now
///
/// A parked message goes ahead of its sender's waiting ones, and is parked again if it fails. The request needs no body.
#[endpoint(
    operation_id = "retry_failed_messages", tags("sessions"),
    parameters(
        ("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`"),
        ("state" = Option<String>, Query, pattern = "^(failing|parked)$", description = "`failing`, or `parked` (default)"),
        ("id" = Option<u64>, Query, description = "only this message; default all in that state"),
    ),
    responses((status_code = 200, description = "retried", body = api::Retried))
)]
pub(crate) async fn retry_failed_messages(req: &mut Request, depot: &mut Depot) -> Answer {
    Reply::json(&api::Retried { retried: handle(Query::of(req)?, depot, FailedAction::Retry).await? })
}

/// Delete failing or parked messages
///
/// During an outage, good messages fail too. After 503, the messages may be gone.
#[endpoint(
    operation_id = "delete_failed_messages", tags("sessions"),
    parameters(
        ("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`"),
        ("state" = Option<String>, Query, pattern = "^(failing|parked)$", description = "`failing`, or `parked` (default)"),
        ("id" = Option<u64>, Query, description = "only this message; default all in that state"),
    ),
    responses((status_code = 200, description = "deleted", body = api::Purged))
)]
pub(crate) async fn delete_failed_messages(req: &mut Request, depot: &mut Depot) -> Answer {
    Reply::json(&api::Purged { purged: handle(Query::of(req)?, depot, FailedAction::Delete).await? })
}

async fn handle(mut query: Query, depot: &mut Depot, action: FailedAction) -> Result<usize, ApiError> {
    let state = read_state(&mut query)?;
    let id = query.take("id").map(|text| text.parse::<u64>()).transpose();
    let id = id.map_err(|_| ApiError::invalid("id".into(), "must be the id of a message"))?;
    let change = audited_change(depot, move |call| async move {
        let (name, filter) = split_group(&call.parameter)?;
        let outcome = call.operations()?.handle_failed(name, filter, state, id, action).await;
        if !matches!(outcome, Ok(None)) {
            let group = excerpt(&call.parameter);
            let action = if action == FailedAction::Retry { "retry_messages" } else { "delete_messages" };
            let count = outcome.as_ref().ok().copied().flatten();
            let is_confirmed = outcome.is_ok();
            tracing::info!(
                target: AUDIT, event = "group_changed", group, action, state = state.as_str(), id, count, is_confirmed,
                by = call.by, peer = call.peer(), "group changed"
            );
        }
        outcome?.ok_or_else(no_such_queue)
    });
    match change.await? {
        0 if id.is_some() => {
            Err(ApiError::new(StatusCode::NOT_FOUND, format!("no {} message has this id", state.as_str())))
        }
        count => Ok(count),
    }
}

fn read_state(query: &mut Query) -> Result<FailedState, ApiError> {
    match query.take("state").as_deref() {
        Some("failing") => Ok(FailedState::Failing),
        Some("parked") | None => Ok(FailedState::Parked),
        Some(_) => Err(ApiError::invalid("state".into(), "must be `failing` or `parked`")),
    }
}

pub(super) fn no_such_queue() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "no such work queue; name it as NAME/FILTER")
}
