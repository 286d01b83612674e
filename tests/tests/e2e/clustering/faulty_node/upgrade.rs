//! Three nodes go from cluster version 1 to the latest, one at a time and under traffic.

mod backend;
mod full_store;
mod work_queue;

use std::env;
use std::path::{Path, PathBuf};

use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Random, Traffic, damage, eventually, eventually_within};

use self::backend::Backend;
use self::full_store::FullStore;
use self::work_queue::Backlog;
use super::site::PATIENCE;
use crate::clustering::replication::devices::Devices;

const LATEST: i64 = 9;

/// Makes a stopped node the old or the new version.
type Install<'a> = &'a dyn Fn(&mut Broker);

#[test]
fn rolling_upgrade_of_nodes_that_are_held_at_version_1() {
    rolling_upgrade(&|node| node.set("cluster.version_max", 1), &|node| node.set("cluster.version_max", LATEST));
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

#[test]
#[ignore = "needs the binary of 2.1.0 in CIQADAMQ_2_1_BIN"]
fn released_binary_is_upgraded_node_by_node_and_then_refuses_the_store() {
    let old = PathBuf::from(env::var_os("CIQADAMQ_2_1_BIN").expect("set CIQADAMQ_2_1_BIN to the binary of 2.1.0"));
    let (mut cluster, mut devices) =
        rolling_upgrade(&|node| node.binary = Some(old.clone()), &|node| node.binary = None);

    let node = &mut cluster[3];
    assert_eq!(node.sigterm().code, Some(0));
    let store = node.dir().join("data/sessions");
    let before = damage::contents(&store);
    node.binary = Some(old);
    node.spawn();
    assert!(node.wait().code.is_some_and(|code| code != 0));
    assert!(damage::contents(&store) == before, "2.1.0 changed a store of a later version");
    node.binary = None;
    node.start_again();
    devices.check(node);
}

#[test]
#[ignore = "needs the binary of 2.2.0 in CIQADAMQ_2_2_BIN"]
fn binary_of_2_2_is_upgraded_node_by_node_and_rolled_back() {
    let old = PathBuf::from(env::var_os("CIQADAMQ_2_2_BIN").expect("set CIQADAMQ_2_2_BIN to the binary of 2.2.0"));
    let mut upgrade = Upgrade::start(&|node| node.binary = Some(old.clone()));
    for (node, is_old) in [(1, false), (2, false), (2, true), (3, false), (2, false)] {
        upgrade.replace(node, &|node| node.binary = is_old.then(|| old.clone()));
    }
    wait_for_status(&upgrade.cluster, &[&format!("cluster version {LATEST}")]);
    // This node replays entries of both versions.
    upgrade.replace(1, &|_| ());
    upgrade.finish();
}

#[test]
#[ignore = "needs the binary of 2.3.0 in CIQADAMQ_2_3_BIN"]
fn binary_of_2_3_is_upgraded_node_by_node_and_rolled_back() {
    let old = PathBuf::from(env::var_os("CIQADAMQ_2_3_BIN").expect("set CIQADAMQ_2_3_BIN to the binary of 2.3.0"));
    upgrade_with_a_backend(&old, 4);
}

#[test]
#[ignore = "needs the binary of 2.4.0 in CIQADAMQ_2_4_BIN"]
fn binary_of_2_4_is_upgraded_node_by_node_and_rolled_back() {
    let old = PathBuf::from(env::var_os("CIQADAMQ_2_4_BIN").expect("set CIQADAMQ_2_4_BIN to the binary of 2.4.0"));
    upgrade_with_a_backend(&old, 5);
}

#[test]
#[ignore = "needs the binary of 2.5.0 in CIQADAMQ_2_5_BIN"]
fn binary_of_2_5_is_upgraded_node_by_node_and_rolled_back() {
    let old = PathBuf::from(env::var_os("CIQADAMQ_2_5_BIN").expect("set CIQADAMQ_2_5_BIN to the binary of 2.5.0"));
    upgrade_with_a_backend(&old, 6);
}

#[test]
#[ignore = "needs the binary of 2.5.0 in CIQADAMQ_2_5_BIN"]
fn binary_of_2_5_with_a_full_store_is_upgraded_and_rolled_back_without_a_drop() {
    let old = PathBuf::from(env::var_os("CIQADAMQ_2_5_BIN").expect("set CIQADAMQ_2_5_BIN to the binary of 2.5.0"));
    let cluster = Upgrade::start_cluster(&|node| {
        node.binary = Some(old.clone());
        FullStore::configure(node);
    });
    wait_for_version(&cluster, 6);
    let store = FullStore::fill(&cluster[1]);
    let mut upgrade = Upgrade::start_traffic(cluster);
    for (node, is_old) in [(1, false), (2, false), (2, true), (3, false), (2, false)] {
        upgrade.replace(node, &|node| node.binary = is_old.then(|| old.clone()));
    }
    wait_for_version(&upgrade.cluster, LATEST);
    upgrade.replace(1, &|_| ());
    let (cluster, _) = upgrade.finish();
    store.check(&cluster[1]);
}

#[test]
#[ignore = "needs the binary of 2.6.0 in CIQADAMQ_2_6_BIN"]
fn binary_of_2_6_is_upgraded_node_by_node_and_rolled_back() {
    let old = PathBuf::from(env::var_os("CIQADAMQ_2_6_BIN").expect("set CIQADAMQ_2_6_BIN to the binary of 2.6.0"));
    upgrade_with_a_backend(&old, 7);
}

#[test]
#[ignore = "needs the binary of 2.7.0 in CIQADAMQ_2_7_BIN"]
fn binary_of_2_7_is_upgraded_node_by_node_and_rolled_back() {
    let old = PathBuf::from(env::var_os("CIQADAMQ_2_7_BIN").expect("set CIQADAMQ_2_7_BIN to the binary of 2.7.0"));
    upgrade_with_a_backend(&old, 8);
}

/// `released` is the highest cluster version of the old binary.
fn upgrade_with_a_backend(old: &Path, released: i64) {
    let mut backend = Backend::new(released >= 6);
    let mut upgrade = Upgrade::start(&|node| {
        node.binary = Some(old.into());
        backend.configure(node);
    });
    wait_for_version(&upgrade.cluster, released);
    backend.declare(&upgrade.cluster[1]);
    let mut backlog = (released >= 7).then(|| Backlog::declare(&upgrade.cluster[1], released >= 8));
    for (node, is_old) in [(1, false), (2, false), (2, true), (3, false)] {
        upgrade.replace(node, &|node| node.binary = is_old.then(|| old.into()));
        upgrade.cluster.nodes().iter().for_each(|node| backend.work(node));
        let versions: Vec<_> = upgrade.cluster.nodes().iter().map(version).collect();
        assert_eq!(versions, [released; 3], "an old node remains");
        if let Some(backlog) = &mut backlog {
            backlog.grow_while_mixed(&upgrade.cluster);
        }
    }
    upgrade.replace(2, &|node| node.binary = None);
    wait_for_version(&upgrade.cluster, LATEST);
    upgrade.cluster.nodes().iter().for_each(|node| backend.work(node));
    if let Some(backlog) = &mut backlog {
        backlog.make_work_queue(&upgrade.cluster[2]);
    }
    // This node replays entries of both releases.
    upgrade.replace(1, &|_| ());
    backend.check(&upgrade.cluster[1]);
    if let Some(backlog) = &backlog {
        backlog.check(&upgrade.cluster);
    }
    upgrade.finish();
}

/// Three nodes under traffic.
struct Upgrade {
    cluster: Cluster,
    devices: Devices,
    traffic: Traffic,
}

impl Upgrade {
    fn start(install: Install) -> Self {
        Self::start_traffic(Self::start_cluster(install))
    }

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

fn rolling_upgrade(old: Install, new: Install) -> (Cluster, Devices) {
    let mut upgrade = Upgrade::start(old);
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
    upgrade.finish()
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
