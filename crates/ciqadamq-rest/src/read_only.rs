//! What the read-only token may do, and `/api/v1/token`.

use salvo::Depot;
use salvo::http::Method;
use salvo::oapi::{ToSchema, endpoint};
use serde::Serialize;

use crate::app::Call;
use crate::reply::{Answer, Reply};

/// The token's name in logs and responses.
pub(crate) const NAME: &str = "read_only";

/// Every other request is refused. List nothing here that changes state or reveals a payload, a hash or a backup.
const ALLOWED: &[(Method, &str)] = &[
    (Method::GET, "/api/v1/users"),
    (Method::GET, "/api/v1/users/{username}"),
    (Method::GET, "/api/v1/users/{username}/failed-logins"),
    (Method::GET, "/api/v1/sessions"),
    (Method::GET, "/api/v1/sessions/{clientid}"),
    // The handlers of these three refuse `payloads=true`.
    (Method::GET, "/api/v1/sessions/{clientid}/messages"),
    (Method::GET, "/api/v1/groups/{group}/messages"),
    (Method::GET, "/api/v1/queues/{name}/messages"),
    (Method::GET, "/api/v1/groups"),
    (Method::GET, "/api/v1/groups/{group}"),
    (Method::GET, "/api/v1/problems"),
    (Method::GET, "/api/v1/store"),
    (Method::GET, "/api/v1/delayed"),
    (Method::GET, "/api/v1/queues"),
    (Method::GET, "/api/v1/queues/{name}"),
    (Method::GET, "/api/v1/exchanges"),
    (Method::GET, "/api/v1/exchanges/{name}"),
    (Method::POST, "/api/v1/presence"),
    (Method::GET, "/api/v1/trace"),
    (Method::GET, "/api/v1/retained"),
    (Method::GET, "/api/v1/stats"),
    (Method::GET, "/api/v1/stats/history"),
    (Method::GET, "/api/v1/cluster"),
    (Method::GET, "/api/v1/token"),
    (Method::GET, "/api/v1/openapi.json"),
    (Method::POST, "/api/v1/acl/check"),
    (Method::GET, "/metrics"),
    (Method::GET, "/docs"),
];

pub(crate) fn allows(method: &Method, route: &str) -> bool {
    let method = if method == Method::HEAD { &Method::GET } else { method };
    ALLOWED.iter().any(|(allowed, path)| allowed == method && *path == route)
}

/// The caller's token.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = TokenView))]
struct TokenView {
    /// `management` or `read_only`
    access: &'static str,
}

/// Show the access level of the caller's token
#[endpoint(
    operation_id = "show_token", tags("node"),
    responses((status_code = 200, description = "the access level", body = TokenView))
)]
pub(crate) async fn show_token(depot: &mut Depot) -> Answer {
    Reply::json(&TokenView { access: Call::of(depot)?.by })
}
