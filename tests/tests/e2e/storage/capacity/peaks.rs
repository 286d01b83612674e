//! A full store of each kind stays below the level at which a node sheds its clients.

use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, Cgroup, Client, Cluster, Role, Version, damage, eventually_within};

use super::kinds::Kind;
use super::site::{MIB, Phones, Site, preset};

const PATIENCE: Duration = Duration::from_secs(300);
/// The phones' users come after those of the absent devices.
const FIRST_PHONE: usize = 1_000_000;
const MISSED: &str = "a message that the follower has missed";

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_of_256_mib_texts() {
    check(Kind::Texts, 256, 500);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_of_256_mib_rooms() {
    check(Kind::Rooms, 256, 2000);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_of_256_mib_pictures() {
    check(Kind::Pictures, 256, 500);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_of_256_mib_sessions() {
    check(Kind::Sessions, 256, 100_000);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_of_1_gib_texts() {
    check(Kind::Texts, 1024, 3000);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_of_1_gib_rooms() {
    check(Kind::Rooms, 1024, 10_000);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_of_1_gib_pictures() {
    check(Kind::Pictures, 1024, 3000);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_of_1_gib_sessions() {
    check(Kind::Sessions, 1024, 100_000);
}

/// Three nodes. One follower has all the connections that it allows, and the others' figures include as many.
struct Nodes {
    cluster: Cluster,
    site: Site,
    follower: u8,
    phones: Vec<Client>,
    /// Each step with its highest memory.
    peaks: Vec<(String, u64)>,
}

fn check(kind: Kind, mebibytes: u64, users: usize) {
    let cgroups = [(); 3].map(|()| Cgroup::with_memory(mebibytes * MIB));
    let listeners = [(); 3].map(|()| Phones::listen());
    let mut cluster = Cluster::prepare_lean(3, |node| {
        let at = usize::from(node) - 1;
        listeners[at].options(kind.options(preset(mebibytes, kind.disk()))).cgroup(&cgroups[at])
    });
    cluster.nodes().iter().for_each(|node| Phones::install_certificate(node.dir()));
    cluster.launch();
    let [leader, follower, _] = cluster.by_role(Role::Leader);
    let site = Site::of(&cluster[leader]);
    let listener = &listeners[usize::from(follower) - 1];
    let accounts = site.create_users(FIRST_PHONE..FIRST_PHONE + max_connections(&cluster[follower]));
    let mut nodes = Nodes { cluster, site, follower, phones: listener.connect(&accounts), peaks: Vec::new() };
    nodes.measure("the connections");

    kind.fill(&nodes.site, users);
    let fullest = ["messages", "bytes", "memory_bytes"].map(|field| nodes.site.ratio(field));
    assert!(fullest.iter().any(|ratio| *ratio > 0.95), "{}", nodes.site.status());
    nodes.measure("the fill");
    nodes.checkpoint();
    nodes.measure("a checkpoint");
    nodes.site.back_up(&nodes.cluster[follower]);
    nodes.measure("a backup");
    assert!(nodes.phones.iter_mut().all(Client::ping));

    nodes.catch_up(leader);
    nodes.measure("a catch-up");
    nodes.restart(listener, &accounts);
    nodes.measure("a restart");

    assert_eq!(cgroups.iter().map(Cgroup::kills).sum::<u64>(), 0);
    nodes.peaks.retain(|(_, peak)| *peak >= mebibytes * MIB / 4 * 3);
    assert_eq!(nodes.peaks, []);
}

fn max_connections(node: &Broker) -> usize {
    let said = node.cli("check-config", 0);
    said.split_once("connections: up to ").unwrap().1.split_once(',').unwrap().0.parse().unwrap()
}

impl Nodes {
    fn measure(&mut self, step: &str) {
        let connections = self.phones.len();
        for node in self.cluster.ids() {
            let (real, counted) = if node == self.follower { (connections, 0) } else { (0, connections) };
            let step = format!("{step} on node {node}");
            let peak = self.site.report(&step, &self.cluster[node], real);
            self.peaks.push((step, peak + counted as u64 * Phones::CONNECTION_BYTES));
        }
    }

    fn checkpoint(&self) {
        let count = |node: &Broker| node.rest.metric("ciqadamq_session_store_checkpoints_total", &[]);
        let before: Vec<_> = self.cluster.nodes().iter().map(count).collect();
        eventually_within(PATIENCE, "each node has taken a checkpoint", || {
            self.site.write_to_log(8);
            self.cluster.nodes().iter().zip(&before).all(|(node, before)| count(node) > *before).then_some(())
        });
    }

    /// The follower pauses, so it still has its own state when it gets the leader's snapshot.
    fn catch_up(&self, leader: u8) {
        let root = self.cluster[leader].superuser("marker");
        self.cluster.stop(self.follower);
        let mut client = self.cluster[leader].connect_when_available(&root.connect(Version::V5, "marker")).0;
        client.publish_burst([MISSED, ""].map(|text| Publish::new("state/missed", text, 1).retained()));
        let log = self.cluster[leader].dir().join("data/sessions/raft/log");
        eventually_within(PATIENCE, "the leader has purged what the follower has missed", || {
            self.site.write_to_log(64);
            damage::find(&log, MISSED).is_none().then_some(())
        });
        self.cluster.resume(self.follower);
        self.wait_for_follower();
    }

    fn restart(&mut self, listener: &Phones, accounts: &[Account]) {
        self.phones.clear();
        self.cluster[self.follower].restart();
        self.wait_for_follower();
        self.phones = listener.connect(accounts);
    }

    fn wait_for_follower(&self) {
        let follower = &self.cluster[self.follower];
        eventually_within(PATIENCE, "the follower has the leader's store", || {
            let status = follower.rest.try_call("GET", "/api/v1/store?limit=1", None).ok()?;
            let is_equal = status.status == 200 && status.json()["bytes"] == self.site.status()["bytes"];
            (is_equal && follower.is_ready()).then_some(())
        });
    }
}
