//! Nodes that offer an upgrade and then refuse it, or misbehave on the standing connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ciqadamq_core::{Lane, PeerError, Peers, Secret};
use ciqadamq_peers::{HttpPeers, PeersConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

pub const PATIENCE: Duration = Duration::from_secs(10);
pub const OFFER: &[u8] =
    b"HTTP/1.1 200 OK\r\nciqadamq-upgrade: ciqadamq-calls/1\r\nconnection: close\r\ncontent-length: 4\r\n\r\nhttp";
const SWITCHING: &[u8] = b"HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: ciqadamq-calls/1\r\n\r\n";

/// What a node does with an upgrade request.
#[derive(Debug, Clone, Copy)]
enum OnUpgrade {
    Refuses,
    Closes,
    Hangs,
    /// It accepts, and responds to each call with these bytes. With none, it closes the connection.
    Responds(&'static [u8]),
}

struct Node {
    peers: HttpPeers,
    upgrades: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Node {
    /// A node and its client, which has seen the offer.
    async fn start(on_upgrade: OnUpgrade) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = vec![(2, format!("http://{}", listener.local_addr().unwrap()))];
        let upgrades = Arc::new(AtomicUsize::new(0));
        let counter = upgrades.clone();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                connections.spawn(serve(listener.accept().await.unwrap().0, on_upgrade, counter.clone()));
            }
        });
        let credentials = Arc::new(|| vec![Secret::new("the-token")]);
        let peers = HttpPeers::new(PeersConfig { this: 1, addresses, credentials, authorities: None }).unwrap();
        let node = Self { peers, upgrades, task };
        assert_eq!(node.call(PATIENCE).await.unwrap(), b"http");
        node
    }

    async fn call(&self, timeout: Duration) -> Result<Vec<u8>, PeerError> {
        self.peers.call(2, "echo", Lane::Common, b"body!".to_vec(), timeout).await
    }
}

async fn serve(mut tcp: TcpStream, on_upgrade: OnUpgrade, upgrades: Arc<AtomicUsize>) {
    let head = read_through(&mut tcp, b"\r\n\r\n").await.unwrap();
    if !head.starts_with(b"POST /internal/v1/upgrade ") {
        read_through(&mut tcp, b"body!").await.unwrap();
        return tcp.write_all(OFFER).await.unwrap();
    }
    upgrades.fetch_add(1, Ordering::Relaxed);
    match on_upgrade {
        OnUpgrade::Refuses => {
            tcp.write_all(b"HTTP/1.1 404 X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        }
        OnUpgrade::Closes => {}
        OnUpgrade::Hangs => std::future::pending().await,
        OnUpgrade::Responds(response) => {
            tcp.write_all(SWITCHING).await.unwrap();
            while let Some(call) = read_through(&mut tcp, b"body!").await
                && !response.is_empty()
            {
                assert_eq!(call, b"\0\0\0\x05\0\x04echobody!");
                tcp.write_all(response).await.unwrap();
            }
        }
    }
}

pub async fn read_through(tcp: &mut TcpStream, end: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end) {
        bytes.push(tcp.read_u8().await.ok()?);
    }
    Some(bytes)
}

#[tokio::test]
async fn a_failed_upgrade_loses_no_call_and_is_not_repeated() {
    for on_upgrade in [OnUpgrade::Refuses, OnUpgrade::Closes, OnUpgrade::Hangs] {
        let node = Node::start(on_upgrade).await;
        for _ in 0..3 {
            assert_eq!(node.call(Duration::from_secs(4)).await.unwrap(), b"http", "{on_upgrade:?}");
        }
        assert_eq!(node.upgrades.load(Ordering::Relaxed), 1, "{on_upgrade:?}");
    }
}

#[tokio::test]
async fn a_node_that_died_with_an_idle_connection_is_unreachable() {
    let node = Node::start(OnUpgrade::Responds(b"\0\0\0\x05\0\xc8frame")).await;
    for _ in 0..3 {
        assert_eq!(node.call(PATIENCE).await.unwrap(), b"frame");
    }
    assert_eq!(node.upgrades.load(Ordering::Relaxed), 1);

    node.task.abort();
    // This runtime has one thread. It drops the node's tasks and polls its sockets before the timer fires.
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let outcome = node.call(PATIENCE).await;
    assert!(matches!(outcome, Err(PeerError::Unreachable(_))), "{outcome:?}");
}

#[tokio::test]
async fn a_call_that_meets_a_closing_connection_goes_by_http() {
    let node = Node::start(OnUpgrade::Responds(b"\0\0\0\0\x01\x9a")).await;
    assert_eq!(node.call(PATIENCE).await.unwrap(), b"http");
    assert_eq!(node.upgrades.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_missing_oversized_or_malformed_response_leaves_the_outcome_unknown() {
    for response in [&b""[..], b"\xff\xff\xff\xff\0\xc8", b"\0\0\0\0\0\0", b"\0\0\0\0\x01\x2c"] {
        let node = Node::start(OnUpgrade::Responds(response)).await;
        for _ in 0..2 {
            let outcome = node.call(PATIENCE).await;
            assert!(matches!(outcome, Err(PeerError::NoAnswer(_))), "{response:?}: {outcome:?}");
        }
        assert_eq!(node.upgrades.load(Ordering::Relaxed), 2, "{response:?}: the connection is not reused");
    }
}
