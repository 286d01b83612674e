//! `/internal/v1/{service}`: calls between nodes, handed to the service of that name as bytes.
//!
//! This module checks the token, the caller's cluster, the size and the time. The services interpret the bytes.

use ciqadamq_core::{INTERNAL_BODY_BYTES_MAX, Misdirected, ServiceError};
use ciqadamq_peers::{MEMBERS_HEADER, NO_SUCH_SERVICE, NODE_HEADER, OFFER_HEADER, PROTOCOL, parse_members};
use salvo::Depot;
use salvo::http::{HeaderValue, Request, Response, StatusCode};
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::body::read_bytes;
use crate::error::ApiError;
use crate::reply::{Answer, Reply};
use crate::upgrade;

const NODE_CALL: &str = "calls between nodes";

/// Call a service of this node
///
/// Used by the nodes among themselves; body and answer are bytes that only they understand. The name `upgrade` with
/// `Upgrade: ciqadamq-calls/1` turns the connection into a standing connection for such calls.
///
/// A named token may call only the service `backup`. Restoring and importing through it need the scope `admin`.
#[endpoint(
    operation_id = "call_service", tags("internal"),
    parameters(("service" = String, Path, description = "the service name")),
    request_body(content = String, content_type = "application/octet-stream", description = "the call"),
    responses((status_code = 200, description = "the response", content_type = "application/octet-stream", body = String))
)]
pub(crate) async fn call_service(req: &mut Request, depot: &mut Depot, res: &mut Response) -> Answer {
    let call = Call::of(depot)?;
    let members = check_cluster(req, call)?;
    check_node(req, call)?;
    if upgrade::is_requested(req, call) {
        if call.bearer.is_named() {
            return Err(call.forbid(&[], NODE_CALL));
        }
        return upgrade::accept(req, call, res, members);
    }
    res.headers_mut().insert(OFFER_HEADER, HeaderValue::from_static(PROTOCOL));
    let service = call.app.deps.internal.get(&call.parameter);
    let service = service.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, NO_SUCH_SERVICE))?;
    let body = read_bytes(req, INTERNAL_BODY_BYTES_MAX, call.app.config.request_timeout).await?;
    if call.bearer.is_named() {
        let scope = service.scope_of(&body).ok_or_else(|| call.forbid(&[], NODE_CALL))?;
        call.require(scope, "this request")?;
    }
    match service.call_from(body, call.by, &call.peer()).await {
        Ok(answer) => Ok(Reply::bytes("application/octet-stream", answer)),
        Err(ServiceError::BadRequest(error)) => Err(ApiError::bad_request(error)),
        Err(ServiceError::Unavailable(error)) => Err(ApiError::unavailable(error)),
    }
}

/// Refuses a node of another cluster. Returns the stores that the caller has named.
fn check_cluster(req: &Request, call: &Call) -> Result<Vec<u64>, ApiError> {
    let Some(header) = req.headers().get(MEMBERS_HEADER) else { return Ok(Vec::new()) };
    let members = header.to_str().ok().and_then(parse_members);
    let members = members.ok_or_else(|| ApiError::bad_request(format!("the header {MEMBERS_HEADER} is malformed")))?;
    let Err(refusal) = call.app.deps.internal.identity().check(&members) else { return Ok(members) };
    // A new node also refuses its own cluster, until its first call to a member has returned.
    if refusal == Misdirected::OtherCluster
        && let Some(suppressed) = call.app.forbidden.spend_about((), call.peer.map(|peer| peer.ip()))
    {
        tracing::warn!(peer = %call.peer(), suppressed, "call refused; it is from another cluster with the same token");
    }
    Err(misdirected(refusal))
}

/// Refuses a call for another node, whose old address this one has got.
fn check_node(req: &Request, call: &Call) -> Result<(), ApiError> {
    let this = HeaderValue::from(call.app.this.view.node_id());
    match req.headers().get(NODE_HEADER) {
        Some(meant) if *meant != this => Err(misdirected(Misdirected::OtherNode)),
        _ => Ok(()),
    }
}

fn misdirected(refusal: Misdirected) -> ApiError {
    ApiError::new(StatusCode::MISDIRECTED_REQUEST, refusal.to_string()).closing()
}
