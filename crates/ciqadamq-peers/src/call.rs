//! Sends one call: over a standing connection, over one that it upgrades, or as an HTTP request.

use std::sync::Arc;

use bytes::Bytes;
use ciqadamq_core::{ClusterIdentity, Lane, NodeId, PeerError, Secret};
use http::header::{AUTHORIZATION, CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue, StatusCode};
use tokio::time::{Instant, timeout_at};

use crate::book::Way;
use crate::connection::{Connection, Protocol};
use crate::credentials::Credential;
use crate::frame::{self, PROTOCOL, UPGRADE_SERVICE};
use crate::http::{Request, Response, SendError};
use crate::linger::{self, Exchanged};
use crate::members::{MEMBERS_HEADER, NODE_HEADER, format_members};
use crate::offer::Offer;
use crate::pool::Need;
use crate::standing::{Exchange, exchange};

/// The circumstances of a call. Its owner limits its time.
pub(crate) struct Call<'a> {
    pub(crate) way: &'a Arc<Way>,
    pub(crate) lane: Lane,
    pub(crate) credentials: &'a (dyn Fn() -> Vec<Secret> + Send + Sync),
    /// With this, a node of another cluster refuses the call.
    pub(crate) identity: Option<&'a ClusterIdentity>,
    /// With this and an identity, any other node refuses it too.
    pub(crate) node: Option<NodeId>,
}

