//! A follower that misses a subscription must not acknowledge a message for it.

use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Outcome, Version, eventually_within};

use super::site::{PATIENCE, Site};

const TOPIC: &str = "chat/device/new";
const PUBLISHES: [(Version, u8); 4] = [(Version::V5, 1), (Version::V5, 2), (Version::V311, 1), (Version::V311, 2)];

#[test]
fn node_whose_syncs_hang_acknowledges_only_what_is_delivered() {
    let (mut site, [a, b, c]) = Site::start(BrokerOptions::new());
    let clients = Clients::prepare(&site, a, b);
    site.host(b).set_sync_delay(Duration::MAX);
    clients.subscribe_and_publish(&site.cluster[a]);
    assert!(site.host(b).delayed_syncs() > 0);
    site.assert_serving([a, c]);
    site.host(b).set_sync_delay(Duration::ZERO);
    site.assert_recovered();
    site.assert_serving([b, c]);
}

#[test]
fn partitioned_node_refuses_qos_1_and_2_and_passes_qos_0() {
    let (mut site, [a, b, c]) = Site::start(BrokerOptions::new());
    let clients = Clients::prepare(&site, a, b);
    let mut local = local_subscriber(&clients.root, &site.cluster[b]);
    let partition = site.cluster.partition(b, &[a, c]);
    let outcomes = clients.subscribe_and_publish(&site.cluster[a]);
    for ((version, qos), outcome) in PUBLISHES.into_iter().zip(outcomes) {
        assert_eq!(outcome, version.pick(Outcome::Acked(0x80), Outcome::Closed(None)), "{version:?}, QoS {qos}");
    }
    local.publish_ok("local", "passed", 0);
    local.expect("local", "passed");
    site.assert_serving([a, c]);
    drop(partition);
    site.assert_recovered();
    site.assert_serving([b, c]);
}

#[test]
fn partitioned_node_acknowledges_clean_traffic_with_ack_without_quorum() {
    let (site, [a, b, c]) = Site::start(BrokerOptions::new().set("cluster.ack_without_quorum", true));
    let mut local = local_subscriber(&site.cluster[a].superuser("root"), &site.cluster[b]);
    let _partition = site.cluster.partition(b, &[a, c]);
    eventually_within(PATIENCE, "the node reports that the session log has no quorum", || {
        site.cluster[b].rest.get("/ready").json()["reasons"]["sessions"].as_str()?.contains("quorum").then_some(())
    });
    for qos in [1, 2] {
        local.publish_ok("local", "passed", qos);
        local.expect("local", "passed");
    }
    let outcome = local.publish(&Publish::new("state", "needs the log", 1).retained());
    assert!(matches!(outcome, Outcome::Acked(0x80) | Outcome::Closed(_)), "{outcome:?}");
}

fn local_subscriber(root: &Account, node: &Broker) -> Client {
    let (mut client, _) = node.connect_when_available(&root.connect(Version::V5, "local"));
    client.subscribe(&["local"]);
    client
}

/// The clients that connect before the fault: a device on a healthy node, and backends on the stale one.
struct Clients {
    root: Account,
    device: Client,
    backends: [Client; 4],
}

impl Clients {
    fn prepare(site: &Site, healthy: u8, stale: u8) -> Self {
        let root = site.cluster[healthy].superuser("root");
        let session = site.cluster[healthy].user("device").connect(Version::V5, "device").persistent(600);
        let (device, _) = site.cluster[healthy].connect_when_available(&session);
        let backend = |version| site.cluster[stale].connect_when_available(&root.connect(version, "")).0;
        let backends = PUBLISHES.map(|(version, _)| backend(version));
        Self { root, device, backends }
    }

    /// Checks that the device receives each message that is acknowledged after its SUBACK.
    fn subscribe_and_publish(mut self, healthy: &Broker) -> Vec<Outcome> {
        self.device.subscribe(&[TOPIC]);
        // All are sent first, because the node may hold each for seconds.
        let mut open = Vec::new();
        for (index, backend) in self.backends.iter_mut().enumerate() {
            let (_, qos) = PUBLISHES[index];
            let packet_id = backend.send_publish(&Publish::new(TOPIC, index.to_string(), qos));
            open.push((backend, qos, packet_id));
        }
        let outcomes: Vec<_> = open.into_iter().map(|(backend, qos, id)| backend.finish_publish(qos, id)).collect();

        healthy.client(&self.root, Version::V5, "").publish_ok(TOPIC, "end", 1);
        let received = self.device.until(TOPIC, "end");
        for (index, outcome) in outcomes.iter().enumerate() {
            let is_acknowledged = matches!(outcome, Outcome::Acked(code) if *code < 0x80);
            let is_received = received.iter().any(|message| message.text() == index.to_string());
            assert!(is_received || !is_acknowledged, "{:?} got {outcome:?}, but is lost", PUBLISHES[index]);
        }
        outcomes
    }
}
