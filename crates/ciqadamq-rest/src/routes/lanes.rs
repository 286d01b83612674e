//! `/api/v1/groups/{group}/lanes`: the senders that wait in a work queue.

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, LaneChoice, OperationError, WorkLane, excerpt};
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use super::failed_messages::no_such_queue;
use super::groups::split_group;
use super::queues::audited_change;
use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

const LIMIT_DEFAULT: usize = 100;

/// List the lanes of a work queue that wait because of a failure
///
/// A lane has the messages of one sender, or the events and the backend's messages on one topic.
#[endpoint(
    operation_id = "list_lanes", tags("sessions"),
    parameters(
        ("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`"),
        ("sender" = Option<String>, Query, description = "only the lane of this userid, also if it has no failure"),
        ("id" = Option<String>, Query, pattern = "^[0-9a-f]{16}$", description = "only this lane"),
        ("after" = Option<String>, Query, pattern = "^[0-9a-f]{16}$", description = "only lanes whose ids sort after this one"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::LaneList))
)]
pub(crate) async fn list_lanes(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let only = read_choice(&mut query)?;
    let after = read_id(&mut query, "after")?;
    let limit = query.limit()?.unwrap_or(LIMIT_DEFAULT);
    let (name, filter) = split_group(&call.parameter)?;
    let page = call.operations()?.read_lanes(name, filter, only.as_ref(), after, limit).await?;
    Reply::json(&api::LaneList::from(page.ok_or_else(no_such_queue)?))
}

/// End the waits of a work queue's lanes
///
/// The request needs no body, and cluster version 9.
#[endpoint(
    operation_id = "resume_lanes", tags("sessions"),
    parameters(
        ("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`"),
        ("sender" = Option<String>, Query, description = "only the lane of this userid; default all"),
        ("id" = Option<String>, Query, pattern = "^[0-9a-f]{16}$", description = "only this lane"),
    ),
    responses((status_code = 200, description = "resumed", body = api::Resumed))
)]
pub(crate) async fn resume_lanes(req: &mut Request, depot: &mut Depot) -> Answer {
    let only = read_choice(&mut Query::of(req)?)?;
    let change = audited_change(depot, move |call| async move {
        let (name, filter) = split_group(&call.parameter)?;
        let outcome = call.operations()?.resume_lanes(name, filter, only.as_ref()).await;
        audit(&call, "resume_lanes", only.as_ref(), outcome)
    });
    Reply::json(&api::Resumed { resumed: change.await? })
}

/// Delete all messages of one lane
///
/// This includes its failing and parked messages. A worker that has one of them now may still handle it. The request needs
/// `sender` or `id`, and cluster version 9. After 503, the messages may be gone.
#[endpoint(
    operation_id = "empty_lane", tags("sessions"),
    parameters(
        ("group" = String, Path, description = "`NAME/FILTER`, percent-encoded, `/` as `%2F`"),
        ("sender" = Option<String>, Query, description = "the lane of this userid"),
        ("id" = Option<String>, Query, pattern = "^[0-9a-f]{16}$", description = "this lane"),
    ),
    responses((status_code = 200, description = "deleted", body = api::Purged))
)]
pub(crate) async fn empty_lane(req: &mut Request, depot: &mut Depot) -> Answer {
    let lane = read_choice(&mut Query::of(req)?)?;
    let lane =
        lane.ok_or_else(|| ApiError::invalid("sender".into(), "is missing; name one lane by sender or by id"))?;
    let change = audited_change(depot, move |call| async move {
        let (name, filter) = split_group(&call.parameter)?;
        let outcome = call.operations()?.empty_lane(name, filter, &lane).await;
        audit(&call, "empty_lane", Some(&lane), outcome)
    });
    Reply::json(&api::Purged { purged: change.await? })
}

fn audit(
    call: &Call,
    action: &str,
    lane: Option<&LaneChoice>,
    outcome: Result<Option<usize>, OperationError>,
) -> Result<usize, ApiError> {
    if !matches!(outcome, Ok(None)) {
        let group = excerpt(&call.parameter);
        let lane = lane.map(|lane| match lane {
            LaneChoice::Id(id) => WorkLane::name(*id),
            LaneChoice::Sender(userid) => excerpt(userid).to_string(),
        });
        let count = outcome.as_ref().ok().copied().flatten();
        let is_confirmed = outcome.is_ok();
        tracing::info!(
            target: AUDIT, event = "group_changed", group, action, lane, count, is_confirmed, by = call.by,
            peer = call.peer(), "group changed"
        );
    }
    outcome?.ok_or_else(no_such_queue)
}

fn read_choice(query: &mut Query) -> Result<Option<LaneChoice>, ApiError> {
    match (query.take("sender"), read_id(query, "id")?) {
        (Some(_), Some(_)) => Err(ApiError::invalid("id".into(), "cannot be given with sender")),
        (Some(sender), None) if sender.is_empty() => Err(ApiError::invalid("sender".into(), "is empty")),
        (Some(sender), None) => Ok(Some(LaneChoice::Sender(sender))),
        (None, id) => Ok(id.map(LaneChoice::Id)),
    }
}

fn read_id(query: &mut Query, key: &str) -> Result<Option<u64>, ApiError> {
    let id = query.take(key).map(|text| u64::from_str_radix(&text, 16)).transpose();
    id.map_err(|_| ApiError::invalid(key.into(), "must be the id of a lane"))
}
