//! TLS on the API and between nodes, and the renewal of certificates.

use std::fs::{self, Permissions};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Stdio;

use ciqadamq_tests::openssl::{self, openssl};
use ciqadamq_tests::{
    Broker, BrokerOptions, Cluster, Connect, Link, Signal, TlsFiles, Version, WAIT, eventually, eventually_within,
    free_addresses, programs,
};

/// The files `ca`, `cert` and `key` of a new authority.
pub fn issue() -> [(&'static str, String); 3] {
    let files = TlsFiles::issue(&["127.0.0.1", "127.0.0.2", "127.0.0.3"]);
    [("ca", files.ca.unwrap()), ("cert", files.chain), ("key", files.key)]
}

pub fn install(dir: &Path, files: &[(&str, String)]) {
    for (name, pem) in files {
        let path = dir.join(name);
        fs::write(&path, pem).unwrap();
        // Cluster nodes may run as other users.
        chown(&path, Some(dir.metadata().unwrap().uid()), None).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o640)).unwrap();
    }
}

fn is_trusted(node: &Broker, addr: SocketAddr) -> bool {
    openssl(node.dir(), &format!("s_client -connect {addr} -CAfile ca -verify_return_error"))
}

#[test]
fn renewed_files_are_picked_up_and_bad_ones_are_not() {
    let [addr] = free_addresses();
    let options = BrokerOptions::new()
        .set("mqtt.tls_addr", addr.to_string())
        .set("mqtt.tls_cert", "cert")
        .set("mqtt.tls_key", "key");
    let broker = Broker::start_with_files(options, |dir| install(dir, &issue()));
    let mut command = programs::find("openssl");
    command.args(["s_client", "-quiet", "-connect", &addr.to_string()]);
    let mut client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut exchange = |request: &[u8], expected: &[u8]| {
        let mut response = vec![0; expected.len()];
        client.stdin.as_mut().unwrap().write_all(request).unwrap();
        client.stdout.as_mut().unwrap().read_exact(&mut response).unwrap();
        assert_eq!(response, expected);
    };
    exchange(&broker.user("ann").connect(Version::V311, "phone").keep_alive(120).encode(), &[0x20, 2, 0, 0]);

    let renewed = issue();
    broker.expect_log("does not belong to the first certificate", || install(broker.dir(), &renewed[1..2]));
    assert!(is_trusted(&broker, addr));
    install(broker.dir(), &renewed[..1]);
    assert!(!is_trusted(&broker, addr));
    broker.expect_log("configuration not reloaded", || broker.signal(Signal::Hangup));
    broker.expect_log("certificates reloaded", || install(broker.dir(), &renewed));
    assert!(is_trusted(&broker, addr));
    assert!(broker.cli("status", 1).contains("Then reload"), "the failed reload has applied no other edit");

    let [ca, (_, cert), key] = issue();
    install(broker.dir(), &[ca, ("moved", cert), key]);
    fs::write(broker.config(), fs::read_to_string(broker.config()).unwrap().replace("\"cert\"", "\"moved\"")).unwrap();
    broker.expect_log("configuration reloaded", || broker.signal(Signal::Hangup));
    assert!(is_trusted(&broker, addr) && !broker.log().contains("need a restart"));
    assert_eq!(broker.cli("status", 0).trim(), "no problems");
    exchange(&[0xc0, 0], &[0xd0, 0]);
    client.kill().unwrap();
    client.wait().unwrap();
}

#[test]
fn tls_1_2_needs_an_ecdhe_suite_with_gcm_or_chacha20() {
    let [addr] = free_addresses();
    let options = BrokerOptions::new()
        .set("mqtt.tls_addr", addr.to_string())
        .set("mqtt.tls_cert", "cert")
        .set("mqtt.tls_key", "key");
    let issued = openssl::issue("rsa:2048");
    let files = ["cert", "key"].map(|name| (name, fs::read_to_string(issued.path().join(name)).unwrap()));
    let broker = Broker::start_with_files(options, |dir| install(dir, &files));
    let accepts = |suites: &str| openssl(broker.dir(), &format!("s_client -connect {addr} -tls1_2 -cipher {suites}"));
    let documented = ["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-RSA-CHACHA20-POLY1305"];
    assert!(documented.into_iter().all(accepts));
    assert!(!accepts(&format!("ALL:!{}:@SECLEVEL=0", documented.join(":!"))));
}

#[test]
fn a_cluster_uses_tls_and_survives_a_change_of_authority() {
    let options = BrokerOptions::new().set("api.tls_cert", "cert").set("api.tls_key", "key");
    let options = options.set("cluster.peer_tls", true).set("cluster.peer_ca", "ca");
    let (mut cluster, files) = (Cluster::prepare(3, |_| options.clone()), issue());
    for n in cluster.ids() {
        let node = &mut cluster[n];
        fs::write(node.config(), fs::read_to_string(node.config()).unwrap().replace("http://", "https://")).unwrap();
        install(node.dir(), &files);
        node.spawn();
    }
    wait_ready(&cluster);
    fs::write(cluster[1].dir().join("users"), "username,userid,password,superuser\nroot,root,secret,true").unwrap();
    cluster[1].cli("users import users", 0);
    check_forwarding(&cluster);

    assert!(!cluster[1].is_ready(), "the API serves plain HTTP");
    assert!(cluster[1].cli(&format!("users list --api https://{}", cluster[1].rest.addr), 3).contains("certificate"));
    let config = fs::read_to_string(cluster[1].config()).unwrap();
    let port = config.lines().find_map(|line| line.strip_prefix("grpc_laddr = ")).unwrap().trim_matches('"');
    cluster[1].expect_log("only one side uses TLS", || {
        TcpStream::connect(port).unwrap().write_all(b"CIQADAMQ-LINK-2\n").unwrap()
    });

    cluster[3].sigterm();
    let files = issue();
    cluster.nodes().iter().for_each(|node| install(node.dir(), &files));
    for addr in [cluster[1].rest.addr, cluster[2].rest.addr, port.parse().unwrap()] {
        eventually("the new certificate is served", || is_trusted(&cluster[1], addr).then_some(()));
    }
    cluster[3].spawn();
    wait_ready(&cluster);
    check_forwarding(&cluster);
}

pub fn wait_ready(cluster: &Cluster) {
    let is_ready = |node: &Broker| node.run(&["--config", "ciqadamq.toml", "health", "--ready"]).status.success();
    eventually_within(6 * WAIT, "all nodes are ready", || cluster.nodes().iter().all(is_ready).then_some(()));
}

/// Messages between clean sessions take the links.
fn check_forwarding(cluster: &Cluster) {
    let [mut publisher, mut subscriber] = [1, 3].map(|n: u8| {
        cluster[n]
            .connect_when_available(&Connect::new(Version::V5, Link::Tcp, n.to_string()).login("root", "secret"))
            .0
    });
    subscriber.subscribe(&["t"]);
    let payload = "x".repeat(900_000);
    publisher.publish_ok("t", &payload, 1);
    subscriber.expect("t", &payload);
}
