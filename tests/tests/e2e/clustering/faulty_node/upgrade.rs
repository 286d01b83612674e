//! Three nodes go to the latest cluster version, one at a time and under traffic.

mod backend;
mod full_store;
mod released;
mod required_keys;
mod work_queue;

use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Random, Traffic, eventually, eventually_within};

use super::site::PATIENCE;
use crate::clustering::replication::devices::Devices;

const LATEST: i64 = 10;

/// Makes a stopped node the old or the new version.
type Install<'a> = &'a dyn Fn(&mut Broker);

#[test]
fn rolling_upgrade_of_nodes_that_are_held_at_version_1() {
    let old: Install = &|node| node.set("cluster.version_max", 1);
    let new: Install = &|node| node.set("cluster.version_max", LATEST);
    let mut upgrade = Upgrade::start_traffic(Upgrade::start_cluster(old));
    upgrade.replace(1, new);
    upgrade.replace(2, new);
    wait_for_status(&upgrade.cluster, &["cluster version 1", "waiting for nodes [3]"]);
    assert_eq!([version(&upgrade.cluster[1]), version(&upgrade.cluster[2])], [1, 1]);
    upgrade.replace(2, old);
    upgrade.replace(2, new);
    upgrade.replace(3, new);
    wait_for_version(&upgrade.cluster, LATEST);
    // This node replays entries of both versions.
    upgrade.replace(1, new);
    upgrade.finish();
}

#[test]
fn single_node_starts_the_latest_version_unless_it_is_held() {
    let mut broker = Broker::start(BrokerOptions::new().set("cluster.version_max", 1));
    let mut devices = Devices::create(&broker);
    devices.publish(&broker, 4);
    assert_eq!(version(&broker), 1);
    for next in 2..=LATEST {
        broker.set("cluster.version_max", next);
        broker.restart();
        eventually("the node starts the next version", || (version(&broker) == next).then_some(()));
        devices.publish(&broker, 4);
    }
    devices.check(&broker);

    let fresh = Broker::start_default();
    eventually("a new node starts the latest version", || (version(&fresh) == LATEST).then_some(()));
}

/// Three nodes under traffic.
struct Upgrade {
    cluster: Cluster,
    devices: Devices,
    traffic: Traffic,
}

impl Upgrade {
    fn start_cluster(install: Install) -> Cluster {
        let mut cluster = Cluster::prepare(3, |_| Traffic::options());
        for node in cluster.ids() {
            install(&mut cluster[node]);
            cluster[node].spawn();
        }
        cluster.wait_ready();
        cluster.wait_session_voters(&[1, 2, 3]);
        cluster
    }

    fn start_traffic(cluster: Cluster) -> Self {
        let devices = Devices::create(&cluster[1]);
        let traffic = Traffic::start(cluster.nodes(), &mut Random::from_env());
        Self { cluster, devices, traffic }
    }

    fn replace(&mut self, node: u8, install: Install) {
        assert_eq!(self.cluster[node].sigterm().code, Some(0));
        install(&mut self.cluster[node]);
        self.cluster[node].spawn();
        self.cluster.wait_ready();
        self.devices.publish(&self.cluster[node], 4);
        self.traffic.wait_progress();
    }

    fn finish(mut self) -> (Cluster, Devices) {
        self.traffic.finish();
        for node in self.cluster.nodes() {
            self.devices.check(node);
            assert_eq!(node.rest.metric("ciqadamq_sessions_divergences_total", &[]), 0.0);
            assert!(!node.log().contains("diverged"));
        }
        (self.cluster, self.devices)
    }
}

fn version(node: &Broker) -> i64 {
    node.rest.metric("ciqadamq_sessions_cluster_version", &[]) as i64
}

#[track_caller]
fn wait_for_version(cluster: &Cluster, wanted: i64) {
    wait_for_status(cluster, &[&format!("cluster version {wanted}")]);
    eventually(&format!("every node is at version {wanted}"), || {
        cluster.nodes().iter().all(|node| version(node) == wanted).then_some(())
    });
}

/// Waits until one line of `cluster status` has all these parts.
#[track_caller]
fn wait_for_status(cluster: &Cluster, parts: &[&str]) {
    eventually_within(PATIENCE, &format!("`cluster status` shows {parts:?}"), || {
        let status = cluster.order(1, &["cluster", "status"]);
        status.lines().any(|line| parts.iter().all(|part| line.contains(part))).then_some(())
    });
}
