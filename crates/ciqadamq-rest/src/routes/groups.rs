//! `/api/v1/groups`: the groups of shared subscriptions, and their backlogs.

use std::num::NonZeroU32;

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, DeclareOutcome, OperationError, Operations, Page, QueueQuery, excerpt};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;

use super::queues::{audited_change, read_query};
use crate::app::Call;
use crate::body::read_optional_object;
use crate::error::ApiError;
use crate::json::Object;
use crate::query::{LIMIT_MAX, Query};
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

/// List the groups that would end with a user's sessions
///
/// These are up to 1,000 undeclared groups that have no member of another user. A change that ends the user's sessions
/// discards their messages.
#[endpoint(
    operation_id = "list_groups_of_user", tags("users"),
    parameters(
        ("username" = String, Path, description = "percent-encoded"),
        ("keep_sessions" = Option<bool>, Query, description = "only those that end although the persistent sessions stay"),
    ),
    responses((status_code = 200, description = "the groups", body = api::GroupList))
)]
pub(crate) async fn list_groups_of_user(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let keep_sessions = Query::of(req)?.boolean("keep_sessions")?.unwrap_or(false);
    call.user(&call.parameter)?.ok_or_else(ApiError::no_such_user)?;
    let groups = call.operations()?.groups_ending_with(&call.parameter, keep_sessions, LIMIT_MAX).await?;
    Reply::json(&api::GroupList { groups: groups.into_iter().map(Into::into).collect(), next: None })
}

/// Declare a group
///
/// A declared group keeps its messages until somebody deletes it. It needs no member, ignores `mqtt.message_expiry_secs`,
/// and admits only trusted logins. An existing group keeps its members, and its messages within the new limits. The
/// response counts the others. The request can be repeated, and needs no body.
///
/// With `work`, the group is a work queue: it keeps each sender's order, and retries and parks failed messages.
///
/// 409 while a login that is not trusted is a member, and 503 before cluster version 7, or 8 for `work`; in both cases
/// nothing was changed.
#[endpoint(
    operation_id = "declare_group", tags("sessions"),
    parameters(("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`")),
    request_body = Option<api::DeclareGroup>,
    responses(
        (status_code = 200, description = "it was declared already, and has these limits now", body = api::DeclaredGroup),
        (status_code = 201, description = "declared", body = api::DeclaredGroup),
    )
)]
pub(crate) async fn declare_group(req: &mut Request, depot: &mut Depot) -> Answer {
    let config = &Call::of(depot)?.app.config;
    let body = read_optional_object(req, config.body_bytes_max, config.request_timeout).await?;
    let limits = body.map(|body| read_limits(body.object()?)).transpose()?.unwrap_or_default();
    let change = audited_change(depot, move |call| async move {
        let malformed = |_| ApiError::invalid("group".into(), "must be NAME/FILTER");
        let (name, filter) = split_group(&call.parameter).map_err(malformed)?;
        let mut declared = preview(call.operations()?, name, filter, limits).await?;
        let work = limits.work.map(api::DeclareWork::settings);
        let outcome = match work {
            Some(settings) => call.operations()?.declare_work_queue(name, filter, limits.into(), settings).await,
            None => call.operations()?.declare_group(name, filter, limits.into()).await,
        };
        if !matches!(outcome, Ok(DeclareOutcome::UntrustedMember(_)) | Err(OperationError::Invalid { .. })) {
            let group = excerpt(&call.parameter);
            let api::DeclaredGroup { messages_max, age_max_secs, discarded, .. } = declared;
            let is_confirmed = outcome.is_ok();
            tracing::info!(
                target: AUDIT, event = "group_changed", group, action = "declare", messages_max, age_max_secs,
                work = work.map(|settings| settings.is_some()),
                count = discarded, is_confirmed, by = call.by, peer = call.peer(), "group changed"
            );
        }
        let outcome = outcome?;
        declared.work =
            call.operations()?.group_details(name, filter).await?.and_then(|details| details.work).map(Into::into);
        match outcome {
            DeclareOutcome::UntrustedMember(client_id) => Err(untrusted_member(client_id.as_deref())),
            DeclareOutcome::Declared => Ok((StatusCode::CREATED, declared)),
            _ => Ok((StatusCode::OK, declared)),
        }
    });
    let (status, declared) = change.await?;
    Ok(Reply::json(&declared)?.with_status(status))
}

