//! `POST /api/v1/presence`: which users are online.

use ciqadamq_api as api;
use ciqadamq_core::UserPresence;
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::body::read_large_object;
use crate::error::ApiError;
use crate::json::Object;
use crate::reply::{Answer, Reply};

const USERIDS_MAX: usize = 1000;
/// Room for the most and longest userids, with indentation.
const BODY_BYTES_MAX: usize = 256 << 10;

/// Ask which users are online
///
/// An unknown userid is offline. 503 if the node has no quorum.
#[endpoint(
    operation_id = "query_presence", tags("users"),
    request_body = api::PresenceQuery,
    responses((status_code = 200, description = "an entry for each userid", body = api::PresenceList))
)]
pub(crate) async fn query_presence(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let (body, _permit) = read_large_object(req, &call.app, BODY_BYTES_MAX).await?;
    let query = read_query(body.object()?)?;
    let found = call.operations()?.presence(&query.userids).await?;
    let view = |UserPresence { online, devices, last_seen, .. }| api::Presence { online, devices, last_seen };
    Reply::json(&api::PresenceList { presence: query.userids.into_iter().zip(found.into_iter().map(view)).collect() })
}

fn read_query(mut object: Object) -> Result<api::PresenceQuery, ApiError> {
    let userids = object.required_strings("userids", USERIDS_MAX)?;
    object.finish()?;
    Ok(api::PresenceQuery { userids })
}
