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
use ciqadamq_http::{BodyError, BodyLimits, BodyReader, Caller, Listener, ListenerConfig, Peer, ProxyHeader};
use hyper::body::Incoming;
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
/// The longest wait of a body for the memory pool.
const POOL_WAIT: Duration = Duration::from_secs(10);
/// While others wait for the pool, a body must keep the pace at which it arrives in this time.
const BODY_PACE: Duration = Duration::from_secs(30);
/// A connection takes no new request after this long, and is cut after twice as long. That limits a slow reader.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

struct Server {
    app: Arc<App>,
    bodies: BodyReader,
    log: LogBudget,
}

pub(crate) async fn bind(addr: SocketAddr, settings: &ManagementListener) -> io::Result<Listener> {
    let config = ListenerConfig {
        name: "rabbitmq",
        peers_prefix: None,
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
    let server =
        Arc::new(Server { bodies: BodyReader::new(app.deps.memory_pool.clone()), app, log: LogBudget::default() });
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
        // The listener reads on after a response that closes the connection, so that a client which is still sending gets it.
        let may_leave_body = BodyReader::may_wait(request.body());
        let late = |_| Err(Reply::unavailable("the request took too long and may be partly applied; repeat it"));
        let handler = async { timeout(REQUEST_TIMEOUT, self.handle(request, peer)).await.unwrap_or_else(late) };
        let outcome = self.app.deps.requests.run(handler).await;
        let (Ok(reply) | Err(reply)) = outcome.unwrap_or_else(|stopped| Err(Reply::unavailable(stopped.to_string())));
        let mut response = reply.into_http();
        // A load balancer moves only new connections to another node.
        if self.app.deps.health.is_stopping() || (may_leave_body && !response.status().is_success()) {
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
        let limits = BodyLimits { bytes_max, wait_max: POOL_WAIT, timeout: REQUEST_TIMEOUT, pace: BODY_PACE };
        let (body, _permit) = self.bodies.read(body, limits).await.map_err(refuse_body)?;
        let body = Bytes::from(body);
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

fn refuse_body(error: BodyError) -> Reply {
    match error {
        BodyError::TooLarge(_) => Reply::error(StatusCode::PAYLOAD_TOO_LARGE, "bad_request", error.to_string()),
        BodyError::Incomplete => Reply::bad_request(error.to_string()),
        BodyError::Late(_) | BodyError::TooSlow => {
            Reply::error(StatusCode::REQUEST_TIMEOUT, "bad_request", error.to_string())
        }
        BodyError::Busy | BodyError::ShortOfMemory => Reply::unavailable(error.to_string()),
    }
}

/// A node is not ready during its shutdown delay, but still serves.
fn is_serving(health: &Health) -> bool {
    let mut conditions = health.conditions();
    conditions.remove(Health::SHUTDOWN_DELAY);
    !conditions.values().any(|condition| matches!(condition, Condition::Unmet(_)))
}
