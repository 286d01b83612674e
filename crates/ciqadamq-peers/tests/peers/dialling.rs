//! The handshakes that calls cause, with a node whose steps the test releases one by one.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use ciqadamq_core::{ClusterIdentity, Lane, PeerError, Peers, Secret};
use ciqadamq_gate::{ServerTls, tls_config};
use ciqadamq_peers::{HANDSHAKE_REFUSED, HttpPeers, PeersConfig};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::upgrades::PATIENCE;

const MANY: usize = 1000;

struct Node {
    tls: ServerTls,
    status: u16,
    connections: AtomicUsize,
    /// The node adds a permit when it begins to wait for one of the other two.
    arrivals: Semaphore,
    handshakes: Semaphore,
    responses: Semaphore,
}

async fn start(host: &str, status: u16, handshakes: usize, responses: usize) -> (HttpPeers, Arc<Node>) {
    let identity = rcgen::generate_simple_self_signed([host.into()]).unwrap();
    let mut file = NamedTempFile::new().unwrap();
    write!(file, "{}{}", identity.cert.pem(), identity.signing_key.serialize_pem()).unwrap();
    let node = Arc::new(Node {
        tls: ServerTls::new(tls_config(file.path(), file.path(), None).unwrap()),
        status,
        connections: AtomicUsize::new(0),
        arrivals: Semaphore::new(0),
        handshakes: Semaphore::new(handshakes),
        responses: Semaphore::new(responses),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = vec![(2, format!("https://{}", listener.local_addr().unwrap()))];
    let serving = node.clone();
    tokio::spawn(async move {
        loop {
            tokio::spawn(serving.clone().serve(listener.accept().await.unwrap().0));
        }
    });
    let credentials = Arc::new(|| vec![Secret::new("the-token")]);
    let authorities = Some(identity.cert.pem().into());
    (HttpPeers::new(PeersConfig { this: 1, addresses, credentials, authorities }).unwrap(), node)
}

impl Node {
    async fn serve(self: Arc<Self>, tcp: TcpStream) -> std::io::Result<()> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.pass(&self.handshakes).await;
        let mut stream = self.tls.accept(tcp).await?;
        loop {
            let mut request = Vec::new();
            while !request.ends_with(b"body!") {
                request.push(stream.read_u8().await?);
            }
            self.pass(&self.responses).await;
            stream.write_all(format!("HTTP/1.1 {} X\r\ncontent-length: 0\r\n\r\n", self.status).as_bytes()).await?;
            stream.flush().await?;
        }
    }

    async fn pass(&self, step: &Semaphore) {
        self.arrivals.add_permits(1);
        step.acquire().await.unwrap().forget();
    }

    /// Cancels a call when the node has reached this many steps.
    async fn give_up_after(&self, peers: &HttpPeers, steps: u32) {
        tokio::select! {
            outcome = call(peers) => panic!("{outcome:?}"),
            _ = self.arrivals.acquire_many(steps) => {}
        }
    }
}

async fn call(peers: &HttpPeers) -> Result<Vec<u8>, PeerError> {
    peers.call(2, "echo", Lane::Vital, b"body!".to_vec(), PATIENCE).await
}

#[tokio::test]
async fn a_handshake_outlives_its_call_and_serves_the_next() {
    let (peers, node) = start("127.0.0.1", 200, 0, MANY).await;
    node.give_up_after(&peers, 1).await;
    node.handshakes.add_permits(1);
    call(&peers).await.unwrap();
}

#[tokio::test]
async fn a_vital_call_that_gives_up_leaves_its_connection_to_the_next() {
    let (peers, node) = start("127.0.0.1", 200, 1, 0).await;
    node.give_up_after(&peers, 2).await;
    node.responses.add_permits(2);
    call(&peers).await.unwrap();
}

#[tokio::test]
async fn waiting_calls_share_the_one_connection_that_opens() {
    let (peers, node) = start("127.0.0.1", 200, 1, MANY).await;
    futures::future::try_join_all((0..30).map(|_| call(&peers))).await.unwrap();
    assert!(node.connections.load(Ordering::Relaxed) < 10);
}

#[tokio::test]
async fn a_node_that_finishes_no_handshake_is_unreachable() {
    let (peers, _node) = start("127.0.0.1", 200, 0, 0).await;
    assert_eq!(call(&peers).await, Err(PeerError::Unreachable("the TLS handshake is slow".into())));
}

#[tokio::test]
async fn a_caller_that_has_joined_no_cluster_keeps_its_connection_through_rejections() {
    let (peers, _node) = start("127.0.0.1", 400, 1, MANY).await;
    peers.identify(Arc::new(ClusterIdentity::default()));
    for _ in 0..3 {
        assert_eq!(call(&peers).await, Err(PeerError::Refused("400 Bad Request".into())));
    }
}

#[tokio::test]
async fn a_wrong_certificate_or_cluster_is_not_dialled_for_each_call() {
    for (host, reason) in [("other", HANDSHAKE_REFUSED), ("127.0.0.1", "421")] {
        let (peers, node) = start(host, 421, MANY, MANY).await;
        let since = Instant::now();
        let mut outcomes = Vec::new();
        for _ in 0..100 {
            outcomes.push(call(&peers).await);
        }
        let last = outcomes.last();
        assert!(matches!(last, Some(Err(PeerError::Unreachable(text))) if text.starts_with(reason)), "{outcomes:?}");
        assert!(node.connections.load(Ordering::Relaxed) <= 8 + since.elapsed().as_secs() as usize);
    }
}
