//! A cluster with TLS closes its last plain port by turning the routing plugin off.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Stdio};

use ciqadamq_tests::{Broker, BrokerOptions, Client, Cluster, Connect, Link, Version, eventually, programs};

use super::serving::{install, issue, wait_ready};

const USERID: &str = "5f0c1f3e-7a52-4b0e-9d41-c2a6e8b7d913";

#[test]
fn the_routing_plugin_is_turned_off_and_on_one_node_at_a_time_and_no_userid_is_plain_without_it() {
    let options = BrokerOptions::new().set("api.tls_cert", "cert").set("api.tls_key", "key");
    let options = options.set("cluster.peer_tls", true).set("cluster.peer_ca", "ca");
    let (mut cluster, files) = (Cluster::prepare(3, |_| options.clone()), issue());
    for n in cluster.ids() {
        install(cluster[n].dir(), &files);
        start(&mut cluster[n], true);
    }
    wait_ready(&cluster);
    let users = format!("username,userid,password,superuser\nroot,root,secret,true\nann,{USERID},secret,false");
    fs::write(cluster[1].dir().join("users"), users).unwrap();
    cluster[1].cli("users import users", 0);

    expect_plain_userid(&cluster, &Capture::start(&cluster[1]));

    roll(&mut cluster, false);
    let capture = Capture::start(&cluster[1]);
    let _phones = check_delivery(&cluster);
    // A node that returns fetches all filters, the users and the sessions.
    cluster.kill(2);
    cluster[2].spawn();
    wait_ready(&cluster);
    check_delivery(&cluster);
    assert!(capture.bytes().len() > 100_000 && !capture.has_userid());
    for node in cluster.nodes() {
        assert!(TcpStream::connect(address(node, "raft_laddr")).is_err());
    }

    roll(&mut cluster, true);
    expect_plain_userid(&cluster, &capture);
}

/// A node proposes a route only for a filter that still has subscribers at its next pass, so the phones stay connected.
fn expect_plain_userid(cluster: &Cluster, capture: &Capture) {
    let _phones = check_delivery(cluster);
    eventually("the routing plugin shows the userid", || capture.has_userid().then_some(()));
}

/// Restarts each node with or without the plugin, and checks the cluster after each.
fn roll(cluster: &mut Cluster, has_plugin: bool) {
    for n in cluster.ids() {
        cluster[n].sigterm();
        start(&mut cluster[n], has_plugin);
        wait_ready(cluster);
        check_delivery(cluster);
        for node in cluster.nodes() {
            let is_sound = || node.run(&["--config", "ciqadamq.toml", "status"]).stdout.starts_with(b"no problems");
            eventually("the node has no problems", || is_sound().then_some(()));
        }
    }
}

fn start(node: &mut Broker, has_plugin: bool) {
    match has_plugin {
        true => node.set("plugins.disable", [""; 0]),
        false => node.set("plugins.disable", ["rmqtt-cluster-raft"]),
    }
    fs::write(node.config(), fs::read_to_string(node.config()).unwrap().replace("http://", "https://")).unwrap();
    node.spawn();
}

/// Sends a message from each node to a clean session on each node, and returns those sessions' clients.
fn check_delivery(cluster: &Cluster) -> [Client; 3] {
    let topic = format!("chat/{USERID}/inbox");
    let connect = |n: u8, name: &str| {
        let connect = Connect::new(Version::V5, Link::Tcp, format!("{name}{n}")).login(name, "secret");
        cluster[n].connect_when_available(&connect).0
    };
    let mut phones = [1, 2, 3].map(|n| connect(n, "ann"));
    phones.iter_mut().for_each(|phone| phone.subscribe(&[&topic]));
    for n in cluster.ids() {
        connect(n, "root").publish_ok(&topic, "private", 1);
        phones.iter_mut().for_each(|phone| drop(phone.expect(&topic, "private")));
    }
    phones
}

fn address(node: &Broker, key: &str) -> SocketAddr {
    let config = fs::read_to_string(node.config()).unwrap();
    let value = config.lines().find_map(|line| line.strip_prefix(&format!("{key} = "))).unwrap();
    value.trim_matches('"').parse().unwrap()
}

/// The traffic on the ports between the nodes.
struct Capture {
    process: Child,
    file: PathBuf,
}

impl Capture {
    fn start(node: &Broker) -> Self {
        let ports = [node.rest.addr, address(node, "grpc_laddr"), address(node, "raft_laddr")];
        let file = node.dir().join("capture");
        let mut command = programs::find("python3");
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/clients/capture.py"));
        command.args(ports.map(|addr| addr.port().to_string()));
        let process = command.stdin(Stdio::piped()).stdout(File::create(&file).unwrap()).spawn().unwrap();
        let capture = Self { process, file };
        eventually("the capture runs", || (!capture.bytes().is_empty()).then_some(()));
        capture
    }

    fn bytes(&self) -> Vec<u8> {
        fs::read(&self.file).unwrap()
    }

    fn has_userid(&self) -> bool {
        String::from_utf8_lossy(&self.bytes()).contains(USERID)
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        // This closes its standard input.
        self.process.wait().unwrap();
    }
}
