//! `GET /api/v1/sessions/{clientid}`: why a client gets no messages.

use ciqadamq_api as api;
use ciqadamq_core::{ClientHistory, Inspection};
use salvo::Depot;
use salvo::oapi::endpoint;

use super::permissions::Actor;
use crate::app::Call;
use crate::error::ApiError;
use crate::reply::{Answer, Reply};

/// Diagnose a client
///
/// Each node remembers recent drops, denials and disconnects in memory, also after the session has ended. 404 if there is
/// neither a session nor such a record.
#[endpoint(
    operation_id = "read_session", tags("sessions"),
    parameters(("clientid" = String, Path, description = "percent-encoded, `/` as `%2F`")),
    responses((status_code = 200, description = "the diagnosis", body = api::Diagnosis))
)]
pub(crate) async fn read_session(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let Inspection { session, filters, history, unreachable, disconnect_code, username, stuck } =
        call.operations()?.inspect(&call.parameter).await;
    if session.is_none() && stuck.is_none() && history == ClientHistory::default() {
        return Err(ApiError::no_such_session());
    }
    // The rest of the diagnosis is useful while the directory is unavailable.
    let actor = username.and_then(|username| Actor::find(call, &username, &call.parameter).ok().flatten());
    let permitted = actor.and_then(|actor| actor.permitted(&call.app, &call.parameter));
    let code = disconnect_code.unwrap_or_else(|| "unknown".into());
    Reply::json(&api::Diagnosis {
        clientid: call.parameter.clone(),
        session: session.map(Into::into),
        filters: filters.into_iter().map(|(filter, qos)| api::Subscription { filter, qos }).collect(),
        dropped: history.dropped,
        denials: history.denials.into_iter().map(Into::into).collect(),
        permitted,
        last_disconnect: history.last_disconnect.map(|(at, reason)| api::Disconnect { at, code, reason }),
        stuck: stuck.map(Into::into),
        unreachable_nodes: unreachable,
    })
}
