//! The stream that `Gate::serve` hands over.

use std::io::ErrorKind;
use std::time::Duration;

use ciqadamq_gate::{Accepted, CloseReason, GateConfig, GateListener, Transport};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::support::{
    CONNACK, CONNECT, Site, frame, large_publish, listener, read, read_close, read_frame, read_to_end, site_with, soon,
    upgrade,
};
use super::tls::Files;

const TRANSPORTS: [Transport; 4] = [Transport::Tcp, Transport::Tls, Transport::WebSocket, Transport::WebSocketTls];

trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

struct ClientEnd {
    io: Box<dyn Io>,
    websocket: bool,
}

impl ClientEnd {
    async fn send(&mut self, bytes: &[u8]) {
        let bytes = if self.websocket { &frame(0x82, bytes) } else { bytes };
        self.io.write_all(bytes).await.unwrap();
        self.io.flush().await.unwrap();
    }

    async fn receive(&mut self, len: usize) -> Vec<u8> {
        if !self.websocket {
            return read(&mut self.io, len).await;
        }
        let mut bytes = Vec::new();
        while bytes.len() < len {
            let (first, payload) = read_frame(&mut self.io).await;
            assert_eq!(first, 0x82);
            bytes.extend(payload);
        }
        bytes
    }
}

/// A gate and a client that has not sent its CONNECT. `prepare` sets the client's socket options.
async fn open(transport: Transport, proxy: bool, prepare: fn(&TcpStream)) -> (Site, ClientEnd) {
    let files = Files::new();
    let door = GateListener { tls: Some(files.server(false)), ..listener("door", transport, proxy) };
    let site = site_with(GateConfig::new(vec![door]));
    let mut socket = site.connect().await;
    prepare(&socket);
    if proxy {
        socket.write_all(b"PROXY TCP4 203.0.113.7 192.0.2.1 4000 1883\r\n").await.unwrap();
    }
    let mut io: Box<dyn Io> =
        if transport.is_tls() { Box::new(files.secure(socket, None).await.unwrap()) } else { Box::new(socket) };
    if transport.is_websocket() {
        upgrade(&mut io).await;
    }
    (site, ClientEnd { io, websocket: transport.is_websocket() })
}

async fn established(transport: Transport, proxy: bool) -> (Site, ClientEnd, Accepted) {
    let (site, mut client) = open(transport, proxy, |_| {}).await;
    client.send(CONNECT).await;
    let accepted = site.accepted().await;
    (site, client, accepted)
}

#[tokio::test]
async fn every_transport_carries_large_packets_with_and_without_proxy() {
    let packets = large_publish().repeat(2);
    for (transport, proxy) in TRANSPORTS.into_iter().flat_map(|transport| [(transport, false), (transport, true)]) {
        println!("{transport:?}, PROXY {proxy}");
        let (site, mut client, accepted) = established(transport, proxy).await;
        assert_eq!((accepted.transport, &accepted.first_bytes[..]), (transport, CONNECT));
        if proxy {
            assert_eq!(format!("{} {}", accepted.peer, accepted.local), "203.0.113.7:4000 192.0.2.1:1883");
        } else {
            assert_eq!(accepted.local, site.addr("door"));
            assert!(accepted.peer.ip().is_loopback() && accepted.peer != accepted.local);
        }
        let mut stream = accepted.stream;
        let ((), received) = tokio::join!(client.send(&packets), read(&mut stream, packets.len()));
        assert!(received == packets);
        let (received, ()) = tokio::join!(client.receive(packets.len()), async {
            stream.write_all(&packets).await.unwrap();
            stream.shutdown().await.unwrap();
        });
        assert!(received == packets);
        let close: &[u8] = if client.websocket { b"\x88\x02\x03\xe8" } else { b"" };
        assert_eq!(read_to_end(&mut client.io).await, close);
        assert_eq!(site.metric("ciqadamq_gate_connections", &[]), 1.0);
        drop(stream);
        assert_eq!(site.metric("ciqadamq_gate_connections", &[]), 0.0);
    }
}

#[test]
fn stream_is_small_and_thread_safe() {
    fn size<T: Io + Send + Sync>() -> usize {
        size_of::<T>()
    }
    assert!(size::<ciqadamq_gate::Stream>() <= 64);
}