/// Delete a group with its messages
///
/// The group need not be declared. Its members lose their subscriptions, and the connected ones are disconnected. This
/// needs cluster version 7. After 503, the group may be gone.
#[endpoint(
    operation_id = "delete_group", tags("sessions"),
    parameters(("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "deleted", body = api::Purged))
)]
pub(crate) async fn delete_group(depot: &mut Depot) -> Answer {
    let purged = audited_change(depot, |call| async move {
        let (name, filter) = split_group(&call.parameter)?;
        let outcome = call.operations()?.delete_group(name, filter).await;
        if !matches!(outcome, Ok(None)) {
            let group = excerpt(&call.parameter);
            let count = outcome.as_ref().ok().copied().flatten();
            let is_confirmed = outcome.is_ok();
            tracing::info!(
                target: AUDIT, event = "group_changed", group, action = "delete", count, is_confirmed, by = call.by,
                peer = call.peer(), "group changed"
            );
        }
        outcome?.ok_or_else(no_such_group)
    });
    Reply::json(&api::Purged { purged: purged.await? })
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
        ("payloads" = Option<bool>, Query, description = "include the payloads; needs the scope `admin`, and is audited"),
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
/// Its members and the messages that they have taken stay. An HTTP group also discards those that it is sending.
/// After 503, the messages may be gone.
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

/// What the limits will do to the messages that wait now.
async fn preview(
    operations: &dyn Operations,
    name: &str,
    filter: &str,
    limits: api::DeclareGroup,
) -> Result<api::DeclaredGroup, OperationError> {
    if !limits.has_limit() {
        return Ok(limits.applied_to(0, None));
    }
    let earlier = operations.group_details(name, filter).await?.and_then(|details| details.declaration);
    let waiting = operations.read_group(name, filter, QueueQuery::default()).await?.map_or(0, |page| page.total);
    Ok(limits.applied_to(waiting, earlier.map(Into::into)))
}

fn read_limits(mut object: Object) -> Result<api::DeclareGroup, ApiError> {
    let limits = api::DeclareGroup {
        messages_max: read_positive(&mut object, "messages_max")?,
        age_max_secs: read_positive(&mut object, "age_max_secs")?,
        work: read_work(&mut object)?,
    };
    object.finish()?;
    Ok(limits)
}

fn read_work(declaration: &mut Object) -> Result<Option<api::DeclareWork>, ApiError> {
    if declaration.is_boolean("work") {
        return Ok(declaration.boolean("work")?.map(api::DeclareWork::Switch));
    }
    let Some(mut work) = declaration.object("work")? else { return Ok(None) };
    let settings = api::WorkSettings::new(
        work.boolean("ordered")?,
        read_positive(&mut work, "ack_wait_secs")?,
        read_positive(&mut work, "park_after_secs")?,
    );
    work.finish()?;
    Ok(Some(api::DeclareWork::Settings(settings)))
}

fn read_positive(object: &mut Object, key: &'static str) -> Result<Option<NonZeroU32>, ApiError> {
    let number = object.number(key, 1, u32::MAX.into())?;
    Ok(number.and_then(|number| NonZeroU32::new(u32::try_from(number).ok()?)))
}

fn untrusted_member(client_id: Option<&str>) -> ApiError {
    let member =
        client_id.map_or_else(|| "a member".into(), |client_id| format!("the member {:?}", excerpt(client_id)));
    let error = format!(
        "{member} was not trusted at its last login; end its session, or add its user to limits.trusted_users and let \
         it connect again. Nothing was changed"
    );
    ApiError::new(StatusCode::CONFLICT, error)
}

/// Also takes a group as clients subscribe to it, with `$share/` before it.
pub(super) fn split_group(text: &str) -> Result<(&str, &str), ApiError> {
    text.strip_prefix("$share/").unwrap_or(text).split_once('/').ok_or_else(no_such_group)
}

fn no_such_group() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "no such group; name it as NAME/FILTER")
}
