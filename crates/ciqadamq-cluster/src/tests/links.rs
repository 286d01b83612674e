use ciqadamq_core::InternalService as _;
use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::network::{Network, OPEN, eventually};

#[tokio::test]
async fn frames_arrive_once_and_in_order_over_breaking_connections() {
    let (network, one, two) = Network::pair().await;
    network.allowance.send_replace(100_003);
    let frames: Vec<_> = (0..10_000_usize).map(|n| n.to_be_bytes().repeat(n % 20)).collect();
    for frame in &frames {
        assert!(one.forwarding.send(2, frame.clone()).await);
    }
    assert!(two.received(frames.len()).await == frames);
    eventually("all are acknowledged", async || one.cluster.links.waiting()[&2] == 0).await;
}

#[tokio::test]
async fn flush_waits_for_the_handler_and_announcements_do_not() {
    let (_network, one, two) = Network::pair().await;
    assert!(one.forwarding.flush().now_or_never().is_some());
    let stalled = two.inbox.0.lock().await;
    assert!(one.forwarding.send(2, vec![7; 2 << 20]).await);
    let mut flush = one.forwarding.flush();
    assert!((&mut flush).now_or_never().is_none());
    one.subscribe("a").await;
    eventually("the filter is known", async || two.forwarding.routes(None, 9).await.len() == 1).await;
    drop(stalled);
    flush.await;
    assert!(*two.inbox.0.lock().await == [vec![7; 2 << 20]]);
}

#[tokio::test]
async fn a_stuck_link_delays_publishers_once_and_keeps_what_it_accepted() {
    let (network, one, two) = Network::pair().await;
    network.allowance.send_replace(0);
    for _ in 0..63 {
        assert!(one.forwarding.send(2, vec![0; 1 << 20]).await);
    }
    one.forwarding.flush().await;
    assert_eq!(one.forwarding.send(2, vec![0; 1 << 20]).now_or_never(), Some(false));
    assert_eq!(one.cluster.member.metrics.dropped.get(), 1);
    network.allowance.send_replace(OPEN);
    two.received(63).await;
    assert!(one.forwarding.send(2, vec![1; 1 << 20]).await);
    assert_eq!(two.received(64).await[63][0], 1);
}

#[tokio::test]
async fn a_confirmation_follows_the_frame_or_the_record_that_its_node_is_behind() {
    let (network, one, two) = Network::pair().await;
    let send = async || {
        let mut confirmations = Vec::new();
        assert!(one.forwarding.send_confirmed(2, b"text".into(), &mut confirmations).await);
        confirmations.pop()
    };
    let records = || one.inbox.1.lock().iter().map(|(node, lag)| (*node, lag.is_behind)).collect::<Vec<_>>();
    assert!(send().await.unwrap().await);
    assert_eq!(records(), []);

    network.allowance.send_replace(0);
    assert!(send().await.unwrap().await);
    assert_eq!(records(), [(2, true)]);
    assert!(send().await.is_none());

    network.allowance.send_replace(OPEN);
    two.received(3).await;
    eventually("the node has caught up", async || records() == [(2, true), (2, false)]).await;
    assert!(one.inbox.1.lock().iter().all(|(_, lag)| lag.missed_age.is_none()));
    assert!(send().await.unwrap().await);
}

#[tokio::test]
async fn a_frame_may_be_longer_than_the_queue_but_not_than_any_packet() {
    let (_network, one, two) = Network::pair().await;
    assert!(!one.forwarding.send(2, vec![0; 301 << 20]).await);
    assert_eq!(one.cluster.member.metrics.dropped.get(), 1);
    assert!(one.forwarding.send(2, vec![0; 65 << 20]).await);
    assert_eq!(two.received(1).await[0].len(), 65 << 20);
}

#[tokio::test]
async fn a_node_misjudged_as_dead_loses_no_frames() {
    let (network, one, two) = Network::pair().await;
    two.subscribe("a").await;
    let paused = two.pause().await;
    network.services.0.lock().remove(&2);
    eventually("it counts as dead", async || one.cluster.member.liveness.views()[&2].alive().is_none()).await;
    assert_eq!(one.forwarding.nodes_for("a").await, [2]);
    assert!(one.forwarding.send(2, b"kept".into()).await);
    drop(paused);
    assert_eq!(two.received(1).await, [b"kept"]);
}

#[tokio::test]
async fn a_restarted_node_gets_only_frames_for_its_boot_and_numbers_its_own_anew() {
    let (network, one, two) = Network::pair().await;
    assert!(two.forwarding.send(1, b"1st".into()).await);
    one.received(1).await;
    network.kill(two).await;
    assert!(one.forwarding.send(2, b"old".into()).await);
    let two = network.start(2).await;
    assert!(one.forwarding.send(2, b"new".into()).await && two.forwarding.send(1, b"2nd".into()).await);
    assert_eq!(two.received(1).await, [b"new"]);
    assert_eq!(one.received(2).await, [b"1st", b"2nd"]);
    assert_eq!(one.cluster.member.metrics.dropped.get(), 1);
    assert!(!one.forwarding.send(9, b"unknown node".into()).await);
}

#[tokio::test]
async fn version_1_is_refused() {
    let network = Network::new().await;
    let one = network.start(1).await;
    assert!(one.cluster.call(vec![0, 2, 0]).await.unwrap_err().to_string().contains("older version"));
    let mut socket = TcpStream::connect(network.addrs(1)[0]).await.unwrap();
    socket.write_all(&[&b"CIQADAMQ-LINK-1\n"[..], &2_u64.to_be_bytes(), &[0; 40]].concat()).await.unwrap();
    assert!(socket.read_u8().await.is_err());
}
