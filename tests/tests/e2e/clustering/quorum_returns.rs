//! Two of three nodes crash and return. The survivor keeps its process and its clients.

use ciqadamq_tests::{Account, Client, Cluster, Version, eventually};

const DEGRADED: &str = "ciqadamq_cluster_routes_degraded";

/// A cluster, and a clean session that stays connected to the node that survives.
struct Site {
    cluster: Cluster,
    root: Account,
    device: Client,
    survivor: u8,
    others: [u8; 2],
}

#[test]
fn the_survivor_keeps_its_clients_when_both_nodes_return() {
    let mut site = Site::after_crashes(|routes_leader| routes_leader % 3 + 1);
    for node in site.others {
        site.cluster[node].spawn();
    }
    site.cluster.wait_ready();
    site.check_delivery(&[1, 2, 3]);
    site.wait_degraded(site.survivor, true);
    let ready = site.cluster[site.survivor].rest.get("/ready");
    assert_eq!(ready.status, 200);
    assert!(ready.text().contains("serving from direct announcements"), "{}", ready.text());
    for node in site.others {
        site.wait_degraded(node, false);
    }

    // A planned restart brings the survivor back into the raft.
    site.cluster[site.survivor].restart();
    site.wait_degraded(site.survivor, false);
    let leader = site.cluster.routes_leader(site.survivor);
    assert!(leader.is_some() && site.cluster.routes_leader(site.others[0]) == leader);
}

#[test]
fn the_survivor_keeps_its_clients_when_one_node_returns_first() {
    let mut site = Site::after_crashes(|routes_leader| routes_leader);
    let [first, second] = site.others;
    site.cluster[first].spawn();
    for node in [first, site.survivor] {
        site.cluster[node].wait_ready().unwrap();
        site.wait_degraded(node, true);
    }
    site.check_delivery(&[first, site.survivor]);

    site.cluster[second].spawn();
    site.cluster.wait_ready();
    site.wait_degraded(first, false);
    site.check_delivery(&[1, 2, 3]);
}

#[test]
fn a_paused_routing_leader_leaves_the_routes_of_the_others_ready() {
    let cluster = Cluster::start_default();
    let paused = cluster.routes_leader(1).unwrap();
    let others: Vec<u8> = cluster.ids().filter(|node| *node != paused).collect();
    let logged: Vec<usize> = others.iter().map(|node| cluster[*node].log().len()).collect();
    cluster.stop(paused);
    for (node, logged) in others.into_iter().zip(logged) {
        eventually("another leader", || cluster.routes_leader(node).filter(|leader| *leader != paused));
        let log = cluster[node].log().split_off(logged);
        assert!(!log.contains("the routing cluster is unavailable") && !log.contains("restarting"), "{log}");
    }
    cluster.resume(paused);
}

impl Site {
    /// `choose` picks the survivor, given the leader of the routes.
    fn after_crashes(choose: fn(u8) -> u8) -> Self {
        let mut cluster = Cluster::start_default();
        let root = cluster[1].superuser("root");
        let survivor = choose(cluster.routes_leader(1).unwrap());
        let others = [survivor % 3 + 1, (survivor + 1) % 3 + 1];
        let mut device = cluster[survivor].client(&root, Version::V5, "device");
        device.subscribe(&["before/#"]);
        eventually("the filter is in the routing table", || {
            (cluster[survivor].rest.metric("ciqadamq_cluster_unrouted", &[]) == 0.0).then_some(())
        });
        for node in others {
            cluster.kill(node);
        }
        eventually("the survivor has no quorum", || (!cluster[survivor].is_ready()).then_some(()));
        Self { cluster, root, device, survivor, others }
    }

    /// Publishes on each node, to the old subscription and to a new one on each node.
    fn check_delivery(&mut self, nodes: &[u8]) {
        let connect = |node: u8, role: &str| {
            let connect = self.root.connect(Version::V5, &format!("{role}-{node}"));
            self.cluster[node].connect_when_available(&connect).0
        };
        let mut subscribers: Vec<Client> = nodes.iter().map(|node| connect(*node, "subscriber")).collect();
        for subscriber in &mut subscribers {
            subscriber.subscribe(&["after/#"]);
        }
        for node in nodes {
            let mut publisher = connect(*node, "publisher");
            let text = format!("from node {node}");
            publisher.publish_ok("before/x", &text, 1);
            self.device.expect("before/x", &text);
            publisher.publish_ok("after/x", &text, 1);
            for subscriber in &mut subscribers {
                subscriber.expect("after/x", &text);
            }
        }
        let log = self.cluster[self.survivor].log();
        assert!(!log.contains("restarting"), "{log}");
    }

    fn wait_degraded(&self, node: u8, expected: bool) {
        eventually(&format!("{DEGRADED} is {expected} on node {node}"), || {
            (self.cluster[node].rest.metric(DEGRADED, &[]) == f64::from(expected)).then_some(())
        });
    }
}
