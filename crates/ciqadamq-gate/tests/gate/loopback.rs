//! The deprecated `Gate::serve`, which copies each stream to an engine's listener.
#![allow(deprecated)]

use std::net::SocketAddr;
use std::time::Duration;

use ciqadamq_gate::{GateConfig, GateListener, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::carrying::noise;
use super::shutdown::wait_until_refused;
use super::support::{
    CONNECT, Site, frame, listener, read, read_close, read_frame, read_to_end, soon, upgrade_request,
};

/// Accepts as the engine's internal listener does.
struct Engine(TcpListener);

/// One connection, its PROXY header taken off.
struct EngineSide {
    stream: TcpStream,
    /// The client's address according to the header.
    source: SocketAddr,
    header: Vec<u8>,
    /// The gate's end.
    peer: SocketAddr,
}

impl Engine {
    async fn start() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    fn addr(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    /// The next connection, whose header must be there with the first bytes.
    async fn accept(&self) -> EngineSide {
        let (mut stream, peer) = soon(self.0.accept()).await.unwrap();
        let mut seen = [0; 1024];
        let n = soon(stream.peek(&mut seen)).await.unwrap();
        let len = match seen[13] {
            0x11 => 28,
            0x21 => 52,
            other => panic!("unexpected family {other:#x}"),
        };
        assert!(n >= len, "the header came in pieces");
        assert_eq!(&seen[..13], b"\r\n\r\n\0\r\nQUIT\n\x21");
        let mut header = vec![0; len];
        stream.read_exact(&mut header).await.unwrap();
        let port = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
        let source = if len == 28 {
            SocketAddr::new(<[u8; 4]>::try_from(&header[16..20]).unwrap().into(), port(24))
        } else {
            SocketAddr::new(<[u8; 16]>::try_from(&header[16..32]).unwrap().into(), port(48))
        };
        EngineSide { stream, source, header, peer }
    }

    /// The next connection, whose first packet must be [`CONNECT`].
    async fn accept_client(&self) -> EngineSide {
        let mut side = self.accept().await;
        assert_eq!(read(&mut side.stream, CONNECT.len()).await, CONNECT);
        side
    }
}

async fn site(transport: Transport, proxy_protocol: bool) -> Site<Engine> {
    site_with(GateConfig::new(vec![listener("door", transport, proxy_protocol)])).await
}

async fn site_with(config: GateConfig) -> Site<Engine> {
    let engine = Engine::start().await;
    let upstream = engine.addr();
    Site::new(config, engine, |gate| gate.serve(upstream))
}

async fn established(site: &Site<Engine>) -> (TcpStream, EngineSide) {
    let mut client = site.websocket().await;
    client.write_all(&frame(0x82, CONNECT)).await.unwrap();
    let engine = site.handler.accept_client().await;
    (client, engine)
}

async fn established_tcp(site: &Site<Engine>) -> (TcpStream, EngineSide) {
    let mut client = site.connect().await;
    client.write_all(CONNECT).await.unwrap();
    let engine = site.handler.accept_client().await;
    (client, engine)
}

#[tokio::test]
async fn shutdown_delivers_what_the_engine_said_and_closes_with_1001() {
    let site = site(Transport::WebSocket, false).await;
    let mut client = site.websocket().await;
    client.write_all(&frame(0x82, CONNECT)).await.unwrap();
    let mut engine = site.handler.accept_client().await;
    let mut pending = site.websocket().await;

    engine.stream.write_all(b"\xe0\x01\x8b").await.unwrap();
    let gate = site.gate.clone();
    let (_, (), ()) = tokio::join!(
        soon(gate.shutdown(Duration::from_secs(10))),
        async {
            assert_eq!(read_frame(&mut client).await, (0x82, b"\xe0\x01\x8b".to_vec()));
            assert_eq!(read_close(&mut client).await, 1001);
            drop(client);
            assert_eq!(read_close(&mut pending).await, 1001);
            drop(pending);
        },
        async {
            assert_eq!(read_to_end(&mut engine.stream).await, b"");
            drop(engine);
        }
    );
    assert_eq!(site.metric("ciqadamq_gate_connections", &[]), 0.0);
    wait_until_refused(site.addr("door")).await;
}

#[tokio::test]
async fn deadline_closes_the_remaining_connections() {
    let site = site(Transport::Tcp, false).await;
    let mut client = site.connect().await;
    client.write_all(CONNECT).await.unwrap();
    let _engine = site.handler.accept_client().await;
    soon(site.gate.shutdown(Duration::from_millis(200))).await;
    assert_eq!(site.metric("ciqadamq_gate_connections", &[]), 0.0);
    assert_eq!(read_to_end(&mut client).await, b"");
}

#[tokio::test]
async fn dropping_the_last_handle_closes_the_connections() {
    let site = site(Transport::Tcp, false).await;
    let addr = site.addr("door");
    let mut client = site.connect().await;
    client.write_all(CONNECT).await.unwrap();
    let _engine = site.handler.accept_client().await;
    drop(site);
    assert_eq!(read_to_end(&mut client).await, b"");
    wait_until_refused(addr).await;
}

#[tokio::test]
async fn message_right_before_the_clients_end_is_delivered_and_so_is_the_answer() {
    let site = site(Transport::Tcp, false).await;
    let (mut client, mut engine) = established_tcp(&site).await;
    let last = noise(300_000, 4);
    let (received, ()) = tokio::join!(read_to_end(&mut engine.stream), async {
        client.write_all(&last).await.unwrap();
        client.shutdown().await.unwrap();
    });
    assert_eq!(received, last);
    // The client has only closed its half.
    engine.stream.write_all(b"\xe0\0").await.unwrap();
    drop(engine);
    assert_eq!(read_to_end(&mut client).await, b"\xe0\0");
    site.wait_for_open(0.0).await;
}

#[tokio::test]
async fn client_that_does_not_read_for_too_long_is_closed() {
    let mut config = GateConfig::new(vec![listener("door", Transport::WebSocket, false)]);
    config.stall_timeout = Duration::from_millis(500);
    let site = site_with(config).await;
    let (client, mut engine) = established(&site).await;
    let sender = tokio::spawn(async move { while engine.stream.write_all(&[0xab; 64 * 1024]).await.is_ok() {} });
    site.wait_for_open(0.0).await;
    soon(sender).await.unwrap();
    drop(client);
}

#[tokio::test]
async fn message_right_before_the_engines_end_is_delivered() {
    let last = noise(300_000, 3);
    let site_tcp = site(Transport::Tcp, false).await;
    let (mut client, mut engine) = established_tcp(&site_tcp).await;
    engine.stream.write_all(&last).await.unwrap();
    drop(engine);
    assert_eq!(read_to_end(&mut client).await, last);

    let site_ws = site(Transport::WebSocket, false).await;
    let (mut client, mut engine) = established(&site_ws).await;
    engine.stream.write_all(&last).await.unwrap();
    drop(engine);
    let mut received = Vec::new();
    while received.len() < last.len() {
        received.extend(read_frame(&mut client).await.1);
    }
    assert_eq!(received, last);
    // Unread input must not turn the close into a reset.
    client.write_all(&frame(0x82, &[0xc0; 100_000])).await.unwrap();
    assert_eq!(read_close(&mut client).await, 1000);
    drop(client);
    site_ws.wait_for_open(0.0).await;
}

#[tokio::test]
async fn unreachable_engine_is_told_to_the_client() {
    let registry = prometheus::Registry::new();
    let gate =
        ciqadamq_gate::Gate::bind(GateConfig::new(vec![listener("door", Transport::WebSocket, false)]), &registry);
    let gate = gate.unwrap();
    let addr = gate.local_addrs()[0].1;
    // A port that was free a moment ago, with nobody on it.
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let _gate = gate.serve(nobody);
    let mut client = tokio::net::TcpStream::connect(addr).await.unwrap();
    client.write_all(upgrade_request("").as_bytes()).await.unwrap();
    client.write_all(&frame(0x82, CONNECT)).await.unwrap();
    let bytes = read_to_end(&mut client).await;
    assert!(bytes.ends_with(&[0x88, 2, 0x03, 0xf3]), "close frame 1011: {}", bytes.escape_ascii());
}

#[tokio::test]
async fn connect_that_claims_more_than_a_packet_may_have_is_closed_at_its_start() {
    let config = GateConfig::new(vec![listener("door", Transport::WebSocket, false)]);
    let site = site_with(GateConfig { max_packet_size: 1000, ..config }).await;
    let mut client = site.websocket().await;
    client.write_all(&frame(0x82, b"\x10\xff\xff\xff\x7f and the start")).await.unwrap();
    assert_eq!(read_close(&mut client).await, 1009);
    let mut client = site.websocket().await;
    client.write_all(&frame(0x82, b"\x10\xe9\x07 and the start")).await.unwrap();
    assert_eq!(read_close(&mut client).await, 1009);
    site.wait_for_failures("too_large", 2.0).await;
}

#[tokio::test]
async fn address_in_the_header_is_the_clients_and_leads_to_the_engines_socket() {
    let mut config = GateConfig::new(vec![listener("door", Transport::WebSocket, false)]);
    let dual: GateListener =
        GateListener { addr: "[::]:0".parse().unwrap(), ..listener("dual", Transport::Tcp, false) };
    config.listeners.push(dual);
    let site = site_with(config).await;

    let mut client = site.websocket().await;
    let addr = client.local_addr().unwrap();
    client.write_all(&frame(0x82, CONNECT)).await.unwrap();
    let mut engine = site.handler.accept_client().await;
    assert_eq!(engine.source, addr);
    assert_eq!(engine.header.len(), 28);
    assert_eq!(site.gate.engine_peer(addr), Some(engine.peer));
    drop(client);
    assert_eq!(read_to_end(&mut engine.stream).await, b"");
    drop(engine);
    site.wait_for_open(0.0).await;
    assert_eq!(site.gate.engine_peer(addr), None);

    // An IPv4 client of a dual-stack socket is an IPv4 client.
    let port = site.addr("dual").port();
    for (to, len) in [(format!("127.0.0.1:{port}"), 28), (format!("[::1]:{port}"), 52)] {
        let mut client = TcpStream::connect(to).await.unwrap();
        client.write_all(CONNECT).await.unwrap();
        let mut engine = site.handler.accept().await;
        assert_eq!(read(&mut engine.stream, CONNECT.len()).await, CONNECT);
        assert_eq!(engine.source, client.local_addr().unwrap());
        assert_eq!(engine.header.len(), len);
    }
}
