//! `/api/v1/groups`: the groups of shared subscriptions, and their backlogs.

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, Page, excerpt};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;

use super::queues::{audited_change, read_query};
use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

const LIMIT_DEFAULT: usize = 100;

/// List the groups of shared subscriptions
#[endpoint(
    operation_id = "list_groups", tags("sessions"),
    parameters(
        ("after" = Option<String>, Query, description = "only groups that sort after this `NAME/FILTER`"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::GroupList))
)]
pub(crate) async fn list_groups(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let limit = query.limit()?.unwrap_or(LIMIT_DEFAULT);
    let after = query.take("after").filter(|after| !after.is_empty());
    if after.as_ref().is_some_and(|after| !after.contains('/')) {
        return Err(ApiError::invalid("after".into(), "must be NAME/FILTER, as in `next`"));
    }
    let Page { items, next, .. } = call.operations()?.shared_groups(after.as_deref(), limit).await?;
    Reply::json(&api::GroupList { groups: items.into_iter().map(Into::into).collect(), next })
}

/// Show a group's members, and how it can lose messages
#[endpoint(
    operation_id = "read_group", tags("sessions"),
    parameters(("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "the group", body = api::QueueUse))
)]
pub(crate) async fn read_group(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let (name, filter) = split_group(&call.parameter)?;
    let details = call.operations()?.group_details(name, filter).await?.ok_or_else(no_such_group)?;
    Reply::json(&api::QueueUse::from(details))
}

/// List the messages that wait in a group
///
/// Messages that a member has taken are not listed. Pages go by position, so they shift when the backlog changes.
#[endpoint(
    operation_id = "list_group_messages", tags("sessions"),
    parameters(
        ("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`"),
        ("payloads" = Option<bool>, Query, description = "include the payloads; needs the management token, and is audited"),
        ("after" = Option<u32>, Query, description = "the number of messages to skip"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::QueuedMessageList))
)]
pub(crate) async fn list_group_messages(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let wanted = read_query(call, req)?;
    let (name, filter) = split_group(&call.parameter)?;
    let page = call.operations()?.read_group(name, filter, wanted).await?.ok_or_else(no_such_group)?;
    if wanted.with_payloads {
        let group = excerpt(&call.parameter);
        let count = page.messages.len();
        tracing::info!(target: AUDIT, event = "payloads_read", group, count, by = call.by, peer = call.peer(), "queued payloads read");
    }
    Reply::json(&api::QueuedMessageList::new(page, wanted))
}

/// Discard the messages that wait in a group
///
/// Its members and the messages that they have taken stay. After 503, the messages may be gone.
#[endpoint(
    operation_id = "purge_group_messages", tags("sessions"),
    parameters(("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "purged", body = api::Purged))
)]
pub(crate) async fn purge_group_messages(depot: &mut Depot) -> Answer {
    let purged = audited_change(depot, |call| async move {
        let (name, filter) = split_group(&call.parameter)?;
        let outcome = call.operations()?.purge_group(name, filter).await;
        if !matches!(outcome, Ok(None)) {
            let count = outcome.as_ref().ok().copied().flatten();
            let group = excerpt(&call.parameter);
            tracing::info!(target: AUDIT, event = "queue_purged", group, count, by = call.by, peer = call.peer(), "group's backlog purged");
        }
        outcome?.ok_or_else(no_such_group)
    });
    Reply::json(&api::Purged { purged: purged.await? })
}

/// Also takes a group as clients subscribe to it, with `$share/` before it.
fn split_group(text: &str) -> Result<(&str, &str), ApiError> {
    text.strip_prefix("$share/").unwrap_or(text).split_once('/').ok_or_else(no_such_group)
}

fn no_such_group() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "no such group; name it as NAME/FILTER")
}
