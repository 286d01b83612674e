//! Data arrives whole and in order in both directions, with back-pressure, and also just before a close.

use std::time::Duration;

use ciqadamq_gate::{Accepted, GateConfig, Transport};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::{Bytes, Message};
use tokio_tungstenite::{WebSocketStream, connect_async};

use super::support::{CONNECT, Site, frame, listener, read, read_frame, read_to_end, send, site, site_with, soon};

/// Bytes without a pattern that could hide a mix-up.
pub fn noise(len: usize, seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(2).wrapping_add(1);
    let mut byte = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..len).map(|_| byte()).collect()
}

async fn established(site: &Site) -> (TcpStream, Accepted) {
    let mut client = site.websocket().await;
    client.write_all(&frame(0x82, CONNECT)).await.unwrap();
    let server = site.client().await;
    (client, server)
}

async fn established_tcp(site: &Site) -> (TcpStream, Accepted) {
    let mut client = site.connect().await;
    client.write_all(CONNECT).await.unwrap();
    let server = site.client().await;
    (client, server)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_payloads_both_ways_at_once_arrive_intact_over_websocket() {
    use futures::{SinkExt, StreamExt};
    let site = site(Transport::WebSocket, false);
    let url = format!("ws://{}/", site.addr("door"));
    let (mut client, _): (WebSocketStream<_>, _) = soon(connect_async(url)).await.unwrap();
    client.send(Message::binary(CONNECT)).await.unwrap();
    let server = site.client().await;
    let (up, down) = (noise(20_000_000, 1), noise(20_000_000, 2));
    let (up_hash, down_hash) = (Sha256::digest(&up), Sha256::digest(&down));

    let (mut sink, mut stream) = client.split();
    let client_sends = async move {
        let mut rest = Bytes::from(up);
        let mut len = 1;
        while !rest.is_empty() {
            let piece = rest.split_to(rest.len().min(len));
            len = len * 3 % 999_983;
            sink.send(Message::Binary(piece)).await.unwrap();
        }
        sink
    };
    // One task reads and writes, as the stream requires.
    let serves = async move {
        let (mut from_gate, mut to_gate) = split(server.stream);
        let sends = async {
            for piece in down.chunks(77_777) {
                to_gate.write_all(piece).await.unwrap();
            }
            to_gate.flush().await.unwrap();
        };
        let mut received = vec![0; 20_000_000];
        let (read, ()) = tokio::join!(from_gate.read_exact(&mut received), sends);
        read.unwrap();
        (Sha256::digest(received), to_gate)
    };
    let client_receives = async move {
        let (mut hash, mut len) = (Sha256::new(), 0);
        while len < 20_000_000 {
            let message = stream.next().await.unwrap().unwrap().into_data();
            len += message.len();
            hash.update(&message);
        }
        hash.finalize()
    };
    let all = futures::future::join3(tokio::spawn(client_sends), tokio::spawn(serves), tokio::spawn(client_receives));
    let (_sink, served, received_down) = tokio::time::timeout(Duration::from_secs(60), all).await.unwrap();
    assert_eq!(served.unwrap().0, up_hash);
    assert_eq!(received_down.unwrap(), down_hash);
}

#[tokio::test]
async fn reset_by_the_client_ends_the_stream() {
    let site = site(Transport::WebSocket, false);
    let (mut client, mut server) = established(&site).await;
    client.write_all(&frame(0x82, b"\xc0\0")).await.unwrap();
    assert_eq!(read(&mut server.stream, 2).await, b"\xc0\0");
    client.set_zero_linger().unwrap();
    drop(client);
    assert_eq!(read_to_end(&mut server.stream).await, b"");
    drop(server);
    site.wait_for_open(0.0).await;
}

#[tokio::test]
async fn message_right_before_the_clients_end_is_delivered_and_so_is_the_answer() {
    let site = site(Transport::Tcp, false);
    let (mut client, mut server) = established_tcp(&site).await;
    let last = noise(300_000, 4);
    let (received, ()) = tokio::join!(read_to_end(&mut server.stream), async {
        client.write_all(&last).await.unwrap();
        client.shutdown().await.unwrap();
    });
    assert_eq!(received, last);
    // The client has only closed its half.
    send(&mut server.stream, b"\xe0\0").await;
    drop(server);
    assert_eq!(read_to_end(&mut client).await, b"\xe0\0");
    site.wait_for_open(0.0).await;
}

/// Repeats `chunk` until nothing has been taken for a while, and says how much was. Fails without back-pressure.
pub async fn fill(stream: &mut (impl AsyncWrite + Unpin), chunk: &[u8]) -> usize {
    let mut taken = 0;
    while let Ok(n) =
        tokio::time::timeout(Duration::from_millis(300), stream.write(&chunk[taken % chunk.len()..])).await
    {
        taken += n.unwrap();
        assert!(taken < 200_000_000, "no back-pressure");
    }
    taken
}

#[tokio::test]
async fn client_that_does_not_read_blocks_the_server_and_loses_nothing() {
    let site = site(Transport::WebSocket, false);
    let (mut client, mut server) = established(&site).await;
    let taken = fill(&mut server.stream, &[0xab; 64 * 1024]).await;
    // The other direction is not stopped by it.
    client.write_all(&frame(0x82, b"\xc0\0")).await.unwrap();
    assert_eq!(read(&mut server.stream, 2).await, b"\xc0\0");
    client.write_all(&frame(0x89, b"?")).await.unwrap();
    let receives = async {
        let mut received = 0;
        let mut has_pong = false;
        while received < taken || !has_pong {
            match read_frame(&mut client).await {
                (0x82, payload) => received += payload.len(),
                (0x8a, payload) => has_pong = payload == b"?",
                (first, _) => panic!("unexpected frame {first:#x}"),
            }
        }
        received
    };
    let serves = async {
        server.stream.flush().await.unwrap();
        server.stream.read_u8().await
    };
    let received = tokio::select! {
        result = serves => panic!("the server read {result:?}"),
        received = receives => received,
    };
    assert_eq!(received, taken);
}

#[tokio::test]
async fn server_that_does_not_read_blocks_the_client_and_loses_nothing() {
    let site = site(Transport::Tcp, false);
    let (mut client, mut server) = established_tcp(&site).await;
    let taken = fill(&mut client, &[0xcd; 64 * 1024]).await;
    send(&mut server.stream, b"\xd0\0").await;
    assert_eq!(read(&mut client, 2).await, b"\xd0\0");
    assert_eq!(read(&mut server.stream, taken).await, vec![0xcd; taken]);
}

/// The gate's end of a connection, found among this process's sockets by the client's address.
#[cfg(target_os = "linux")]
fn other_end(client: &TcpStream) -> std::net::TcpStream {
    use std::os::fd::BorrowedFd;

    let wanted = client.local_addr().unwrap();
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap();
    let numbers = descriptors.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let mut sockets = numbers.filter_map(|fd| {
        // SAFETY: borrowed for one duplication, which fails if the descriptor was closed meanwhile.
        let borrowed = unsafe { BorrowedFd::borrow_raw(fd) };
        Some(std::net::TcpStream::from(borrowed.try_clone_to_owned().ok()?))
    });
    sockets.find(|socket| socket.peer_addr().is_ok_and(|peer| peer == wanted)).expect("nobody has the other end")
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn tcp_nodelay_follows_the_setting() {
    for nodelay in [true, false] {
        let mut config = GateConfig::new(vec![listener("door", Transport::WebSocket, false)]);
        config.nodelay = nodelay;
        let site = site_with(config);
        let (client, _server) = established(&site).await;
        assert_eq!(other_end(&client).nodelay().unwrap(), nodelay);
    }
}
