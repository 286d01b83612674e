//! Who may use the gRPC port and the raft port.

#[cfg(unix)]
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use ciqadamq_core::{InternalService as _, NodeId, Secret};
use rmqtt::grpc::{Message, MessageReply};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::network::Network;
use crate::link::handshake::{self, Ends, GRPC};
use crate::raft_plugin::raft_guard::RaftGuard;
use crate::raft_plugin::sources::{REMEMBERED_MAX, Sources};
use crate::wire::{Ask, NodeState};
use crate::{Cluster, LoopbackPorts};

/// The HTTP/2 preface and an empty SETTINGS frame (RFC 9113 §3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[tokio::test]
async fn calls_are_authenticated_and_plain_ones_are_refused() {
    let network = Network::new().await;
    let (one, tunnel) = listening(&network, 1, &["token"]).await;
    let (two, _) = listening(&network, 2, &["token"]).await;
    let port = network.addrs(2)[0];
    assert!(!is_served(&mut call(port).await).await, "no probe has shown node 1");

    let mut waiting = call(tunnel).await;
    one.member.liveness.probe(2).await;
    two.member.liveness.probe(1).await;
    assert!(is_served(&mut waiting).await);
    assert!(!is_served(&mut call(port).await).await);
}

#[tokio::test]
async fn a_wrong_credential_does_not_reach_the_engine() {
    let network = Network::new().await;
    let (two, _) = listening(&network, 2, &["token"]).await;
    two.member.liveness.probed_by(&NodeState::new(1, 7));
    for (credential, is_right) in [("token", true), ("wrong", false)] {
        let mut socket = TcpStream::connect(network.addrs(2)[0]).await.unwrap();
        let ends = Ends { caller: 1, called: 2 };
        let result = handshake::call(&mut socket, GRPC, ends, 7, &Secret::new(credential)).await;
        assert_eq!(result.is_ok(), is_right, "{credential}: {result:?}");
        let is_served = socket.write_all(PREFACE).await.is_ok() && is_served(&mut socket).await;
        assert_eq!(is_served, is_right, "{credential}");
    }
}

#[tokio::test]
async fn a_process_that_no_probe_has_shown_does_not_reach_the_engine() {
    let network = Network::new().await;
    let (two, _) = listening(&network, 2, &["token"]).await;
    two.member.liveness.probed_by(&NodeState::new(1, 7));
    let mut socket = TcpStream::connect(network.addrs(2)[0]).await.unwrap();
    handshake::call(&mut socket, GRPC, Ends { caller: 1, called: 2 }, 8, &Secret::new("token")).await.unwrap();
    socket.write_all(PREFACE).await.unwrap();
    assert!(!is_served(&mut socket).await);
}

