//! A NAT or a firewall between the nodes. Each test has a network namespace of its own.

use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};

use ciqadamq_tests::programs::run;
use ciqadamq_tests::{Cluster, WAIT, eventually_within, in_namespace};

#[test]
fn nodes_behind_a_nat_pool_are_admitted_and_a_stranger_is_not() {
    in_namespace(|| {
        run("ip", "address add 192.0.2.1/24 dev lo");
        // With more addresses than standing connections, some are certainly unknown when the raft starts.
        for host in (1..=16).rev() {
            let turn = format!("-m statistic --mode nth --every {host} --packet 0");
            run("iptables", &format!("-t nat -A POSTROUTING -p tcp {turn} -j SNAT --to-source 192.0.2.{host}"));
        }
        let cluster = Cluster::start_default();
        assert_one_raft(&cluster);
        for node in cluster.nodes() {
            assert!(!node.log().contains("belongs to no node"), "{}", node.log());
        }

        // The nodes run as other users than the test.
        run("iptables", "-t nat -I POSTROUTING -p tcp -m owner --uid-owner 0 -j SNAT --to-source 192.0.2.99");
        let mut stranger = TcpStream::connect(address(&cluster, "raft_laddr")).unwrap();
        stranger.set_read_timeout(Some(4 * WAIT)).unwrap();
        assert_eq!(stranger.read(&mut [0]).unwrap(), 0);
        assert!(cluster[1].log().contains("belongs to no node"));
    });
}

#[test]
fn the_routing_raft_recovers_when_a_firewall_forgets_all_connections() {
    in_namespace(|| {
        let cluster = Cluster::start_default();
        assert_one_raft(&cluster);
        let logged = cluster[1].log().len();
        let ports = [cluster[1].rest.addr, address(&cluster, "grpc_laddr"), address(&cluster, "raft_laddr")];
        let ports = ports.map(|addr| addr.port().to_string()).join(",");
        run("iptables", "-A INPUT -p tcp --syn -j CONNMARK --set-mark 1");
        run("iptables", &format!("-A INPUT -p tcp -m multiport --ports {ports} -m connmark ! --mark 1 -j DROP"));
        eventually_within(4 * WAIT, "the raft fails and recovers", || {
            cluster[1].log()[logged..].contains("the routing cluster is available").then_some(())
        });
        assert_one_raft(&cluster);
    });
}

/// All nodes follow one leader, and none has restarted for that.
fn assert_one_raft(cluster: &Cluster) {
    eventually_within(4 * WAIT, "all nodes follow one routing leader", || {
        let leader = cluster.routes_leader(1)?;
        cluster.ids().all(|node| cluster.routes_leader(node) == Some(leader) && cluster[node].is_ready()).then_some(())
    });
    for node in cluster.nodes() {
        assert_eq!(node.log().matches("api listener").count(), 1, "{}", node.log());
    }
}

/// An address from the configuration of node 1.
fn address(cluster: &Cluster, key: &str) -> SocketAddr {
    let config = std::fs::read_to_string(cluster[1].config()).unwrap();
    config.lines().find(|line| line.starts_with(key)).unwrap().split('"').nth(1).unwrap().parse().unwrap()
}
