//! The queues and publishers of bridges, without a system on the other side.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_broker::{BridgeConsumer, BridgeMessage, BridgeQueue, Bridges, Connections, Unpublishable};
use ciqadamq_core::{SessionControl as _, SessionQuery, split_prefix};
use ciqadamq_tests::{Client, Connect, Link, Version, WAIT, free_addresses};
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::types::{CodecPublish, From, Id, Publish, QoS};
use tokio::time::{sleep, timeout};

use crate::support;

async fn start() -> Arc<Connections> {
    let scx = ServerContext::new().busy_check_enable(false).build().await;
    support::start(&scx, &Registry::new()).await
}

fn message(topic: &str, payload: &str, qos: QoS) -> Publish {
    let (topic, payload) = (topic.into(), payload.to_owned().into());
    CodecPublish { dup: false, retain: false, qos, topic, packet_id: None, payload, properties: None }.into()
}

async fn publish(bridges: &Bridges, messages: impl IntoIterator<Item = Publish>) {
    let from = From::from_bridge(Id::from(0, "other-system".into()));
    let messages: Vec<_> = messages.into_iter().map(|message| (from.clone(), message)).collect();
    let (durable, outcome) = bridges.publisher(Duration::ZERO).publish(messages.iter()).await;
    outcome.unwrap();
    assert_eq!(durable, messages.len());
}

async fn eventually<T>(mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let asking = async {
        loop {
            match ask().await {
                Some(value) => return value,
                None => sleep(Duration::from_millis(10)).await,
            }
        }
    };
    timeout(WAIT, asking).await.unwrap()
}

async fn consume(queue: &mut BridgeQueue) -> BridgeConsumer {
    eventually(async || queue.try_consume().await.unwrap()).await
}

async fn take(consumer: &mut BridgeConsumer, count: usize) -> Vec<BridgeMessage> {
    let mut messages = Vec::new();
    while messages.len() < count {
        timeout(WAIT, consumer.ready()).await.unwrap();
        messages.extend(consumer.take().await.unwrap());
    }
    messages
}

fn payloads(messages: &[BridgeMessage]) -> Vec<String> {
    messages.iter().map(|message| String::from_utf8_lossy(&message.publish().payload).into_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_consumer_gets_all_that_is_unacknowledged_in_order() {
    let bridges = start().await.bridges();
    let [mut first, mut second] = [(); 2].map(|()| bridges.queue("test", "out", "a/+", None));
    let mut consumer = consume(&mut first).await;
    assert!(second.try_consume().await.unwrap().is_none());

    let mixed = [("a/x", "1", QoS::AtLeastOnce), ("b/x", "-", QoS::AtLeastOnce), ("a/y", "2", QoS::ExactlyOnce)];
    publish(&bridges, mixed.map(|(topic, payload, qos)| message(topic, payload, qos))).await;
    publish(&bridges, [message("a/x", "unstored", QoS::AtMostOnce)]).await;
    let taken = take(&mut consumer, 3).await;
    assert_eq!(payloads(&taken), ["1", "2", "unstored"]);
    consumer.acknowledge(&[taken[0].receipt()]);
    drop(consumer);

    // An ordinary queue would keep only ten messages with these limits.
    publish(&bridges, (3..=100).map(|number| message("a/x", &number.to_string(), QoS::AtLeastOnce))).await;
    let rest = take(&mut consume(&mut second).await, 99).await;
    assert_eq!(payloads(&rest), Vec::from_iter((2..=100).map(|number| number.to_string())));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_queue_that_is_not_declared_is_removed() {
    let connections = start().await;
    for filter in ["kept", "removed"] {
        consume(&mut connections.bridges().queue("test", "out", filter, None)).await;
    }
    let bridges = connections.bridges();
    let _kept = bridges.queue("test", "out", "kept", None);
    assert!(bridges.start().await);
    let left = eventually(async || {
        Some(connections.list(&SessionQuery { limit: 10, ..Default::default() }).await).filter(|all| all.len() < 2)
    });
    assert_eq!(Vec::from_iter(left.await.iter().map(|session| &*session.clientid)), ["$bridge/test+out/kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_client_can_take_a_queues_session_or_join_its_group() {
    let [addr] = free_addresses();
    let connections = start().await;
    let _gate = connections.serve(support::gate(addr, &Registry::new()));
    let client = move || {
        let connect =
            |client_id| Client::connect(&Connect::new(Version::V5, Link::Tcp, client_id).login("u", "p"), addr);
        assert_eq!(connect("$bridge/test+out/a").refused(), 0x85);
        connect("$bridge").accepted();
    };
    tokio::task::spawn_blocking(client).await.unwrap();
    assert!(split_prefix("$share/test/a").is_ok() && split_prefix("$share/test+out/a").is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_message_is_valid_in_mqtt() {
    let publisher = start().await.bridges().publisher(Duration::ZERO);
    let prepare = |topic, payload: &str| publisher.prepare(message(topic, payload, QoS::AtLeastOnce)).map(drop);
    for topic in ["", "a/+", "a/\0", "a/\n"] {
        assert_eq!(prepare(topic, ""), Err(Unpublishable::Topic), "{topic:?}");
    }
    assert_eq!(prepare("a", &"x".repeat(2 << 20)), Err(Unpublishable::Size));

    let mut publish = message("a", "", QoS::AtLeastOnce);
    let pairs = [("binary", "\0\u{1}"), ("text", "é"), ("long", &"x".repeat(70_000))];
    publish.properties = Some(Vec::from_iter(pairs.map(|(name, value)| (name.into(), value.into()))).into());
    let prepared = publisher.prepare(publish).unwrap();
    assert_eq!(prepared.properties.as_ref().unwrap().user_properties, [("text".into(), "é".into())]);
}
