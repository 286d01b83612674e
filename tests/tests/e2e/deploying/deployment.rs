//! Health checks from load balancers, and the files in `deploy/`.

#[cfg(target_os = "linux")]
mod update;

use std::path::Path;

use ciqadamq_tests::{Broker, BrokerOptions, Haproxy, eventually, exchange, programs};

const READY: &[u8] = b"GET /ready HTTP/1.1\r\nHost: broker\r\nConnection: close\r\n\r\n";
const V1: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n";
/// The command LOCAL, with one TLV.
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\x04\x04\0\x01\0";

fn behind_proxy() -> BrokerOptions {
    BrokerOptions::new().set("mqtt.proxy_protocol", true)
}

#[test]
fn the_api_accepts_an_optional_proxy_header() {
    let broker = Broker::start(behind_proxy());
    for header in [b"", V1, V2] {
        assert_eq!(exchange(broker.rest.addr, &[header, READY]).unwrap().status, 200, "{header:?}");
    }
    assert!(exchange(broker.rest.addr, &[b"PROXY TCP4 invalid\r\n", READY]).is_err());
    // POST starts with the same letter as a header.
    broker.user("ua");
}

#[test]
fn the_api_refuses_a_proxy_header_from_other_addresses() {
    for options in [BrokerOptions::new(), behind_proxy().set("mqtt.proxy_protocol_from", ["127.0.0.99"])] {
        let broker = Broker::start(options);
        assert_eq!(exchange(broker.rest.addr, &[&[V1, READY].concat()]).unwrap().status, 400);
    }
}

#[test]
fn haproxy_health_checks_pass_with_a_proxy_header() {
    let broker = Broker::start(behind_proxy());
    let config = format!(
        "global\n maxconn 10\n stats socket /run/haproxy/admin.sock\nbackend mqtt\n option httpchk GET /ready\n \
         server node {} check inter 500ms send-proxy-v2 check-send-proxy\n",
        broker.rest.addr
    );
    let haproxy = Haproxy::start(&config, &[]);
    eventually("the check passes", || haproxy.admin("show stat").contains("L7OK").then_some(()));
}

#[test]
fn compose_keeps_the_api_local_and_builds_the_image_once() {
    let compose = include_str!("../../../../deploy/docker-compose.yml");
    let api: Vec<_> = compose.lines().filter(|line| line.ends_with(":8090")).collect();
    assert!(api.len() == 3 && api.iter().all(|port| port.contains(":-127.0.0.1}")), "{api:?}");
    let (shared, services) = compose.split_once("\nservices:").unwrap();
    assert_eq!([shared, services].map(|part| part.matches(" build:").count()), [0, 1]);
}

#[test]
fn compose_mounts_only_directories_and_gives_haproxy_a_socket_in_tmp() {
    let compose = include_str!("../../../../deploy/docker-compose.yml");
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let words = compose.split([' ', '"', '\n']);
    let mounts: Vec<_> = words.filter_map(|word| word.strip_prefix("./")?.split_once(':')).collect();
    assert_eq!(mounts.len(), 2, "{mounts:?}");
    assert!(mounts.iter().all(|(source, _)| deploy.join(source).is_dir()), "{mounts:?}");
    let configuration = mounts[0].1.strip_suffix(":ro").unwrap();
    assert!(compose.contains(&format!("CIQADAMQ_CONFIG: {configuration}/cluster.toml\n")));
    assert!(compose.contains("tmpfs: [/tmp]\n") && compose.contains("ADMIN_SOCKET: /tmp/"));
}

#[test]
fn the_unit_allows_no_swap() {
    assert!(include_str!("../../../../deploy/systemd/ciqadamq.service").contains("\nMemorySwapMax=0\n"));
}

#[test]
fn the_kernel_settings_lower_no_limit_that_systemd_has_raised() {
    let settings = include_str!("../../../../deploy/systemd/90-ciqadamq.conf");
    assert!(!settings.lines().any(|line| line.starts_with("fs.")), "{settings}");
}

#[test]
#[cfg(target_os = "linux")]
fn the_listen_backlog_is_the_kernels_limit() {
    let broker = Broker::start_default();
    let limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
    for addr in [broker.tcp, broker.ws] {
        let output = programs::find("ss").args(["-Hltn", "src", &addr.to_string()]).output().unwrap();
        let socket = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(socket.split_whitespace().nth(2), Some(limit.trim()), "{socket}");
    }
}
