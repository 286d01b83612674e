//! The limits on plain TCP connections under `Gate::serve`.

use std::time::Duration;

use ciqadamq_gate::{GateConfig, Transport};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::support::{CONNECT, frame, listener, read_to_end, site_with, soon, upgrade};

fn config(proxy: bool) -> GateConfig {
    let listeners = vec![listener("door", Transport::Tcp, proxy), listener("ws", Transport::WebSocket, false)];
    GateConfig { connect_timeout: Duration::from_secs(3600), ..GateConfig::new(listeners) }
}

#[tokio::test]
async fn oldest_connections_are_closed_and_new_ones_are_accepted() {
    for (max_pending, max_pending_per_ip, reason) in [(2, 0, "unauthenticated"), (0, 2, "unauthenticated_per_address")]
    {
        let mut site = site_with(GateConfig { max_pending, max_pending_per_ip, ..config(false) });
        let mut clients = Vec::new();
        for _ in 0..5 {
            clients.push(site.connect().await);
        }
        for mut oldest in clients.drain(..3) {
            assert_eq!(read_to_end(&mut oldest).await, b"");
            assert_eq!(soon(site.handler.tcp_closed.recv()).await, Some(reason));
        }

        // TCP is at its limit, but WebSocket has its own count.
        let mut websocket = TcpStream::connect(site.addr("ws")).await.unwrap();
        upgrade(&mut websocket).await;
        websocket.write_all(&frame(0x82, CONNECT)).await.unwrap();
        assert_eq!(site.accepted().await.transport, Transport::WebSocket);

        clients.push(site.connect().await);
        for client in clients.iter_mut().rev() {
            client.write_all(CONNECT).await.unwrap();
            assert_eq!(site.accepted().await.peer, client.local_addr().unwrap());
        }
        assert!(site.handler.tcp_closed.is_empty());
        assert_eq!(site.metric("ciqadamq_gate_refused_total", &[]), 0.0);
    }
}

#[tokio::test]
async fn timeout_goes_to_the_callback_for_tcp_and_to_the_metric_for_websocket() {
    let mut site = site_with(GateConfig { connect_timeout: Duration::from_millis(50), ..config(false) });
    for name in ["door", "ws"] {
        assert_eq!(read_to_end(&mut TcpStream::connect(site.addr(name)).await.unwrap()).await, b"");
    }
    assert_eq!(soon(site.handler.tcp_closed.recv()).await, Some("timeout"));
    site.wait_for_failures("timeout", 1.0).await;
    assert!(site.handler.tcp_closed.is_empty());
}

#[tokio::test]
async fn tcp_with_proxy_protocol_refuses_the_new_connection() {
    let site = site_with(GateConfig { max_pending: 1, ..config(true) });
    let _first = site.connect().await;
    assert_eq!(read_to_end(&mut site.connect().await).await, b"");
    site.wait_for_metric("ciqadamq_gate_refused_total", &[("reason", "max_pending")], 1.0).await;
}
