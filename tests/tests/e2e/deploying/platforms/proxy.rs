//! HAProxy and the network in the three-node files of Compose.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;

use ciqadamq_tests::mqtt::Stream;
use ciqadamq_tests::programs::{self, run};
use ciqadamq_tests::{Client, Link, Security, Signal, Version, eventually, in_namespace, request};
use serde_json::{Value, json};

use super::compose::Project;
use super::engine::Engine;
use super::machine::{HOST, Machine};
use super::manual::{blocks, commands};
use super::settings;

#[test]
fn a_renewed_certificate_closes_no_connection_to_the_nodes() {
    in_namespace(|| {
        let machine = Machine::new();
        let mut site = Engine::started(&machine, Project::with_preset("PRESET_BACKEND_URL="));
        let [enable_tls, _] = commands("containers.md", "TLS");
        site.shell(&enable_tls).unwrap();
        assert_eq!(site.changed, ["haproxy"; 2]);
        let first = site.project.read("haproxy/certs/server.pem");
        site.shell(&enable_tls).unwrap_err();

        let [node, ..] = site.ready_nodes();
        let connect = node.user("u1").connect(Version::V5, "phone");
        let stream = Stream::open_with(Security::Tls, &Link::Tcp, SocketAddr::from((HOST, 8883))).unwrap();
        let mut phone = Client::over(Version::V5, stream);
        phone.send(&connect.encode());
        let (mut phone, _) = phone.connack().accepted();

        let [renew] = commands("containers.md", "Renewing the certificate");
        let renew = renew.replace("/etc/letsencrypt/live/chat.example.com/", "");
        let [renewed, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".into()]).unwrap());
        // An empty line must not end the payload for the admin socket.
        site.project.write("fullchain.pem", &format!("{}\n\n", renewed.cert.pem()));
        for wrong_key in [other.signing_key.serialize_pem(), String::new()] {
            site.project.write("privkey.pem", &wrong_key);
            site.shell(&renew).unwrap_err();
            assert_eq!(site.project.read("haproxy/certs/server.pem"), first);
            assert_serves(&first);
        }

        site.project.write("privkey.pem", &renewed.signing_key.serialize_pem());
        site.shell(&renew).unwrap();
        assert_serves(&renewed.cert.pem());
        assert!(phone.ping());

        // Docker's stop must not wait for that client.
        assert_eq!(site.project.services()["haproxy"]["stop_signal"], "SIGTERM");
        let info = site.haproxy().admin("show info");
        Signal::Term.send(info.lines().find_map(|line| line.strip_prefix("Pid: ")).unwrap().parse().unwrap());
        phone.expect_closed();
        site.shell("docker compose stop haproxy && docker compose up -d --no-deps haproxy").unwrap();
        assert_serves(&renewed.cert.pem());
    });
}

#[test]
fn a_backend_on_the_hosts_loopback_address_gets_the_messages_of_only_the_nodes() {
    in_namespace(|| {
        let machine = Machine::new();
        let [lines] = blocks("containers.md", "A backend on the host", "ini");
        let mut site = Engine::new(&machine, Project::with_preset(&lines));
        let backend = TcpListener::bind("127.0.0.1:3000").unwrap();
        backend.set_nonblocking(true).unwrap();
        site.shell("docker compose up -d --no-deps node1 node2 node3").unwrap();
        let [node, ..] = site.ready_nodes();
        node.client(&node.user("u1"), Version::V5, "phone").publish_ok("chatsync/u1", "hello", 1);
        let problems = || node.rest.get("/api/v1/problems").text();
        eventually("the nodes cannot reach the backend", || problems().contains("\"bridge\"").then_some(()));

        let [forward] = commands("containers.md", "A backend on the host");
        site.shell(&forward).unwrap();
        let service = &site.project.services()["host-backend"];
        assert_eq!(service["network_mode"], "host");
        assert_eq!(service["extra_hosts"], site.project.services()["node1"]["extra_hosts"]);
        eventually("the backend gets the message", || {
            let items = confirm_batch(&backend.accept().ok()?.0);
            items.iter().any(|item| item.to_string().contains("chatsync/u1")).then_some(())
        });

        drop(backend);
        let get = || request(SocketAddr::from((HOST, 3000)), "GET", "/", &[], None);
        assert_eq!(get().unwrap().status, 503);
        // The test's requests now come from another network.
        run("ip", "address add 192.0.2.1/32 dev lo");
        run("ip", &format!("route replace table local local {HOST} dev pods src 192.0.2.1"));
        assert!(get().is_err());
    });
}

#[test]
fn the_nodes_trust_haproxy_in_another_network() {
    in_namespace(|| {
        let machine = Machine::new();
        let mut site = Engine::new(&machine, Project::with_preset(""));
        let [change] = commands("containers.md", "The network");
        site.shell(&change).unwrap();
        let model = site.project.model();
        assert_eq!(model["networks"]["nodes"]["ipam"]["config"][0]["subnet"], "172.29.83.0/24");
        let haproxy = model["services"]["haproxy"]["networks"]["nodes"]["ipv4_address"].as_str().unwrap();
        let printed = machine.run(&site.project.nodes()[0], "check-config --print").unwrap();
        let trusted = &settings(&printed)["mqtt.proxy_protocol_from"];
        assert!(haproxy.starts_with("172.29.83.") && trusted.contains(haproxy), "{haproxy} and {trusted}");
    });
}

#[test]
fn each_service_names_the_driver_that_takes_its_log_options() {
    let [lines] = blocks("containers.md", "A backend on the host", "ini");
    for (name, service) in Project::with_preset(&lines).services().as_object().unwrap() {
        assert_eq!(service["logging"]["driver"], "json-file", "{name}");
    }
}

/// Checks that both TLS ports present the certificate that this PEM text has.
#[track_caller]
fn assert_serves(pem: &str) {
    for port in [8883, 8443] {
        let mut openssl = programs::find("openssl");
        openssl.args(["s_client", "-connect", &format!("{HOST}:{port}")]).stdin(Stdio::null());
        let printed = String::from_utf8(openssl.output().unwrap().stdout).unwrap();
        let served = printed.split("-----").nth(2).unwrap();
        assert!(pem.contains(served), "port {port} serves {served}");
    }
}

/// Reads one request, responds that all its items are done, and returns them.
fn confirm_batch(mut connection: &TcpStream) -> Vec<Value> {
    let mut reader = BufReader::new(connection);
    let head = Vec::from_iter(reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()));
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let batch: Value = serde_json::from_reader(reader.take(length.parse().unwrap())).unwrap();
    let items = batch["items"].as_array().unwrap().clone();

    let body = json!({"done": Vec::from_iter(items.iter().map(|item| &item["id"]))}).to_string();
    write!(connection, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    items
}
