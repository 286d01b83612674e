//! The client for all other nodes: it limits the calls and their time, and records each node's reachability.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{
    CallStream, ClusterIdentity, Health, Lane, NodeId, PeerError, Peers, Reachability, Secret, watched,
};
use parking_lot::RwLock;
use thiserror::Error;
use tokio::time::{Instant, timeout_at};

use crate::book::{Book, Way};
use crate::call::Call;
use crate::credentials::Credential;
use crate::names;
use crate::offer::Offer;
use crate::stream::StandingStream;
use crate::trust::Trust;

/// A name that no service has. A call to it only tests a credential.
const NO_SERVICE: &str = "credential-probe";

/// The settings for calling the other nodes.
pub struct PeersConfig {
    /// This node's id.
    pub this: NodeId,
    /// The base URL of each node's API. An entry for this node is ignored.
    pub addresses: Vec<(NodeId, String)>,
    /// Returns the nodes' current credential, and then earlier ones that a node may still have. It is called for
    /// each HTTP request. Calls fail while it returns none.
    pub credentials: Arc<dyn Fn() -> Vec<Secret> + Send + Sync>,
    /// PEM certificates of the authorities that sign the nodes' certificates, in addition to the system's roots.
    pub authorities: Option<Vec<u8>>,
}

/// Why the client could not be created.
#[derive(Debug, Error)]
pub enum PeersError {
    /// The PEM text is invalid.
    #[error("cluster.peer_ca: {0}")]
    Authorities(String),
    /// The TLS library rejected the settings.
    #[error("the HTTP client for other nodes cannot be set up: {0}")]
    Client(String),
}

/// The other nodes over HTTP.
pub struct HttpPeers {
    this: NodeId,
    book: Arc<Book>,
    trust: RwLock<Trust>,
    credentials: Arc<dyn Fn() -> Vec<Secret> + Send + Sync>,
    identity: OnceLock<Arc<ClusterIdentity>>,
}

impl HttpPeers {
    /// Creates the client without connecting.
    pub fn new(config: PeersConfig) -> Result<Self, PeersError> {
        let PeersConfig { this, addresses, credentials, authorities } = config;
        let trust = authorities.as_deref().map(Trust::with_authorities).transpose()?.unwrap_or_default();
        let book = Arc::new(Book::configured(addresses.into_iter().filter(|(node, _)| *node != this), &trust));
        Ok(Self { this, book, trust: RwLock::new(trust), credentials, identity: OnceLock::new() })
    }

    /// Replaces [`PeersConfig::authorities`] for the following calls. An error leaves them as they are.
    pub fn set_authorities(&self, pem: &[u8]) -> Result<(), PeersError> {
        let renewed = Trust::with_authorities(pem)?;
        let mut trust = self.trust.write();
        *trust = renewed;
        self.book.reconnect(&trust);
        Ok(())
    }

    /// Starts a task that sets the condition `dns` while the name of a responding node resolves slowly or not at all.
    /// The task ends when this client is dropped.
    pub fn watch_names(&self, health: Arc<Health>) {
        tokio::spawn(watched("the names of the nodes", names::watch(Arc::downgrade(&self.book), health)));
    }

    /// Asks whether a node accepts `credential`. If it does, the following calls to it begin with that one.
    pub(crate) async fn accepts(
        &self,
        node: NodeId,
        credential: &Secret,
        timeout: Duration,
    ) -> Result<bool, PeerError> {
        let way = self.book.way(node).ok_or(PeerError::NoAddress(node))?;
        let shown = vec![Credential::new(credential.clone())?];
        let call = self.call_on(Some(node), &way, Lane::Common);
        let response = tokio::time::timeout(timeout, call.request(None, NO_SERVICE, shown, Vec::new())).await;
        match response.map_err(|_| timed_out(&way, timeout))?? {
            response if response.is_credential_accepted() => Ok(true),
            response if response.is_credential_refused() => Ok(false),
            response => Err(PeerError::Unavailable(format!("the response has status {}", response.status))),
        }
    }

    fn call_on<'a>(&'a self, node: Option<NodeId>, way: &'a Arc<Way>, lane: Lane) -> Call<'a> {
        Call { way, lane, credentials: &*self.credentials, identity: self.identity.get().map(Arc::as_ref), node }
    }
}

#[async_trait]
impl Peers for HttpPeers {
    fn others(&self) -> Vec<NodeId> {
        self.book.nodes()
    }

    fn url(&self, node: NodeId) -> Option<String> {
        self.book.url(node)
    }

    fn learn(&self, node: NodeId, url: &str) {
        if node != self.this {
            self.book.learn(node, url, &self.trust.read());
        }
    }

    fn identify(&self, identity: Arc<ClusterIdentity>) {
        self.identity.get_or_init(|| identity);
    }

    fn reachability(&self, node: NodeId) -> Reachability {
        self.book.reachability(node)
    }

    async fn call(
        &self,
        node: NodeId,
        service: &str,
        lane: Lane,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        let way = self.book.way(node).ok_or(PeerError::NoAddress(node))?;
        let began = Instant::now();
        let deadline = began + timeout;
        let slot = match timeout_at(deadline, way.slots(lane).acquire()).await {
            Ok(Ok(slot)) => slot,
            _ => return Err(PeerError::Unavailable("too many calls to this node are in progress".into())),
        };
        // A missing credential says nothing about the node's reachability, so return without recording it.
        let call = self.call_on(Some(node), &way, lane);
        let idle = call.prepare(service, &body)?;
        let outcome = timeout_at(deadline, call.deliver(idle, service, body, deadline)).await;
        drop(slot);
        let outcome = outcome.unwrap_or_else(|_| Err(timed_out(&way, timeout)));
        if matches!(outcome, Err(PeerError::Unreachable(_))) {
            // A node that starts again reads the newest credential, and may have another version.
            way.preference.forget();
            *way.offer.lock() = Offer::Unknown;
        }
        match &outcome {
            Err(PeerError::Unreachable(reason) | PeerError::NoAnswer(reason)) => self.book.failed(node, reason),
            _ => self.book.answered(node),
        }
        if outcome.is_ok() {
            let now = Instant::now();
            way.round_trip.lock().note(now, now - began);
        }
        outcome
    }

    fn stream(&self, node: NodeId, service: &'static str) -> Option<Box<dyn CallStream>> {
        Some(Box::new(StandingStream::take(self.book.way(node)?.dialler.clone(), service)?))
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.book.way(node)?.round_trip.lock().get(Instant::now())
    }

    async fn call_at(&self, url: &str, service: &str, body: Vec<u8>, timeout: Duration) -> Result<Vec<u8>, PeerError> {
        let way = Arc::new(Way::new(url, &self.trust.read()));
        let call = Call { identity: None, ..self.call_on(None, &way, Lane::Common) };
        let response = tokio::time::timeout(timeout, call.request(None, service, call.authorizations()?, body)).await;
        response.map_err(|_| timed_out(&way, timeout))??.into_outcome()
    }
}

impl std::fmt::Debug for HttpPeers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpPeers").field("this", &self.this).field("others", &self.book.nodes()).finish()
    }
}

fn timed_out(way: &Way, timeout: Duration) -> PeerError {
    let obstacle = way.dialler.obstacle().map(|obstacle| format!("; {obstacle}")).unwrap_or_default();
    PeerError::NoAnswer(format!("timed out after {timeout:?}{obstacle}"))
}
