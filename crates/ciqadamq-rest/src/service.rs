//! The pipeline around every handler: routing, the check of the token and its scopes, the timeout and the metrics.
//!
//! The token is checked before the body is read, so an unauthenticated request costs only a small response. If tokens
//! come from a vault, an unknown one waits until the vault has been checked for a rotation; see
//! [`ciqadamq_core::SecretRefresh`]. Unknown paths need a token too, so that the API reveals only whether the node is
//! alive.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use ciqadamq_core::{AUDIT, ApiScope, LookedAgain, SecretName};
use ciqadamq_http::BodyReader;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use prometheus::IntGauge;
use salvo::http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use salvo::http::{Method, Request, ResBody, Response, StatusCode};
use salvo::hyper::body::Body;
use salvo::{Depot, FlowCtrl, Handler, async_trait};

use crate::app::{App, Call};
use crate::bearer::Bearer;
use crate::error::ApiError;
use crate::query::Query;
use crate::route::{Guard, Operation, Route};
use crate::routes;
use crate::tokens::{Credential, check_token};

/// Route label of requests to no known path.
const UNMATCHED: &str = "unmatched";

/// Which routes a listener answers; the others do not exist there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// All except `/internal/*`.
    Public,
    /// Only `/internal/*`.
    Internal,
}

impl Scope {
    fn has(self, route: &Route) -> bool {
        match self {
            Self::All => true,
            Self::Public => route.guard != Guard::Replication,
            Self::Internal => route.guard == Guard::Replication,
        }
    }
}

/// Wraps every handler.
pub(crate) struct Pipeline {
    pub(crate) app: Arc<App>,
    pub(crate) scope: Scope,
}

#[async_trait]
impl Handler for Pipeline {
    async fn handle(&self, req: &mut Request, depot: &mut Depot, res: &mut Response, ctrl: &mut FlowCtrl) {
        let started = Instant::now();
        let _in_flight = InFlight::new(&self.app.metrics.in_flight);
        let method = req.method().clone();
        let peer = req.remote_addr().clone().into_std();
        let path = req.uri().path().to_owned();
        let found = routes::find(&path).filter(|(route, _)| self.scope.has(route));
        let route = found.map_or(UNMATCHED, |(route, _)| route.path);

        match self.admit(req, found, peer).await {
            Ok(call) => {
                depot.inject(call);
                // The two waits for the memory pool, the body and the response each have `request_timeout`.
                let is_from_client = found.is_some_and(|(route, _)| route.guard != Guard::Replication);
                let steps = if is_from_client && BodyReader::may_wait(req.body()) { 4 } else { 2 };
                let patience = self.app.config.request_timeout.saturating_mul(steps);
                let handler = tokio::time::timeout(patience, ctrl.call_next(req, depot, res));
                let outcome = if found.is_some_and(|(route, _)| outlasts_drain(route)) {
                    Ok(handler.await)
                } else {
                    self.app.deps.requests.run(handler).await
                };
                match outcome {
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) => {
                        let error = "the request timed out; a requested change may still be applied";
                        late(found, error).closing().render(res);
                    }
                    Err(stopped) => {
                        ApiError::unavailable(stopped.to_string()).closing().render(res);
                        ctrl.skip_rest();
                    }
                }
            }
            Err(refusal) => {
                refusal.render(res);
                ctrl.skip_rest();
            }
        }
        self.finish(req, res, &method);
        let is_from_peer = found.is_some_and(|(route, _)| route.guard == Guard::Replication);
        if !is_from_peer && self.app.deps.health.is_stopping() {
            // A load balancer moves only new connections to another node.
            res.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }

        let status = res.status_code.unwrap_or(StatusCode::OK);
        self.app.metrics.answered(route, &method, status, started.elapsed().as_secs_f64());
        tracing::debug!(%method, route, status = status.as_u16(), peer = ?peer, "REST request");
    }
}

/// Whether a route is served until the listener closes. The logs need the other nodes' calls to the end, and probes and
/// metrics wait for no log.
fn outlasts_drain(route: &Route) -> bool {
    route.path == routes::SERVICE_CALL || matches!(route.guard, Guard::Open | Guard::Metrics)
}

