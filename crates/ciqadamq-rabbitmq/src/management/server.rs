//! The HTTP listener: its limits, and Basic authentication. A body is read only after its sender is authorised.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use ciqadamq_core::jwt::redact;
use ciqadamq_core::{AUDIT, Account, Condition, Health, LogBudget, Secret, excerpt};
use ciqadamq_http::{Caller, Listener, ListenerConfig, Peer, ProxyHeader};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::{AUTHORIZATION, CONNECTION, HeaderValue, ORIGIN};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, StatusCode};
use percent_encoding::percent_decode_str;
use tokio::time::timeout;
use tracing::warn;

use super::reply::{Reply, Response};
use super::{Call, Role};
use crate::plugin::{App, ManagementListener};

const BODY_BYTES_MAX: usize = 1024 * 1024;
const DEFINITIONS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The time in which a request's head must arrive. This timeout also closes idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// A connection takes no new request after this long, and is cut after twice as long. That limits a slow reader.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

struct Server {
    app: Arc<App>,
    log: LogBudget,
}

pub(crate) async fn bind(addr: SocketAddr, settings: &ManagementListener) -> io::Result<Listener> {
    let config = ListenerConfig {
        name: "rabbitmq",
        caller: Caller::Management,
        max_connections: settings.max_connections,
        max_connections_per_address: settings.max_connections_per_address,
        max_waiting: 0,
        header_timeout: HEAD_TIMEOUT,
        write_timeout: WRITE_TIMEOUT,
        age_max: Some(CONNECTION_AGE_MAX),
        proxy_protocol: settings.proxy_protocol.clone(),
        // Login throttling and the rule for `guest` need the client's address.
        proxy_header: ProxyHeader::Required,
        tls: settings.tls.clone(),
        connections: None,
    };
    Listener::bind(addr, config).await
}

/// Serves until it is dropped, which also closes the connections.
pub(crate) async fn serve(app: Arc<App>, listener: Listener) {
    let server = Arc::new(Server { app, log: LogBudget::default() });
    let service_for = move |peer: Peer| {
        let server = server.clone();
        service_fn(move |request| server.clone().respond(request, peer.addr))
    };
    listener.serve(service_for, pending(), Duration::ZERO).await;
}

impl Server {
    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        peer: SocketAddr,
    ) -> Result<hyper::Response<super::reply::Body>, Infallible> {
        let late = |_| Err(Reply::unavailable("the request took too long and may be partly applied; repeat it"));
        let (Ok(reply) | Err(reply)) = timeout(REQUEST_TIMEOUT, self.handle(request, peer)).await.unwrap_or_else(late);
        let mut response = reply.into_http();
        if self.app.deps.health.is_stopping() {
            // A load balancer moves only new connections to another node.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    async fn handle(&self, request: Request<Incoming>, peer: SocketAddr) -> Response {
        let (head, body) = request.into_parts();
        let method = if head.method == "HEAD" { "GET" } else { head.method.as_str() };
        let path = head.uri.path().strip_prefix("/api/").ok_or_else(Reply::unsupported)?;
        let segments = path.strip_suffix('/').unwrap_or(path).split('/');
        let segments: Vec<_> = segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy()).collect();
        let path: Vec<&str> = segments.iter().map(|segment| &**segment).collect();

        if self.app.deps.health.awaits_restore() {
            return Err(Reply::unavailable("the node awaits a restore, or is still starting"));
        }
        let user = self.authenticate(&head.headers, peer).await?;
        let profile = user.profile().cloned().unwrap_or_default();
        let refuse = |reason| Err(Reply::refused(reason));
        match Role::of(&profile) {
            None => return refuse("Not management user"),
            Some(role) if role < Role::needed_for(method, &path) => return refuse("Not administrator user"),
            // Prevent cross-site request forgery: a browser adds remembered Basic credentials to another site's POST,
            // and this API accepts any Content-Type.
            Some(_) if method == "POST" && head.headers.contains_key(ORIGIN) => {
                return refuse("Requests from web pages are refused");
            }
            Some(_) => {}
        }
        let is_publish = matches!(path[..], ["exchanges", _, _, "publish"]);
        let bytes_max = match path[..] {
            ["definitions"] | ["definitions", _] => DEFINITIONS_BYTES_MAX,
            _ if is_publish => BODY_BYTES_MAX + 2 * self.app.config.payload_bytes_max,
            _ => BODY_BYTES_MAX,
        };
        let body = read_body(body, bytes_max).await?;
        if method != "GET" && !is_serving(&self.app.deps.health) {
            return Err(Reply::unavailable("the node is not ready"));
        }
        if method != "GET" && !is_publish {
            // Catch up first, because an outdated user record could make a change look unnecessary.
            self.app.deps.directory.up_to_date().await?;
        }
        let query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
        let by = format!("rabbitmq:{}", user.username);
        Call { app: self.app.clone(), user, profile, by, peer, query, body }.route(method, &path).await
    }

    async fn authenticate(&self, headers: &HeaderMap, peer: SocketAddr) -> Result<Account, Reply> {
        let (name, password) = credentials(headers).ok_or(Reply::empty(StatusCode::UNAUTHORIZED))?;
        let user = self.app.deps.logins.log_in(&name, &password, peer.ip()).await;
        let user = user.map_err(|_| Reply::unavailable("the password cannot be checked now"))?;
        let user = user.filter(|user| !self.is_banned(user));
        let loopback_users = &self.app.listener.node.loopback_users;
        let is_remote = user.is_some() && loopback_users.excludes(&name, Some(peer.ip()));
        let check = is_remote.then_some("rabbitmq.loopback_users");
        user.filter(|_| loopback_users.accepts_login(&name, Some(peer.ip()))).ok_or_else(|| {
            if let Some(suppressed) = self.log.spend() {
                let (reason, username, address) = ("management_api", excerpt(redact(&name)), peer.ip());
                warn!(target: AUDIT, event = "login_refused", reason, username, client_id = "", %address, check, suppressed, "login refused");
            }
            Reply::error(StatusCode::UNAUTHORIZED, "not_authorized", "Not_Authorized")
        })
    }

    fn is_banned(&self, user: &Account) -> bool {
        let userids = self.app.deps.sessions.operations().map(|operations| operations.userids());
        userids.is_some_and(|userids| userids.userid_status(user.userid.as_str()).banned_at.is_some())
    }
}

fn credentials(headers: &HeaderMap) -> Option<(String, Secret)> {
    let header = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (_, encoded) = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = Secret::new(BASE64_STANDARD.decode(encoded.trim()).ok()?);
    let mut parts = decoded.expose().splitn(2, |byte| *byte == b':');
    Some((String::from_utf8_lossy(parts.next()?).into_owned(), Secret::new(parts.next()?)))
}

async fn read_body(body: Incoming, bytes_max: usize) -> Result<Bytes, Reply> {
    let too_large =
        || Reply::error(StatusCode::PAYLOAD_TOO_LARGE, "bad_request", format!("the body may have {bytes_max} bytes"));
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    match Limited::new(body, bytes_max).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large()),
        Err(_) => Err(Reply::bad_request("the body is incomplete")),
    }
}

/// A node is not ready during its shutdown delay, but still serves.
fn is_serving(health: &Health) -> bool {
    let mut conditions = health.conditions();
    conditions.remove(Health::SHUTDOWN_DELAY);
    !conditions.values().any(|condition| matches!(condition, Condition::Unmet(_)))
}
