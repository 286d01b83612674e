//! Upgrades from released binaries: node by node from the last release, and with a full stop from an older one.

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{Broker, Cluster, damage, eventually};

use super::backend::Backend;
use super::full_store::FullStore;
use super::work_queue::{Backlog, WORK_QUEUES};
use super::{Install, LATEST, Upgrade, version, wait_for_version};
use crate::clustering::replication::devices::Devices;

/// The highest cluster version of the last release.
const RELEASED: i64 = 9;
const DECLARED_GROUPS: i64 = 7;
const ROOMS: i64 = 6;

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_is_upgraded_node_by_node_and_rolled_back() {
    let (mut cluster, mut devices) = upgrade_with_a_backend(RELEASED);

    // A rollback stays possible only if this binary has no later cluster version.
    let has_later_version = version(&cluster[3]) > RELEASED;
    let node = &mut cluster[3];
    assert_eq!(node.sigterm().code, Some(0));
    install_released(node);
    if has_later_version {
        expect_refusal_of_the_store(node);
        install_current(node);
    }
    node.start_again();
    devices.check(node);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_at_cluster_version_8_is_upgraded_and_rolled_back() {
    upgrade_with_a_backend(8);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_at_cluster_version_7_is_upgraded_and_rolled_back() {
    upgrade_with_a_backend(7);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_at_cluster_version_6_is_upgraded_and_rolled_back() {
    upgrade_with_a_backend(6);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_at_cluster_version_5_is_upgraded_and_rolled_back() {
    upgrade_with_a_backend(5);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_at_cluster_version_4_is_upgraded_and_rolled_back() {
    upgrade_with_a_backend(4);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_at_cluster_version_3_is_upgraded_and_rolled_back() {
    let mut upgrade = Upgrade::start_traffic(start_released(3, &|_| ()));
    replace_binaries(&mut upgrade, 3, |_| ());
    upgrade.replace(1, &|_| ());
    upgrade.finish();
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_with_a_full_store_is_upgraded_and_rolled_back_without_a_drop() {
    let cluster = start_released(ROOMS, &FullStore::configure);
    let store = FullStore::fill(&cluster[1]);
    let mut upgrade = Upgrade::start_traffic(cluster);
    replace_binaries(&mut upgrade, ROOMS, |_| ());
    upgrade.replace(1, &|_| ());
    let (cluster, _) = upgrade.finish();
    store.check(&cluster[1]);
}

#[test]
#[ignore = "needs the binary of 2.7.0 in CIQADAMQ_2_7_BIN"]
fn binary_of_2_7_is_upgraded_after_all_its_nodes_have_stopped() {
    let mut backend = Backend::new(true);
    let cluster = Upgrade::start_cluster(&|node| {
        node.binary = Some(Release::V2_7.binary());
        backend.configure(node);
    });
    eventually("every node has work queues", || {
        cluster.nodes().iter().all(|node| version(node) >= WORK_QUEUES).then_some(())
    });
    let mut upgrade = Upgrade::start_traffic(cluster);
    let cluster = &mut upgrade.cluster;
    backend.declare(&cluster[1]);
    cluster.nodes().iter().for_each(|node| backend.work(node));
    let mut backlog = Backlog::declare(&cluster[1], WORK_QUEUES);
    backlog.grow(cluster);
    let _unacknowledging = upgrade.devices.load(&cluster[2]);
    upgrade.traffic.wait_progress();

    for node in cluster.ids() {
        assert_eq!(cluster[node].sigterm().code, Some(0));
        install_current(&mut cluster[node]);
    }
    cluster.launch();
    wait_for_version(cluster, LATEST);
    upgrade.traffic.wait_progress();
    cluster.nodes().iter().for_each(|node| backend.work(node));
    backlog.grow(cluster);
    backend.check(&cluster[1]);
    backlog.check(cluster);
    upgrade.finish();
}

/// The cluster stays at the version `held` until all nodes run this binary.
fn upgrade_with_a_backend(held: i64) -> (Cluster, Devices) {
    let mut backend = Backend::new(held >= ROOMS);
    let mut upgrade = Upgrade::start_traffic(start_released(held, &|node| backend.configure(node)));
    backend.declare(&upgrade.cluster[1]);
    let mut backlog = (held >= DECLARED_GROUPS).then(|| Backlog::declare(&upgrade.cluster[1], held));
    replace_binaries(&mut upgrade, held, |cluster| {
        cluster.nodes().iter().for_each(|node| backend.work(node));
        if let Some(backlog) = &mut backlog {
            backlog.grow(cluster);
        }
    });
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
    upgrade.finish()
}

/// Starts the last release at this cluster version. `cluster.version_max` holds a version below the release's own.
fn start_released(held: i64, configure: Install) -> Cluster {
    let cluster = Upgrade::start_cluster(&|node| {
        install_released(node);
        configure(node);
        if held < RELEASED {
            node.set("cluster.version_max", held);
        }
    });
    wait_for_version(&cluster, held);
    cluster
}

/// Upgrades all nodes, with a rollback in between, until the cluster has the latest version.
///
/// Calls `while_held` after each step that must leave the cluster at the version `held`.
fn replace_binaries(upgrade: &mut Upgrade, held: i64, mut while_held: impl FnMut(&Cluster)) {
    let mut step = |upgrade: &mut Upgrade, node: u8, install: Install| {
        upgrade.replace(node, install);
        while_held(&upgrade.cluster);
        assert_eq!(Vec::from_iter(upgrade.cluster.nodes().iter().map(version)), [held; 3]);
    };
    step(upgrade, 1, &install_current);
    step(upgrade, 2, &install_current);
    step(upgrade, 2, &install_released);
    step(upgrade, 3, &install_current);
    if held < RELEASED {
        step(upgrade, 2, &install_current);
        for node in upgrade.cluster.ids() {
            upgrade.replace(node, &|node| node.set("cluster.version_max", LATEST));
        }
    } else {
        upgrade.replace(2, &install_current);
    }
    wait_for_version(&upgrade.cluster, LATEST);
}

fn expect_refusal_of_the_store(node: &mut Broker) {
    let store = node.dir().join("data/sessions");
    let before = damage::contents(&store);
    node.spawn();
    assert!(node.wait().code.is_some_and(|code| code != 0));
    assert!(damage::contents(&store) == before, "the release has changed a store of a later version");
}

fn install_released(node: &mut Broker) {
    node.binary = Some(Release::V2_8.binary());
}

fn install_current(node: &mut Broker) {
    node.binary = None;
}
