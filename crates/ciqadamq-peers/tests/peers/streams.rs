//! Several calls at a time on a standing connection, against the real serving end.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{CallStream, InternalService, InternalServices, Lane, PeerError, Peers, Secret, ServiceError};
use ciqadamq_peers::{CallLimits, Caller, HttpPeers, PeersConfig, serve_calls};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::Barrier;

use crate::upgrades::{OFFER, PATIENCE, read_through};

/// The number of calls that must run at the same time before any of them ends.
const TOGETHER: usize = 5;

/// Responds to `body!` at once, refuses `no`, and returns the first byte of any other call once enough are running.
struct Server {
    arrivals: Mutex<Vec<u8>>,
    together: Barrier,
    is_admitted: AtomicBool,
    upgrades: AtomicUsize,
}

#[async_trait]
impl InternalService for Server {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        match &body[..] {
            b"body!" => return Ok(b"frame".to_vec()),
            b"no" => return Err(ServiceError::Unavailable("not now".into())),
            _ => self.arrivals.lock().push(body[0]),
        }
        assert!(body.iter().all(|byte| *byte == body[0]));
        self.together.wait().await;
        Ok(vec![body[0]])
    }
}

impl Caller for Server {
    fn admitted_by(&self) -> Option<&'static str> {
        self.is_admitted.load(SeqCst).then_some("token")
    }

    fn address(&self) -> &str {
        "test"
    }

    fn responded(&self, _: u16, _: Duration) {}
}

/// A client with one idle standing connection to a server.
async fn connect() -> (HttpPeers, Arc<Server>) {
    let server = Arc::new(Server {
        arrivals: Mutex::default(),
        together: Barrier::new(TOGETHER),
        is_admitted: AtomicBool::new(true),
        upgrades: AtomicUsize::new(0),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = vec![(2, format!("http://{}", listener.local_addr().unwrap()))];
    tokio::spawn(serve(listener, server.clone()));
    let credentials = Arc::new(|| vec![Secret::new("the-token")]);
    let peers = HttpPeers::new(PeersConfig { this: 1, addresses, credentials, authorities: None }).unwrap();
    assert!(peers.stream(2, "test").is_none() && peers.round_trip(2).is_none());
    assert_eq!(call(&peers).await, b"http");
    assert_eq!(call(&peers).await, b"frame");
    (peers, server)
}

async fn serve(listener: TcpListener, server: Arc<Server>) {
    let services = Arc::new(InternalServices::new());
    services.offer("test", server.clone());
    loop {
        let mut tcp = listener.accept().await.unwrap().0;
        if !read_through(&mut tcp, b"\r\n\r\n").await.unwrap().starts_with(b"POST /internal/v1/upgrade ") {
            read_through(&mut tcp, b"body!").await.unwrap();
            tcp.write_all(OFFER).await.unwrap();
            continue;
        }
        server.upgrades.fetch_add(1, SeqCst);
        let response = "HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: ciqadamq-calls/1\r\n\r\n";
        tcp.write_all(response.as_bytes()).await.unwrap();
        let limits = CallLimits { idle_timeout: PATIENCE, request_timeout: PATIENCE };
        let stop = Box::pin(std::future::pending());
        tokio::spawn(serve_calls(Box::new(tcp), services.clone(), server.clone(), limits, stop));
    }
}

async fn call(peers: &HttpPeers) -> Vec<u8> {
    peers.call(2, "test", Lane::Vital, b"body!".to_vec(), PATIENCE).await.unwrap()
}

async fn response(stream: &mut Box<dyn CallStream>) -> Result<Vec<u8>, PeerError> {
    poll_fn(|cx| stream.poll_response(cx)).await
}

#[tokio::test]
async fn calls_of_any_size_run_together_and_in_order_on_one_connection() {
    let (peers, server) = connect().await;
    let mut stream = peers.stream(2, "test").unwrap();
    let sizes = [5 << 20, 1, 40_000, 3 << 20, 2];
    (0..2 * TOGETHER).for_each(|number| stream.send(vec![number as u8; sizes[number % TOGETHER]]));
    for number in 0..2 * TOGETHER as u8 {
        assert_eq!(response(&mut stream).await.unwrap(), [number]);
    }
    assert!(server.arrivals.lock().iter().copied().eq(0..2 * TOGETHER as u8));

    drop(stream);
    assert_eq!(call(&peers).await, b"frame");
    assert_eq!(server.upgrades.load(SeqCst), 1, "the connection is used again");
    assert!(peers.round_trip(2).is_some());
}

#[tokio::test]
async fn no_call_gets_the_response_of_a_stream_that_has_failed_or_was_dropped() {
    let (peers, server) = connect().await;
    for first in [&b"no"[..], b"body!"] {
        let mut stream = peers.stream(2, "test").unwrap();
        stream.send(first.to_vec());
        stream.send(b"no".to_vec());
        assert_eq!(response(&mut stream).await.is_ok(), first == b"body!");
        drop(stream);
        assert_eq!(call(&peers).await, b"frame");
    }
    assert_eq!(server.upgrades.load(SeqCst), 3);
}

#[tokio::test]
async fn a_revoked_token_ends_a_stream_and_runs_no_further_call() {
    let (peers, server) = connect().await;
    let mut stream = peers.stream(2, "test").unwrap();
    stream.send(b"body!".to_vec());
    assert_eq!(response(&mut stream).await.unwrap(), b"frame");
    server.is_admitted.store(false, SeqCst);
    stream.send(vec![1]);
    assert!(matches!(response(&mut stream).await, Err(PeerError::NoAnswer(_))));
    assert!(server.arrivals.lock().is_empty());
}
