//! The listener between real sockets, with a service that responds with the client's address.
#![allow(clippy::unwrap_used)]

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use ciqadamq_gate::ProxyProtocol;
use ciqadamq_http::{Caller, Listener, ListenerConfig, Peer, ProxyHeader};
use hyper::Response;
use hyper::service::service_fn;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

const REQUEST: &str = "GET / HTTP/1.1\r\nHost: test\r\n\r\n";
const HOUR: Duration = Duration::from_secs(3600);
const PATIENCE: Duration = Duration::from_secs(20);

fn direct() -> ListenerConfig {
    ListenerConfig {
        name: "test",
        peers_prefix: None,
        caller: Caller::Api,
        max_connections: 16,
        max_connections_per_address: 0,
        max_waiting: 0,
        header_timeout: HOUR,
        write_timeout: HOUR,
        age_max: None,
        proxy_protocol: ProxyProtocol::Off,
        proxy_header: ProxyHeader::Required,
        tls: None,
        connections: None,
    }
}

fn proxied(proxy_header: ProxyHeader) -> ListenerConfig {
    ListenerConfig { proxy_protocol: ProxyProtocol::Everybody, proxy_header, ..direct() }
}

async fn start(config: ListenerConfig) -> SocketAddr {
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), config).await.unwrap();
    let addr = listener.local_addr();
    let service_for = |peer: Peer| {
        service_fn(move |_| async move { Ok::<_, Infallible>(Response::new(format!("<{}>", peer.addr.ip()))) })
    };
    tokio::spawn(listener.serve(service_for, pending(), Duration::ZERO));
    addr
}

/// Connects and sends a request, after a PROXY header that names `source` if there is one.
async fn request(addr: SocketAddr, source: Option<&str>) -> TcpStream {
    let header = source.map(|source| format!("PROXY TCP4 {source} 192.0.2.1 4000 80\r\n")).unwrap_or_default();
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all((header + REQUEST).as_bytes()).await.unwrap();
    stream
}

/// The address in the next response. `None` if the connection ends first.
async fn seen_address(stream: &mut TcpStream) -> Option<String> {
    let mut response = String::new();
    while !response.ends_with('>') {
        response.push(timeout(PATIENCE, stream.read_u8()).await.unwrap().ok()?.into());
    }
    Some(response.rsplit('<').next()?.trim_end_matches('>').into())
}

async fn ask(addr: SocketAddr, source: Option<&str>) -> Option<String> {
    seen_address(&mut request(addr, source).await).await
}

#[tokio::test]
async fn a_required_header_names_the_client() {
    let addr = start(proxied(ProxyHeader::Required)).await;
    assert_eq!(ask(addr, Some("203.0.113.7")).await.unwrap(), "203.0.113.7");
    assert_eq!(ask(addr, None).await, None);
}

#[tokio::test]
async fn a_skipped_header_is_optional_and_names_nobody() {
    let addr = start(proxied(ProxyHeader::Skipped)).await;
    assert_eq!(ask(addr, Some("203.0.113.7")).await.unwrap(), "127.0.0.1");
    assert_eq!(ask(addr, None).await.unwrap(), "127.0.0.1");
}

#[tokio::test]
async fn only_a_proxy_may_send_a_header() {
    let proxy_protocol = ProxyProtocol::Networks(vec!["192.0.2.0/24".parse().unwrap()]);
    let addr = start(ListenerConfig { proxy_protocol, ..direct() }).await;
    assert_eq!(ask(addr, Some("203.0.113.7")).await, None);
    assert_eq!(ask(addr, None).await.unwrap(), "127.0.0.1");
}

#[tokio::test]
async fn the_limit_per_address_counts_the_client_behind_a_proxy() {
    let addr = start(ListenerConfig { max_connections_per_address: 1, ..proxied(ProxyHeader::Required) }).await;
    let mut first = request(addr, Some("203.0.113.7")).await;
    assert!(seen_address(&mut first).await.is_some());
    assert_eq!(ask(addr, Some("203.0.113.7")).await, None);
    assert_eq!(ask(addr, Some("203.0.113.8")).await.unwrap(), "203.0.113.8");

    drop(first);
    timeout(PATIENCE, async { while ask(addr, Some("203.0.113.7")).await.is_none() {} }).await.unwrap();
}

#[tokio::test]
async fn a_connection_over_the_limit_waits_for_a_free_place() {
    let addr = start(ListenerConfig { max_connections: 1, ..direct() }).await;
    let mut first = request(addr, None).await;
    let mut second = request(addr, None).await;
    // These round trips would give the listener time to serve the second connection.
    for _ in 0..10 {
        assert!(seen_address(&mut first).await.is_some());
        first.write_all(REQUEST.as_bytes()).await.unwrap();
    }
    assert_eq!(second.try_read(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);

    drop(first);
    assert!(seen_address(&mut second).await.is_some());
}

#[tokio::test]
async fn a_connection_over_the_limit_of_its_address_waits_without_a_place() {
    let limits = ListenerConfig { max_connections: 2, max_connections_per_address: 1, max_waiting: 1, ..direct() };
    let addr = start(ListenerConfig { proxy_protocol: ProxyProtocol::Everybody, ..limits }).await;
    let crowd = [(); 3].map(async |()| {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        stream.write_all(b"PROXY TCP4 203.0.113.7 192.0.2.1 4000 80\r\n").await.unwrap();
        stream
    });
    let mut crowd = futures::future::join_all(crowd).await;
    // One is served and one waits. The third is closed.
    let ends = crowd.iter_mut().map(|stream| Box::pin(seen_address(stream)));
    let (response, closed, _) = futures::future::select_all(ends).await;
    assert_eq!(response, None);
    crowd.remove(closed);
    assert_eq!(ask(addr, Some("203.0.113.8")).await.unwrap(), "203.0.113.8");

    for stream in &mut crowd {
        stream.write_all(REQUEST.as_bytes()).await.unwrap();
    }
    for stream in &mut crowd {
        assert_eq!(seen_address(stream).await.unwrap(), "203.0.113.7");
    }
}

#[tokio::test]
async fn a_silent_proxy_is_closed() {
    let config = ListenerConfig { header_timeout: Duration::from_millis(50), ..proxied(ProxyHeader::Required) };
    let mut silent = TcpStream::connect(start(config).await).await.unwrap();
    assert_eq!(seen_address(&mut silent).await, None);
}

#[tokio::test]
async fn an_old_connection_is_closed() {
    let config = ListenerConfig { age_max: Some(Duration::from_millis(50)), ..direct() };
    let mut idle = TcpStream::connect(start(config).await).await.unwrap();
    assert_eq!(seen_address(&mut idle).await, None);
}
