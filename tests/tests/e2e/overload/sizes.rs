//! No request, command or file takes more memory or time than its job needs.
//!
//! Each case has a small test, which limits how far the resident memory rises. Its long check runs the full size under a
//! real limit.
#![cfg(target_os = "linux")]

mod backups;
mod bodies;
mod command;
mod definitions;
mod files;
mod lists;

use std::fs;
use std::io::{Write as _, read_to_string};
use std::net::TcpStream;
use std::time::Instant;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::rabbitmq::{ADMIN, Management, PASSWORD, compatible, import_admin};
use ciqadamq_tests::{Broker, BrokerOptions, Cgroup, Response, free_addresses, request};

const MB: u64 = 1_000_000;

/// A node with RabbitMQ's management API.
struct Node {
    broker: Broker,
    management: Management,
}

impl Node {
    fn start() -> Self {
        Self::start_with(options())
    }

    fn start_with(options: BrokerOptions) -> Self {
        let [addr] = free_addresses();
        let broker = Broker::start(options.set("rabbitmq.management_addr", addr.to_string()));
        import_admin(&broker);
        Self { broker, management: Management(addr) }
    }

    fn post_to_rest(&self, path: &str, body: &str) -> Response {
        let bearer = format!("Bearer {}", self.broker.rest.token);
        let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
        request(self.broker.rest.addr, "POST", path, &headers, Some(body.as_bytes())).unwrap()
    }

    fn manage(&self, method: &str, path: &str, body: &str) -> Response {
        self.management.send(Some((ADMIN, PASSWORD)), method, &format!("/api/{path}"), body)
    }

    #[track_caller]
    fn define(&self, definitions: &str) {
        let response = self.try_define(definitions);
        assert!(response.starts_with("HTTP/1.1 20"), "the node responded with {response:?}");
    }

    /// Posts definitions, and returns the whole response. An unoptimised node takes longer for large ones than the tests'
    /// HTTP client waits.
    fn try_define(&self, definitions: &str) -> String {
        let login = BASE64_STANDARD.encode(format!("{ADMIN}:{PASSWORD}"));
        let head = format!("Host: node\r\nConnection: close\r\nAuthorization: Basic {login}");
        let length = definitions.len();
        let mut socket = TcpStream::connect(self.management.0).unwrap();
        write!(socket, "POST /api/definitions HTTP/1.1\r\n{head}\r\nContent-Length: {length}\r\n\r\n{definitions}")
            .unwrap();
        read_to_string(socket).unwrap()
    }

    /// Fails if the node's resident memory rises by more than `bytes_max` during `work`.
    #[track_caller]
    fn within<T>(&self, bytes_max: u64, name: &str, work: impl FnOnce() -> T) -> T {
        // This resets the peak to the present value.
        fs::write(format!("/proc/{}/clear_refs", self.broker.pid()), "5").unwrap();
        let before_kb = self.broker.resident_kb().unwrap();
        let started = Instant::now();
        let result = work();
        let rise = self.broker.peak_kb().expect("the node has ended").saturating_sub(before_kb) << 10;
        println!("{name}: the node took {} MB more, for {:.1?}", rise / MB, started.elapsed());
        assert!(rise <= bytes_max, "{name}: the node took {rise} bytes more, and may take {bytes_max}");
        result
    }
}

fn options() -> BrokerOptions {
    compatible().set("limits.sessions_per_user", 0).set("mqtt.durability", "memory").set("mqtt.max_packet_size", "16MB")
}

/// Runs a case on a node of 256 MiB and on one of 1 GiB. The kernel must kill nothing.
fn in_cgroups(case: impl Fn(&Node, &Cgroup)) {
    for mebibytes in [256, 1024] {
        println!("a node of {mebibytes} MiB");
        let cgroup = Cgroup::with_memory(mebibytes << 20);
        let node = Node::start_with(options().cgroup(&cgroup));
        case(&node, &cgroup);
        assert_eq!(cgroup.kills(), 0);
        assert!(node.broker.is_ready());
    }
}

/// A JSON array of `count` items.
fn array(count: usize, item: impl Fn(usize) -> String) -> String {
    format!("[{}]", Vec::from_iter((0..count).map(item)).join(","))
}
