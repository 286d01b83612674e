//! TLS and the PROXY protocol on the AMQP ports.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;

use ciqadamq_tests::amqp::{Client, Closed, Login, Native, Queue};
use ciqadamq_tests::{BrokerOptions, free_addresses, programs};

#[test]
fn tls_uses_the_mqtt_certificate() {
    let [addr] = free_addresses();
    let options = BrokerOptions::new().set("mqtt.tls_cert", "cert").set("mqtt.tls_key", "key");
    let node = Native::start_with_files(options.set("rabbitmq.amqp_tls_addr", addr.to_string()), |dir| {
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(dir.join("cert"), issued.cert.pem()).unwrap();
        fs::write(dir.join("key"), issued.signing_key.serialize_pem()).unwrap();
        fs::set_permissions(dir.join("key"), Permissions::from_mode(0o600)).unwrap();
    });

    // The client's socket is the standard input and output of `openssl`.
    let tunnel = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = Client::open(tunnel.local_addr().unwrap());
    let socket = OwnedFd::from(tunnel.accept().unwrap().0);
    let mut openssl = programs::find("openssl")
        .args(["s_client", "-quiet", "-verify_quiet", "-verify_return_error", "-CAfile", "cert", "-connect"])
        .arg(addr.to_string())
        .current_dir(node.broker.dir())
        .stdin(socket.try_clone().unwrap())
        .stdout(socket)
        .spawn()
        .unwrap();
    client.log_in(&Login::from(&node.root)).unwrap();
    let queue = client.declare_bound(&Queue::exclusive(""), &[]);
    let body = "x".repeat(300_000);
    client.fill(&queue, &[&body]);
    assert!(client.drain(&queue) == [body]);
    client.close();
    openssl.kill().unwrap();
    openssl.wait().unwrap();
}

#[test]
fn only_a_listed_proxy_may_and_must_name_the_client() {
    let log_in = |node: &Native, header: &str| {
        let mut client = Client::open(node.amqp);
        client.send(header.as_bytes());
        client.log_in(&Login::from(&node.root)).map(|_| client)
    };
    let header = "PROXY TCP4 192.0.2.7 192.0.2.1 4000 5672\r\n";
    let behind_proxy = Native::start(BrokerOptions::new().set("rabbitmq.amqp_proxy_protocol_from", ["127.0.0.0/8"]));
    let _client = log_in(&behind_proxy, header).unwrap();
    assert_eq!(behind_proxy.broker.rest.get("/api/v1/sessions").json()["sessions"][0]["address"], "192.0.2.7:4000");
    assert_eq!(log_in(&behind_proxy, "").err(), Some(Closed::Socket));

    let direct = Native::start(BrokerOptions::new().set("rabbitmq.amqp_proxy_protocol_from", ["192.0.2.0/24"]));
    assert_eq!(log_in(&direct, header).err(), Some(Closed::Socket));
    assert!(log_in(&direct, "").is_ok());
}