#[tokio::test]
async fn a_tunnel_tries_both_credentials_during_a_rotation() {
    for known in ["new", "old"] {
        let network = Network::new().await;
        let (one, tunnel) = listening(&network, 1, &["new", "old"]).await;
        listening(&network, 2, &[known]).await;
        one.member.liveness.probe(2).await;
        assert!(is_served(&mut call(tunnel).await).await, "{known}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(unix)]
async fn the_plugin_works_behind_both_ports_until_the_node_detaches() {
    let network = Network::new().await;
    let (one, _) = listening(&network, 1, &["token"]).await;
    let (two, _) = listening(&network, 2, &["token"]).await;
    let raft = network.addrs(1)[1];
    assert!(refuses(raft).await, "the plugin has not started");

    tokio::join!(super::plugin::start(&one), super::plugin::start(&two));
    assert!(is_served(&mut call(raft).await).await);
    let mut client = one.member.scx.extends.shared().await.get_grpc_clients()[&2].1.clone();
    // 198 is the plugin's message type.
    let reply = client.send_message(198, Message::SubscriptionsGet("c".into()), None).await.unwrap();
    assert!(matches!(reply, MessageReply::SubscriptionsGet(None)), "{reply:?}");

    one.member.detach("test").await;
    assert!(one.member.liveness.own().is_detached());
    assert!(refuses(raft).await);
    assert!(refuses(one.member.raft_guard.plugin).await);
}

#[test]
fn the_raft_allows_loopback_authenticated_and_configured_addresses() {
    let mut sources = Sources::default();
    sources.note(2, 1, ip("192.0.2.2"));
    sources.note(3, 1, ip("::ffff:192.0.2.3"));
    let configured = [ip("192.0.2.4"), ip("::ffff:192.0.2.5"), ip("2001:db8::6")];
    let loopback = ["127.0.0.9", "::1", "::ffff:127.0.0.1"];
    let nodes = ["::ffff:192.0.2.2", "192.0.2.3", "::ffff:192.0.2.4", "192.0.2.5", "2001:db8::6"];
    for allowed in loopback.into_iter().chain(nodes) {
        assert!(sources.allows(ip(allowed), &configured), "{allowed}");
    }
    for refused in ["192.0.2.9", "::ffff:192.0.2.9", "::192.0.2.2", "2001:db8::9"] {
        assert!(!sources.allows(ip(refused), &configured), "{refused}");
    }
}

#[test]
fn a_restart_forgets_the_addresses_of_that_node() {
    let mut sources = Sources::default();
    let ips = ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"].map(ip);
    sources.note(2, 1, ips[0]);
    sources.note(2, 1, ips[1]);
    sources.note(3, 1, ips[2]);
    assert_eq!(ips.map(|ip| sources.allows(ip, &[])), [true, true, true, false]);
    sources.note(2, 2, ips[3]);
    assert_eq!(ips.map(|ip| sources.allows(ip, &[])), [false, false, true, true]);
}

#[test]
fn the_address_that_was_used_longest_ago_is_forgotten() {
    let mut sources = Sources::default();
    let nth = |n: usize| IpAddr::from(Ipv4Addr::from_bits(0x0a00_0000 + n as u32));
    for n in 1..=REMEMBERED_MAX {
        sources.note(2, 1, nth(0));
        sources.note(2, 1, nth(n));
    }
    assert_eq!([0, 1, 2].map(|n| sources.allows(nth(n), &[])), [true, false, true]);
}

#[tokio::test]
async fn the_raft_allows_what_a_configured_address_resolves_to() {
    let mut config = crate::config::test_config(1);
    config.raft.raft_peer_addrs = vec!["2@192.0.2.2:6003".into(), "3@[2001:db8::3]:6003".into()];
    let guard = RaftGuard::new(&config.raft, LoopbackPorts::reserve(&config).unwrap().raft);
    assert!(guard.allows(ip("192.0.2.2")).await && guard.allows(ip("2001:db8::3")).await);
    assert!(!guard.allows(ip("192.0.2.9")).await);
}

#[tokio::test]
async fn a_probe_opens_the_raft_to_its_source() {
    let network = Network::new().await;
    let (one, _) = listening(&network, 1, &["token"]).await;
    let guard = &one.member.raft_guard;
    assert!(!guard.allows(ip("192.0.2.2")).await);
    let probe = Ask::State(NodeState::new(2, 7)).encode().unwrap();
    one.call_from(probe, "repl", "[::ffff:192.0.2.2]:40000").await.unwrap();
    assert!(guard.allows(ip("192.0.2.2")).await);
}

/// A listening node that does not probe by itself, and the address of its tunnel to the other node.
async fn listening(network: &Network, node: NodeId, credentials: &[&str]) -> (Arc<Cluster>, SocketAddr) {
    let cluster = network.cluster_with(node, credentials).await;
    let tunnel = cluster.tunnel_addrs[&(3 - node)];
    let [port, raft] = network.addrs(node);
    cluster.listen(port, raft).await.unwrap();
    (cluster, tunnel)
}

/// Starts a plain HTTP/2 connection.
async fn call(addr: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(addr).await.unwrap();
    socket.write_all(PREFACE).await.unwrap();
    socket
}

/// Whether the first frame is SETTINGS, as from any HTTP/2 server.
async fn is_served(socket: &mut TcpStream) -> bool {
    let mut header = [0; 9];
    socket.read_exact(&mut header).await.is_ok() && header[3] == 4
}

#[cfg(unix)]
async fn refuses(addr: SocketAddr) -> bool {
    TcpStream::connect(addr).await.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}