/// The response after a timeout. Another node gets a 504, because it takes a 503 to mean that its call had no effect.
fn late(found: Option<(&'static Route, Option<&str>)>, error: &'static str) -> ApiError {
    match found {
        Some((route, _)) if route.guard == Guard::Replication => ApiError::new(StatusCode::GATEWAY_TIMEOUT, error),
        _ => ApiError::unavailable(error),
    }
}

impl Pipeline {
    async fn admit(
        &self,
        req: &Request,
        found: Option<(&'static Route, Option<&str>)>,
        peer: Option<SocketAddr>,
    ) -> Result<Call, ApiError> {
        let stranger = if self.scope == Scope::Internal { Guard::Replication } else { Guard::Management };
        let guard = found.map_or(stranger, |(route, _)| route.guard);
        let bearer = match self.credential(guard) {
            None => Bearer::Nobody,
            Some(credential) => self.check_token(req, credential, peer).await?,
        };
        let mut call = Call {
            app: self.app.clone(),
            peer,
            by: bearer.by(),
            bearer,
            method: req.method().clone(),
            route: found.map_or(UNMATCHED, |(route, _)| route.path),
            parameter: String::new(),
        };
        check_scope(&call, found.and_then(|(route, _)| route.operation(req.method())))?;
        let Some((route, parameter)) = found else {
            return Err(ApiError::new(StatusCode::NOT_FOUND, "no such path; GET /api/v1/openapi.json lists them"));
        };
        let Some(operation) = route.operation(req.method()) else {
            return Err(ApiError::method_not_allowed(route.path, route.allow_header()));
        };
        if route.needs_data {
            call.require_data()?;
        }
        if !route.guard.ignores_query() {
            Query::of(req)?.only(operation.query)?;
        }
        call.parameter = percent_encoding::percent_decode_str(parameter.unwrap_or_default())
            .decode_utf8()
            .map_err(|_| ApiError::bad_request("the path is not UTF-8"))?
            .into_owned();
        Ok(call)
    }

    fn credential(&self, guard: Guard) -> Option<Credential> {
        let config = &self.app.config;
        match guard {
            Guard::Open => None,
            Guard::Metrics if config.metrics_open => None,
            Guard::Docs if config.docs_open => None,
            Guard::Management | Guard::Metrics | Guard::Docs => Some(Credential::Management),
            Guard::Replication => Some(Credential::Replication),
        }
    }

    async fn check_token(
        &self,
        req: &Request,
        credential: Credential,
        peer: Option<SocketAddr>,
    ) -> Result<Bearer, ApiError> {
        let refused = |reason| self.app.metrics.token_refusals.with_label_values(&[reason]).inc();
        let Some(token) = bearer(req) else {
            refused("missing");
            return Err(ApiError::unauthorized("send `Authorization: Bearer <token>`", "Bearer realm=\"ciqadamq\""));
        };
        if let Some(bearer) = self.app.deps.tokens.identify(credential, token) {
            return Ok(bearer);
        }
        let is_busy = self.look_again(credential, token, peer).await == Some(LookedAgain::Busy);
        // Skip throttling, which must never refuse a correct token.
        if let Some(bearer) = self.app.deps.tokens.identify(credential, token) {
            return Ok(bearer);
        }
        if is_busy {
            refused("busy");
            return Err(ApiError::unavailable(
                "the token is unknown, and too many requests are waiting for a token refresh; try again",
            ));
        }
        let wait = peer.and_then(|peer| self.app.brake.wrong(peer.ip(), Instant::now()));
        if let Some(wait) = wait {
            refused("braked");
            if let Some(suppressed) = self.app.braked.spend() {
                let peer = peer.map(tracing::field::display);
                tracing::warn!(target: AUDIT, event = "token_refused", reason = "braked", peer, suppressed, "REST client throttled");
            }
            let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many wrong tokens from this address; wait");
            return Err(error.retry_after(wait.as_secs() + 1));
        }
        refused("wrong");
        // Throttling limits these lines for each address.
        let peer = peer.map(tracing::field::display);
        let credential = self.app.deps.tokens.name(credential);
        tracing::warn!(target: AUDIT, event = "token_refused", reason = "wrong", credential, peer, "wrong REST token");
        Err(ApiError::unauthorized("the token is wrong", "Bearer realm=\"ciqadamq\", error=\"invalid_token\""))
    }

    /// Rereads the secrets, because an unknown token may just have been stored in the vault.
    ///
    /// While `/internal/*` accepts the management token, the unknown one may be a new management token or the first
    /// replication token. It may always be a named one. All are read concurrently, because the caller may time out during
    /// several reads in a row.
    async fn look_again(&self, credential: Credential, token: &[u8], peer: Option<SocketAddr>) -> Option<LookedAgain> {
        let app = &self.app;
        let refresh = app.deps.refresh.as_ref()?;
        // A malformed token causes no read of the vault.
        check_token(token).ok()?;
        let Some(_place) = app.waiting.place(peer.map(|peer| peer.ip())) else { return Some(LookedAgain::Busy) };
        let tokens = &app.deps.tokens;
        let known = || tokens.identify(credential, token).is_some();
        let mut reads: FuturesUnordered<_> =
            tokens.names().map(|name| refresh.look_again_at_token(name, &known)).collect();
        if credential == Credential::Replication {
            reads.push(refresh.look_again(SecretName::ReplToken, &known));
        }
        if credential == Credential::Management || tokens.management_opens_internal() {
            reads.push(refresh.look_again(SecretName::ApiToken, &known));
        }
        let mut last = None;
        while let Some(outcome) = reads.next().await {
            last = Some(outcome);
            if outcome == LookedAgain::Busy || known() {
                break;
            }
        }
        last
    }

    fn finish(&self, req: &Request, res: &mut Response, method: &Method) {
        let status = res.status_code.unwrap_or(StatusCode::OK);
        if (status.is_client_error() || status.is_server_error()) && (res.body.is_none() || res.body.is_error()) {
            // salvo has produced this error itself, so convert it to our format.
            ApiError::new(status, status.canonical_reason().unwrap_or("refused").to_ascii_lowercase()).render(res);
        }
        let headers = res.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if !req.body().is_end_stream() {
            // Close the connection, so that the unread body is not parsed as the next request.
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if method == Method::HEAD {
            if let Some(size) = res.body.size().filter(|_| !res.body.is_none()) {
                res.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(size));
            }
            res.body = ResBody::None;
        }
    }
}

/// Refuses a token that has none of the operation's scopes. `operation` is `None` for an unknown path or method.
fn check_scope(call: &Call, operation: Option<&Operation>) -> Result<(), ApiError> {
    let scopes = match (&call.bearer, operation) {
        (Bearer::Nobody, _) => return Ok(()),
        (_, Some(operation)) => operation.scopes(),
        (Bearer::ReadOnly, None) => &[ApiScope::Admin],
        // A typing error in a path must not look like a missing scope.
        (_, None) => return Ok(()),
    };
    if scopes.iter().any(|scope| call.bearer.has(*scope)) {
        return Ok(());
    }
    Err(match operation.and_then(|operation| operation.needs) {
        Some(needed) => call.forbid_without(needed, "this request"),
        None => call.forbid(scopes, "this request"),
    })
}

/// The request's bearer token. Two headers count as none, because a proxy may have checked the other one.
pub(crate) fn bearer(req: &Request) -> Option<&[u8]> {
    let mut headers = req.headers().get_all(AUTHORIZATION).iter();
    let (Some(header), None) = (headers.next(), headers.next()) else { return None };
    let (scheme, token) = header.as_bytes().split_at_checked(b"Bearer ".len())?;
    let token = token.trim_ascii();
    (scheme.eq_ignore_ascii_case(b"Bearer ") && !token.is_empty()).then_some(token)
}

/// Counts a request for as long as it lasts, also when its client hangs up.
struct InFlight(IntGauge);

impl InFlight {
    fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.dec();
    }
}