#[tokio::test]
async fn oversized_connect_is_handed_over_with_its_protocol_version() {
    let start = b"\x10\xff\xff\xff\x7f\0\x04MQTT\x05\x02\0\x3c\0";
    let (site, mut client) = open(Transport::WebSocket, false, |_| {}).await;
    // The pong shows that the gate has seen the length on its own.
    client.io.write_all(&[frame(0x82, &start[..5]), frame(0x89, b"")].concat()).await.unwrap();
    assert_eq!(read_frame(&mut client.io).await.0, 0x8a);
    client.send(&start[5..]).await;
    let mut accepted = site.accepted().await;
    assert_eq!(accepted.first_bytes, start);
    accepted.stream.shutdown().await.unwrap();
    assert_eq!(read_close(&mut client.io).await, 1009);
}

#[tokio::test]
async fn close_frames_and_invalid_frames_are_reported_after_the_data() {
    for (last, expected, code) in [
        (frame(0x88, &4001u16.to_be_bytes()), Ok(2), 4001),
        (frame(0x81, b"text"), Err(ErrorKind::InvalidData), 1003),
        (frame(0xf2, b"reserved bits"), Err(ErrorKind::InvalidData), 1002),
    ] {
        let (_site, mut client, Accepted { mut stream, .. }) = established(Transport::WebSocket, false).await;
        client.io.write_all(&[frame(0x82, b"\xc0\0"), last, frame(0x82, b"ignored")].concat()).await.unwrap();
        let mut received = Vec::new();
        assert_eq!(soon(stream.read_to_end(&mut received)).await.map_err(|error| error.kind()), expected);
        assert_eq!(received, b"\xc0\0");
        stream.write_all(CONNACK).await.unwrap();
        stream.shutdown().await.unwrap();
        assert_eq!(client.receive(CONNACK.len()).await, CONNACK);
        assert_eq!(read_close(&mut client.io).await, code);
        drop(client);
        assert_eq!(soon(stream.read(&mut [0; 64])).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn pings_are_answered_while_the_owner_only_reads() {
    for transport in [Transport::WebSocket, Transport::WebSocketTls] {
        let (_site, mut client, mut accepted) = established(transport, false).await;
        client.io.write_all(&frame(0x89, b"?")).await.unwrap();
        tokio::select! {
            result = accepted.stream.read_u8() => panic!("a ping was read as {result:?}"),
            pong = read_frame(&mut client.io) => assert_eq!(pong, (0x8a, b"?".to_vec())),
        }
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn data_stays_readable_after_a_reset_and_a_failed_write() {
    for transport in TRANSPORTS {
        let (site, mut client) = open(transport, false, |socket| socket.set_zero_linger().unwrap()).await;
        client.send(CONNECT).await;
        let mut stream = site.accepted().await.stream;
        client.send(b"\xe0\0").await;
        drop(client);
        soon(async { while stream.write_all(CONNACK).await.is_ok() {} }).await;
        assert_eq!(read_to_end(&mut stream).await, b"\xe0\0", "{transport:?}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn unsent_bytes_fall_when_the_client_reads() {
    let (_site, mut client, Accepted { mut stream, .. }) = established(Transport::Tcp, false).await;
    assert_eq!(stream.unsent_bytes(), Some(0));
    let mut written = 0;
    while stream.unsent_bytes().unwrap() == 0 {
        written += soon(stream.write(&[0; 16 * 1024])).await.unwrap();
    }
    client.receive(written).await;
    soon(async {
        while stream.unsent_bytes() != Some(0) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn stopping_ends_handshakes_but_not_streams() {
    let (site, mut client, Accepted { mut stream, .. }) = established(Transport::WebSocket, false).await;
    let mut pending = site.websocket().await;
    site.gate.stop_accepting();
    assert_eq!(read_close(&mut pending).await, 1001);
    drop(pending);
    soon(site.gate.shutdown(Duration::from_secs(3600))).await;
    drop(site);
    client.send(b"\xc0\0").await;
    assert_eq!(read(&mut stream, 2).await, b"\xc0\0");
    stream.set_close_reason(CloseReason::GoingAway);
    stream.shutdown().await.unwrap();
    assert_eq!(read_close(&mut client.io).await, 1001);
}
