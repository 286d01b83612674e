//! A caller that comes before the plugin is complete waits.

use ciqadamq_tests::{Client, Connect, Link, Version, eventually, free_addresses};
use prometheus::{Registry, TextEncoder};
use rmqtt::context::ServerContext;
use tokio::runtime::Runtime;

use crate::support;

#[test]
fn a_client_that_comes_before_the_restore_is_served_after_it() {
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let registry = Registry::new();
    let scx = runtime.block_on(ServerContext::new().busy_check_enable(false).build());
    let start = runtime.block_on(support::register(&scx, &registry));
    let [addr] = free_addresses();
    let _gate = start.connections().serve(support::gate(addr, &registry));

    let client = std::thread::spawn(move || {
        let connect = Connect::new(Version::V5, Link::Tcp, "early").login("user", "password");
        let (mut client, _) = Client::connect(&connect, addr).accepted();
        client.subscribe(&["echo"]);
        client.publish_ok("echo", "hello", 1);
        client.expect("echo", "hello");
    });
    eventually("the client has connected", || {
        let metrics = TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        metrics.contains("ciqadamq_gate_connections{listener=\"tcp\"} 1").then_some(())
    });
    let _connections = runtime.block_on(support::restore(&scx, start, Default::default()));
    client.join().unwrap();
}
