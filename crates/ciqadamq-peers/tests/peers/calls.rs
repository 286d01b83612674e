//! Calls to nodes that answer, refuse, hang, or are not there.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Lane, PeerError, Peers, Reachability, Secret};
use ciqadamq_peers::{HttpPeers, PeersConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const PATIENCE: Duration = Duration::from_secs(10);

/// A node that responds to the first request of each connection with `answer`, or hangs if that is `None`.
async fn node(answer: Option<&'static str>) -> (SocketAddr, tokio::sync::mpsc::UnboundedReceiver<String>) {
    node_that(move |_| answer).await
}

async fn node_that(
    answer: impl Fn(&str) -> Option<&'static str> + Clone + Send + 'static,
) -> (SocketAddr, tokio::sync::mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let (got, requests) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let (mut tcp, _) = listener.accept().await.unwrap();
            let (got, answer) = (got.clone(), answer.clone());
            tokio::spawn(async move {
                let mut request = Vec::new();
                let mut chunk = [0; 1024];
                while !String::from_utf8_lossy(&request).ends_with("body!") {
                    let n = tcp.read(&mut chunk).await.unwrap();
                    request.extend_from_slice(&chunk[..n]);
                }
                let request = String::from_utf8(request).unwrap();
                let answer = answer(&request);
                got.send(request).unwrap();
                match answer {
                    Some(answer) => tcp.write_all(answer.as_bytes()).await.unwrap(),
                    None => std::future::pending().await,
                }
            });
        }
    });
    (addr, requests)
}

fn peers(addr: SocketAddr) -> HttpPeers {
    let credentials = Arc::new(|| vec![Secret::new("the-token")]);
    let addresses = vec![(1, "http://me:1".to_owned()), (2, format!("http://{addr}/"))];
    HttpPeers::new(PeersConfig { this: 1, addresses, credentials, authorities: None }).unwrap()
}

async fn call(peers: &HttpPeers) -> Result<Vec<u8>, PeerError> {
    peers.call(2, "echo", Lane::Common, b"body!".to_vec(), PATIENCE).await
}

#[tokio::test]
async fn a_call_carries_the_credential_and_brings_the_answer() {
    let (addr, mut requests) = node(Some("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nyes")).await;
    let peers = peers(addr);
    assert_eq!(peers.others(), [2]);
    assert_eq!(call(&peers).await.unwrap(), b"yes");
    assert_eq!(peers.reachability(2), Reachability::Reachable);
    let request = requests.recv().await.unwrap().to_ascii_lowercase();
    assert!(request.starts_with("post /internal/v1/echo http/1.1\r\n"), "{request}");
    assert!(request.contains("authorization: bearer the-token\r\n"), "{request}");
    assert!(!format!("{peers:?}").contains("the-token"));
}

#[tokio::test]
async fn a_refused_call_did_nothing_and_the_node_counts_as_reachable() {
    let (addr, _requests) =
        node(Some("HTTP/1.1 503 X\r\ncontent-length: 20\r\n\r\n{\"error\":\"not today\"}".trim_end())).await;
    let peers = peers(addr);
    // The body is one byte short, so its text is lost, but the status still counts.
    assert!(call(&peers).await.unwrap_err().nothing_was_done());
    assert_eq!(peers.reachability(2), Reachability::Reachable);

    let (addr, _requests) = node(Some("HTTP/1.1 401 X\r\ncontent-length: 0\r\n\r\n")).await;
    let error = call(&self::peers(addr)).await.unwrap_err();
    assert!(matches!(&error, PeerError::Refused(text) if text.contains("api.repl_token")), "{error}");
}

#[tokio::test]
async fn a_refused_connection_is_distinguished_from_a_timeout() {
    let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let gone = peers(free);
    assert!(matches!(call(&gone).await.unwrap_err(), PeerError::Unreachable(_)));
    assert!(matches!(gone.reachability(2), Reachability::Unreachable { .. }));

    let (addr, mut requests) = node(None).await;
    let hangs = peers(addr);
    let error = hangs.call(2, "echo", Lane::Common, b"body!".to_vec(), Duration::from_millis(300)).await.unwrap_err();
    assert!(matches!(error, PeerError::NoAnswer(_)) && requests.recv().await.is_some());
    assert!(matches!(hangs.reachability(2), Reachability::Unreachable { .. }));
    assert!(matches!(hangs.call(9, "echo", Lane::Common, vec![], PATIENCE).await, Err(PeerError::NoAddress(9))));
}

