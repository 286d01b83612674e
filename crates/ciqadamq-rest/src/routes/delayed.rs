//! `/api/v1/delayed`. The list has no payloads, so the read-only token may see it.

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, DelayedId, DelayedQuery, Page};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;

use super::queues::audited_change;
use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

const LIMIT_DEFAULT: usize = 100;

/// List delayed messages, without payloads
#[endpoint(
    operation_id = "list_delayed", tags("messages"),
    parameters(
        ("username" = Option<String>, Query, description = "only the messages that count against this user"),
        ("after" = Option<String>, Query, description = "only messages that are due after the one with this id"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::DelayedList))
)]
pub(crate) async fn list_delayed(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let invalid = || ApiError::invalid("after".into(), "must be the id of a delayed message, as in `next`");
    let after = query.take("after").filter(|after| !after.is_empty());
    let wanted = DelayedQuery {
        after: after.map(|after| DelayedId::parse(&after).ok_or_else(invalid)).transpose()?,
        limit: query.limit()?.unwrap_or(LIMIT_DEFAULT),
        username: query.take("username"),
    };
    let Page { items, next, .. } = call.operations()?.list_delayed(&wanted).await?;
    Reply::json(&api::DelayedList { delayed: items.into_iter().map(Into::into).collect(), next })
}

/// Cancel a delayed message
#[endpoint(
    operation_id = "cancel_delayed", tags("messages"),
    parameters(("id" = String, Path, description = "from the list of delayed messages")),
    responses((status_code = 204, description = "cancelled"))
)]
pub(crate) async fn cancel_delayed(depot: &mut Depot) -> Answer {
    let not_found = || ApiError::new(StatusCode::NOT_FOUND, "no such delayed message; it may have been published");
    let cancelled = audited_change(depot, move |call| async move {
        let id = DelayedId::parse(&call.parameter).ok_or_else(not_found)?;
        let outcome = call.operations()?.cancel_delayed(id).await;
        if !matches!(outcome, Ok(false)) {
            tracing::info!(target: AUDIT, event = "delayed_cancelled", %id, by = call.by, peer = call.peer(), "delayed message cancelled");
        }
        Ok(outcome?)
    });
    if cancelled.await? { Ok(Reply::no_content()) } else { Err(not_found()) }
}
