//! Stopping the gate.

use std::time::Duration;

use ciqadamq_gate::Transport;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::support::{CONNACK, CONNECT, frame, read, read_frame, read_to_end, send, site, soon};

pub async fn wait_until_refused(addr: std::net::SocketAddr) {
    let refused = async {
        while TcpStream::connect(addr).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    soon(refused).await;
}

#[tokio::test]
async fn closed_listeners_leave_connections_alone() {
    let site = site(Transport::WebSocket, false);
    let mut client = site.websocket().await;
    client.write_all(&frame(0x82, CONNECT)).await.unwrap();
    let mut server = site.client().await;
    site.gate.stop_accepting();
    wait_until_refused(site.addr("door")).await;
    send(&mut server.stream, CONNACK).await;
    assert_eq!(read_frame(&mut client).await, (0x82, CONNACK.to_vec()));
    client.write_all(&frame(0x82, b"\xc0\0")).await.unwrap();
    assert_eq!(read(&mut server.stream, 2).await, b"\xc0\0");
}

#[tokio::test]
async fn dropping_the_last_handle_ends_listeners_and_handshakes() {
    let site = site(Transport::Tcp, false);
    let addr = site.addr("door");
    let mut pending = site.connect().await;
    site.wait_for_open(1.0).await;
    drop(site);
    assert_eq!(read_to_end(&mut pending).await, b"");
    wait_until_refused(addr).await;
}