/// The nodes learn of a rotated credential at different times.
#[tokio::test]
async fn a_node_is_called_with_the_credential_that_it_knows() {
    const YES: &str = "HTTP/1.1 200 OK\r\ncontent-length: 3\r\nconnection: close\r\n\r\nyes";
    const NO: &str = "HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    const THROTTLED: &str = "HTTP/1.1 429 Too Many Requests\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    for (knows, no) in [("Bearer new", NO), ("Bearer old", NO), ("Bearer new", THROTTLED), ("Bearer old", THROTTLED)] {
        let (addr, mut requests) = node_that(move |request| Some(if request.contains(knows) { YES } else { no })).await;
        let credentials = Arc::new(|| ["new", "old"].map(Secret::new).into());
        let addresses = vec![(2, format!("http://{addr}"))];
        let peers = HttpPeers::new(PeersConfig { this: 1, addresses, credentials, authorities: None }).unwrap();
        for _ in 0..3 {
            assert_eq!(call(&peers).await.unwrap(), b"yes", "{knows}");
        }
        let mut shown = Vec::new();
        while let Ok(request) = requests.try_recv() {
            shown.push(request.contains(knows));
        }
        let refused = shown.iter().filter(|is_known| !**is_known).count();
        assert!(refused <= 1, "what is refused is not shown again and again: {shown:?}");
    }
}

#[tokio::test]
async fn a_node_without_a_credential_makes_no_call() {
    let (addr, mut requests) = node(Some("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")).await;
    let addresses = vec![(2, format!("http://{addr}"))];
    let peers =
        HttpPeers::new(PeersConfig { this: 1, addresses, credentials: Arc::new(Vec::new), authorities: None }).unwrap();
    assert!(matches!(call(&peers).await, Err(PeerError::Unavailable(_))));
    let at = peers.call_at(&format!("http://{addr}"), "echo", b"body!".to_vec(), PATIENCE).await;
    assert!(matches!(at, Err(PeerError::Unavailable(_))));
    assert_eq!(peers.reachability(2), Reachability::Unknown);
    assert!(requests.try_recv().is_err());
}

#[tokio::test]
async fn a_vital_call_does_not_wait_for_hanging_calls() {
    let (addr, mut requests) = node(None).await;
    let peers = Arc::new(peers(addr));
    let calls: Vec<_> = (0..200)
        .map(|_| {
            let peers = peers.clone();
            tokio::spawn(async move { call(&peers).await })
        })
        .collect();
    for _ in 0..64 {
        requests.recv().await.unwrap();
    }
    let vital = tokio::spawn(async move { peers.call(2, "vital", Lane::Vital, b"body!".to_vec(), PATIENCE).await });
    let request = tokio::time::timeout(PATIENCE, requests.recv()).await.unwrap().unwrap();
    assert!(request.starts_with("POST /internal/v1/vital "), "{request}");
    calls.iter().chain([&vital]).for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test]
async fn a_node_learned_at_run_time_can_be_called() {
    let (addr, _requests) = node(Some("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")).await;
    let peers = peers("127.0.0.1:1".parse().unwrap());
    peers.learn(3, &format!("http://{addr}"));
    peers.learn(1, "http://myself");
    assert_eq!(peers.others(), [2, 3]);
    assert_eq!(peers.call(3, "echo", Lane::Common, b"body!".to_vec(), PATIENCE).await.unwrap(), b"");
}

#[tokio::test]
async fn invalid_authorities_are_refused() {
    let credentials = Arc::new(|| vec![Secret::new("t")]);
    for pem in ["", "rubbish", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
        let config =
            PeersConfig { this: 1, addresses: vec![], credentials: credentials.clone(), authorities: Some(pem.into()) };
        assert!(HttpPeers::new(config).is_err(), "{pem:?}");
    }
}
