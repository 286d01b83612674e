//! Calls from `HttpPeers` to the API on standing connections.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{INTERNAL_BODY_BYTES_MAX, InternalService, Lane, PeerError, Peers, Secret, ServiceError};
use ciqadamq_peers::{HttpPeers, PeersConfig};
use ciqadamq_rest::{Credential, RestConfig};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use crate::support::{Api, PATIENCE, TOKEN, config, connect, eventually, read_one, read_to_close, start_with};

const NODES_TOKEN: &str = "the-replication-token";
/// The id that `start_with` gives the API.
const NODE: u64 = 7;
const HOUR: Duration = Duration::from_secs(3600);
const CLOSING: [u8; 6] = [0, 0, 0, 0, 0x01, 0x9a];

/// Does what the body says, and echoes any other body.
struct Script {
    /// The token name and address of each call.
    callers: Mutex<Vec<(String, String)>>,
    /// Each call of `wait` holds a clone.
    waiting: Arc<()>,
    release: Semaphore,
}

#[async_trait]
impl InternalService for Script {
    async fn call(&self, _body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        pending().await
    }

    async fn call_from(&self, body: Vec<u8>, by: &str, peer: &str) -> Result<Vec<u8>, ServiceError> {
        self.callers.lock().push((by.into(), peer.into()));
        match body.as_slice() {
            b"bad" => Err(ServiceError::BadRequest("it is bad".into())),
            b"busy" => Err(ServiceError::Unavailable("it is busy".into())),
            b"huge" => Ok(vec![0; INTERNAL_BODY_BYTES_MAX + 1]),
            b"wait" => {
                let _waiting = self.waiting.clone();
                self.release.acquire().await.unwrap().forget();
                Ok(body)
            }
            _ => Ok(body),
        }
    }
}

impl Script {
    async fn has_waiting(&self, calls: usize) {
        eventually("the calls wait", || async { Arc::strong_count(&self.waiting) == calls + 1 }).await;
    }
}

struct Pair {
    api: Api,
    script: Arc<Script>,
    peers: Arc<HttpPeers>,
    token: Arc<Mutex<&'static str>>,
}

/// No idle connection is closed, and no grace period ends, while a test runs.
fn patient() -> RestConfig {
    RestConfig { header_timeout: HOUR, request_timeout: HOUR, shutdown_grace: HOUR, ..config() }
}

/// An API, and a client that has seen its offer.
async fn pair(config: RestConfig) -> Pair {
    let api = start_with(config, Some(NODES_TOKEN)).await;
    let script = Arc::new(Script { callers: Mutex::default(), waiting: Arc::default(), release: Semaphore::new(0) });
    api.internal.offer("script", script.clone());
    let token = Arc::new(Mutex::new(NODES_TOKEN));
    let shown = token.clone();
    let credentials = Arc::new(move || vec![Secret::new(*shown.lock())]);
    let peers = HttpPeers::new(PeersConfig { this: 1, addresses: vec![], credentials, authorities: None }).unwrap();
    peers.learn(NODE, &api.url(""));
    call(&peers, b"hello").await.unwrap();
    Pair { api, script, peers: Arc::new(peers), token }
}

async fn call(peers: &HttpPeers, body: &[u8]) -> Result<Vec<u8>, PeerError> {
    peers.call(NODE, "script", Lane::Common, body.to_vec(), PATIENCE).await
}

async fn waiting_call(pair: &Pair) -> JoinHandle<Result<Vec<u8>, PeerError>> {
    let peers = pair.peers.clone();
    let task = tokio::spawn(async move { call(&peers, b"wait").await });
    pair.script.has_waiting(1).await;
    task
}

