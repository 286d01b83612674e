//! `/api/v1/sessions`: lists and ends sessions.

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, Page, SessionControl, SessionDetails, SessionQuery};
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::error::ApiError;
use crate::query::{LIMIT_MAX, Query};
use crate::reply::{Answer, Reply};

/// The default number of sessions on a page.
const LIMIT_DEFAULT: usize = 100;

/// List sessions
///
/// Sorted by client id, at most `limit` at once. There is `next` while there are more: give it as `after`,
/// percent-encoded. One request looks at up to 50,000 sessions, so a page with `next` can be short or empty.
#[endpoint(
    operation_id = "list_sessions", tags("sessions"),
    parameters(
        ("username" = Option<String>, Query, description = "only sessions of this login name"),
        ("userid" = Option<String>, Query, description = "only sessions of this userid"),
        ("prefix" = Option<String>, Query, description = "only client ids that start with this"),
        ("online" = Option<bool>, Query, description = "only sessions with or without a connection"),
        ("after" = Option<String>, Query, description = "only client ids that sort after this one"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size, 1-1000; default 100"),
    ),
    responses((status_code = 200, description = "sessions", body = api::SessionList))
)]
pub(crate) async fn list_sessions(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let limit = query.limit()?.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX);
    let wanted = SessionQuery {
        username: query.take("username"),
        userid: query.take("userid"),
        prefix: query.take("prefix").unwrap_or_default(),
        after: query.take("after"),
        limit,
    };
    let online = query.boolean("online")?;
    let Page { items, next, .. } = search(&*call.app.deps.sessions, wanted, online).await;
    Reply::json(&api::SessionList { sessions: items.into_iter().map(Into::into).collect(), next })
}

async fn search(sessions: &dyn SessionControl, query: SessionQuery, online: Option<bool>) -> Page<SessionDetails> {
    if let Some(operations) = sessions.operations() {
        return operations.search_sessions(&query, online).await;
    }
    // Request one extra session to find out whether there is a next page.
    let limit = query.limit;
    let mut found = sessions.list(&SessionQuery { limit: limit + 1, ..query }).await;
    let has_more = found.len() > limit;
    found.truncate(limit);
    let next = found.last().filter(|_| has_more).map(|last| last.clientid.clone());
    found.retain(|session| online.is_none_or(|wanted| session.online == wanted));
    Page::new(found.into_iter().map(Into::into).collect(), next)
}

/// End a session
///
/// With its queue and subscriptions, without its Will. Its client may connect again. 503 if the result is unknown.
#[endpoint(
    operation_id = "end_session", tags("sessions"),
    parameters(
        ("clientid" = String, Path, description = "percent-encoded, `/` as `%2F`"),
        ("keep_session" = Option<bool>, Query, description = "only disconnect: a persistent session stays, and the Will is published"),
    ),
    responses((status_code = 204, description = "ended"))
)]
pub(crate) async fn end_session(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let keep_session = Query::of(req)?.boolean("keep_session")?.unwrap_or(false);
    if !call.app.deps.sessions.kick(&call.parameter, keep_session).await? {
        return Err(ApiError::no_such_session());
    }
    let (client_id, by, peer) = (&*call.parameter, call.by, call.peer());
    tracing::info!(target: AUDIT, event = "session_ended", client_id, keep_session, by, peer, "session ended");
    Ok(Reply::no_content())
}