impl Call<'_> {
    /// The credentials to try, in order.
    pub(crate) fn authorizations(&self) -> Result<Vec<Credential>, PeerError> {
        self.way.preference.order((self.credentials)())
    }

    /// Takes an idle standing connection for the call. Without one, it fails if there is no usable credential.
    pub(crate) fn prepare(&self, service: &str, body: &[u8]) -> Result<Option<Connection>, PeerError> {
        let idle = frame::fits(service, body).then(|| self.way.dialler.take(Need::Standing)).flatten();
        if idle.is_none() {
            self.authorizations()?;
        }
        Ok(idle)
    }

    /// Sends the call, and by HTTP if no standing connection takes it. `idle` is the result of [`Self::prepare`].
    pub(crate) async fn deliver(
        &self,
        idle: Option<Connection>,
        service: &str,
        mut body: Vec<u8>,
        deadline: Instant,
    ) -> Result<Vec<u8>, PeerError> {
        // The HTTP futures are large. Boxed, they cost a call on an idle connection nothing.
        let connection = match idle {
            None if frame::fits(service, &body) => Box::pin(self.connect(deadline)).await?,
            idle => idle,
        };
        let http = match connection {
            Some(Connection { protocol: Protocol::Standing(framed), opened_at }) => {
                let exchange = exchange(framed, opened_at, service.to_owned(), body);
                let (result, connection) = linger::run(self.way, self.lane == Lane::Vital, exchange).await;
                self.release(connection);
                match result {
                    Exchange::Finished(outcome) => return outcome,
                    Exchange::NotTaken(unsent) => body = unsent,
                }
                // A stop or a rotated token ends the other connections too.
                self.way.dialler.close_idle();
                None
            }
            http => http,
        };
        Box::pin(self.request(http, service, self.authorizations()?, body)).await?.into_outcome()
    }

    /// Makes the call by HTTP, on this connection or else on the next that is free.
    pub(crate) async fn request(
        &self,
        connection: Option<Connection>,
        service: &str,
        shown: Vec<Credential>,
        body: Vec<u8>,
    ) -> Result<Response, PeerError> {
        let request = self.post(service, HeaderMap::new(), body.into())?;
        let (response, connection) = self.authorize(connection, request, shown).await?;
        self.release(if self.is_outside() {
            connection.and_then(|kept| kept.doubted(Instant::now()))
        } else {
            connection
        });
        Ok(response)
    }

    /// Waits for a connection, and upgrades it if the node offers that. `None` if the upgrade has cost the connection.
    async fn connect(&self, deadline: Instant) -> Result<Option<Connection>, PeerError> {
        let connection = self.way.dialler.acquire(self.lane, Need::Any).await?;
        if connection.is_standing() || *self.way.offer.lock() != Offer::Made || self.is_outside() {
            return Ok(Some(connection));
        }
        let headers = [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)];
        let headers = headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect();
        let request = self.post(UPGRADE_SERVICE, headers, Bytes::new())?;
        let upgrade = self.authorize(Some(connection), request, self.authorizations()?);
        // A proxy may swallow the upgrade. The call keeps half of its time for an HTTP request.
        let now = Instant::now();
        let (error, connection) = match timeout_at(now + deadline.saturating_duration_since(now) / 2, upgrade).await {
            Ok(Ok((_, Some(connection)))) if connection.is_standing() => return Ok(Some(connection)),
            Ok(Ok((response, connection))) => (format!("the response has status {}", response.status), connection),
            Ok(Err(error @ PeerError::Unreachable(_))) => return Err(error),
            Ok(Err(error)) => (error.to_string(), None),
            Err(_) => ("no response in time".into(), None),
        };
        tracing::debug!(url = self.way.url, error, "upgrade failed; calling the node by HTTP");
        *self.way.offer.lock() = Offer::Failed { at: Instant::now() };
        Ok(connection)
    }

    /// Sends the request with one credential after the other, until the node does not refuse one.
    async fn authorize(
        &self,
        mut connection: Option<Connection>,
        mut request: Request,
        shown: Vec<Credential>,
    ) -> Result<Exchanged<Response>, PeerError> {
        let mut last = Err(PeerError::Unavailable("there is no credential".into()));
        for credential in shown {
            request.headers_mut().insert(AUTHORIZATION, credential.header.clone());
            let (response, kept) = self.send(connection, &request).await?;
            if response.status == StatusCode::MISDIRECTED_REQUEST {
                // The connection ends here, so the next one resolves the name again.
                let reason = response.error_text();
                self.way.dialler.back_off(&reason);
                return Err(PeerError::Unreachable(reason));
            }
            if response.is_credential_accepted() {
                self.way.preference.accepted(credential);
            }
            if !response.is_credential_refused() {
                return Ok((response, kept));
            }
            // A node of another cluster usually has another credential.
            connection = kept.and_then(|kept| kept.doubted(Instant::now()));
            last = Ok(response);
        }
        Ok((last?, connection))
    }

    async fn send(&self, mut first: Option<Connection>, request: &Request) -> Result<Exchanged<Response>, PeerError> {
        let may_linger = self.lane == Lane::Vital || request.headers().contains_key(UPGRADE);
        loop {
            let connection = match first.take() {
                Some(connection) => connection,
                None => self.way.dialler.acquire(self.lane, Need::Http).await?,
            };
            match linger::run(self.way, may_linger, send_once(self.way.clone(), connection, request.clone())).await {
                (Ok(response), connection) => return Ok((response, connection)),
                (Err(SendError::Failed(error)), _) => return Err(error),
                (Err(SendError::Stale), _) => {}
            }
        }
    }

    fn post(&self, service: &str, mut headers: HeaderMap, body: Bytes) -> Result<Request, PeerError> {
        if let Some(members) = self.identity.map(ClusterIdentity::members).filter(|members| !members.is_empty()) {
            let members = HeaderValue::try_from(format_members(&members));
            headers.insert(MEMBERS_HEADER, members.map_err(|error| PeerError::Unavailable(error.to_string()))?);
            if let Some(node) = self.node {
                headers.insert(NODE_HEADER, node.into());
            }
        }
        self.way.dialler.base()?.post(service, headers, body)
    }

    /// Whether this node has yet to join a cluster. A node of any cluster then accepts its calls. It opens no standing
    /// connection, which would stay unchecked after it has joined.
    fn is_outside(&self) -> bool {
        self.identity.is_some_and(|identity| !identity.has_joined())
    }

    fn release(&self, connection: Option<Connection>) {
        if let Some(connection) = connection {
            self.way.dialler.put(connection);
        }
    }
}

/// Also notes whether the node offers upgrades, which counts even if the call has given up.
async fn send_once(way: Arc<Way>, connection: Connection, request: Request) -> Exchanged<Result<Response, SendError>> {
    let Connection { protocol: Protocol::Http(http), opened_at } = connection else {
        return (Err(SendError::Stale), None);
    };
    let (response, protocol) = match http.send(request).await {
        Ok(sent) => sent,
        Err(error) => return (Err(error), None),
    };
    if matches!(protocol, Some(Protocol::Standing(_))) {
        *way.offer.lock() = Offer::Made;
    } else if response.offers_upgrade {
        way.offer.lock().note(Instant::now());
    }
    (Ok(response), protocol.map(|protocol| Connection { protocol, opened_at }))
}