async fn responses(api: &Api, status: u16) -> f64 {
    let labels = format!(r#"method="POST",route="/internal/v1/{{service}}",status="{status}""#);
    api.metric(&format!("ciqadamq_rest_requests_total{{{labels}}}")).await.unwrap_or_default()
}

async fn request_upgrade(addr: SocketAddr, token: &str) -> (u16, TcpStream) {
    let mut stream = connect(addr).await;
    let request = format!(
        "POST /internal/v1/upgrade HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\nconnection: upgrade\r\n\
         upgrade: ciqadamq-calls/1\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    (read_one(&mut stream).await.status, stream)
}

async fn upgraded(addr: SocketAddr) -> TcpStream {
    let (status, stream) = request_upgrade(addr, NODES_TOKEN).await;
    assert_eq!(status, 101);
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_share_one_connection_and_keep_their_errors() {
    let Pair { api, script, peers, .. } = pair(patient()).await;
    for size in [0, 1, 32 * 1024, 32 * 1024 + 1, INTERNAL_BODY_BYTES_MAX] {
        let body: Vec<u8> = (0..size).map(|index| index as u8).collect();
        assert!(call(&peers, &body).await.unwrap() == body, "{size} bytes");
    }
    assert_eq!(call(&peers, b"busy").await, Err(PeerError::Unavailable("it is busy".into())));
    let unknown = peers.call(NODE, "nothing", Lane::Vital, vec![], PATIENCE).await;
    assert_eq!(unknown, Err(PeerError::Refused("this node has no such service".into())));
    call(&peers, b"last").await.unwrap();
    assert_eq!(call(&peers, b"bad").await, Err(PeerError::Refused("it is bad".into())));

    let callers = script.callers.lock().split_off(1);
    let (by, address) = &callers[0];
    assert!(by == "replication" && address.starts_with("127.0.0.1:"), "{callers:?}");
    assert!(callers.iter().all(|caller| *caller == callers[0]), "{callers:?}");
    assert_eq!(responses(&api, 101).await, 1.0);
    assert_eq!(responses(&api, 200).await, 7.0);
    assert_eq!(responses(&api, 503).await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standing_connection_ends_when_the_called_node_joins_another_cluster() {
    let Pair { api, script, peers, .. } = pair(patient()).await;
    let identity = Arc::new(ciqadamq_core::ClusterIdentity::default());
    identity.set_members(vec![1, 2]);
    peers.identify(identity);
    api.internal.identity().set_expected(vec![2, 7]);
    call(&peers, b"expected").await.unwrap();

    api.internal.identity().set_members(vec![7, 8]);
    let reason = "the node at this address belongs to another cluster";
    assert_eq!(call(&peers, b"refused").await, Err(PeerError::Unreachable(reason.into())));
    assert_eq!(script.callers.lock().len(), 2);
    assert_eq!(responses(&api, 101).await, 1.0);
    assert!(peers.stream(NODE, "script").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_over_the_limit_fails_in_both_directions() {
    let pair = pair(patient()).await;
    let huge = call(&pair.peers, b"huge").await;
    assert_eq!(huge, Err(PeerError::NoAnswer("the response has more than 8388608 bytes".into())));
    call(&pair.peers, b"small").await.unwrap();
    assert!(call(&pair.peers, &vec![0; INTERNAL_BODY_BYTES_MAX + 1]).await.is_err());
    assert_eq!(pair.script.callers.lock().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_nodes_token_upgrades() {
    let pair = pair(patient()).await;
    for token in [TOKEN, "wrong"] {
        assert_eq!(request_upgrade(pair.api.addr, token).await.0, 401);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_is_closed_and_the_next_call_succeeds() {
    let Pair { api, script, peers, .. } =
        pair(RestConfig { header_timeout: Duration::from_secs(1), ..patient() }).await;
    call(&peers, b"first").await.unwrap();
    assert_eq!(read_to_close(&mut upgraded(api.addr).await).await, CLOSING);
    // Each connection has its own timer, so the earlier one may close later. The request for the metric counts too.
    eventually("both are closed", || async { api.metric("ciqadamq_rest_connections").await == Some(1.0) }).await;
    assert_eq!(call(&peers, b"second").await.unwrap(), b"second");
    let callers = script.callers.lock();
    assert_eq!(callers.len(), 3);
    assert_ne!(callers[1], callers[2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_call_cancels_its_handler() {
    let pair = pair(patient()).await;
    waiting_call(&pair).await.abort();
    pair.script.has_waiting(0).await;
    assert_eq!(responses(&pair.api, 101).await, 1.0);
    assert_eq!(call(&pair.peers, b"next").await.unwrap(), b"next");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_limits_of_a_request_apply() {
    let pair = pair(RestConfig { request_timeout: Duration::from_millis(500), ..patient() }).await;
    let mut slow = upgraded(pair.api.addr).await;
    slow.write_all(&[0, 0]).await.unwrap();
    let late = call(&pair.peers, b"wait").await;
    assert!(matches!(&late, Err(PeerError::NoAnswer(text)) if text.contains("may still be applied")), "{late:?}");
    pair.script.has_waiting(0).await;
    assert_eq!(read_to_close(&mut slow).await[4..6], 408u16.to_be_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotated_token_ends_the_connection_and_the_call_runs_once() {
    let Pair { api, script, peers, token } = pair(patient()).await;
    call(&peers, b"before").await.unwrap();
    api.tokens.replace(Credential::Replication, &Secret::new("second"), Duration::ZERO).unwrap();
    *token.lock() = "second";
    for body in [b"repeated", b"upgraded"] {
        assert_eq!(call(&peers, body).await.unwrap(), body);
    }
    assert_eq!(responses(&api, 101).await, 2.0);

    api.tokens.replace(Credential::Replication, &Secret::new("third"), Duration::ZERO).unwrap();
    let refused = call(&peers, b"after").await;
    assert!(matches!(&refused, Err(PeerError::Refused(text)) if text.contains("api.repl_token")), "{refused:?}");
    assert_eq!(script.callers.lock().len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_closes_idle_connections_and_lets_a_call_finish() {
    let pair = pair(patient()).await;
    let waiting = waiting_call(&pair).await;
    let mut idle = upgraded(pair.api.addr).await;
    let shutdown = tokio::spawn(pair.api.server.shutdown());
    assert_eq!(read_to_close(&mut idle).await, CLOSING);
    assert!(!shutdown.is_finished());

    pair.script.release.add_permits(1);
    assert_eq!(waiting.await.unwrap().unwrap(), b"wait");
    tokio::time::timeout(PATIENCE, shutdown).await.unwrap().unwrap();
    let after = call(&pair.peers, b"after").await;
    assert!(matches!(after, Err(PeerError::Unreachable(_))), "{after:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_is_cut_after_the_grace_period_or_when_the_api_is_dropped() {
    for is_dropped in [false, true] {
        let pair = pair(RestConfig { shutdown_grace: Duration::from_millis(50), ..patient() }).await;
        let waiting = waiting_call(&pair).await;
        if is_dropped {
            drop(pair.api.server);
        } else {
            pair.api.server.shutdown().await;
        }
        pair.script.has_waiting(0).await;
        assert!(matches!(waiting.await.unwrap(), Err(PeerError::NoAnswer(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standing_connection_keeps_its_place() {
    let api = start_with(RestConfig { max_connections_per_address: 1, ..patient() }, Some(NODES_TOKEN)).await;
    let mut standing = upgraded(api.addr).await;
    standing.write_all(b"\0\0\0\0\0\x01x").await.unwrap();
    standing.read_u8().await.unwrap();
    let mut waiting = tokio::spawn(api.client.get(api.url("/health")).send());
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut waiting).await.is_err(), "the place is taken");
    drop(standing);
    assert_eq!(waiting.await.unwrap().unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_or_malformed_frame_ends_the_connection() {
    let pair = pair(patient()).await;
    let too_large = INTERNAL_BODY_BYTES_MAX as u32 + 1;
    for (body_bytes, name_bytes, status) in [(too_large, 6u16, 413u16), (u32::MAX, 6, 413), (0, 0, 400), (0, 256, 400)]
    {
        let mut stream = upgraded(pair.api.addr).await;
        stream.write_all(&[&body_bytes.to_be_bytes()[..], &name_bytes.to_be_bytes()].concat()).await.unwrap();
        assert_eq!(read_to_close(&mut stream).await[4..6], status.to_be_bytes(), "{body_bytes} {name_bytes}");
    }
    assert_eq!(pair.script.callers.lock().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_url_leaves_the_old_connections() {
    let old = pair(patient()).await;
    let new = pair(patient()).await;
    call(&old.peers, b"before").await.unwrap();
    old.peers.learn(NODE, &new.api.url(""));
    call(&old.peers, b"after").await.unwrap();
    assert_eq!(old.script.callers.lock().len(), 2);
    assert_eq!(new.script.callers.lock().len(), 2);
}
