//! A large payload that a plugin replaces on delivery is a private copy, which waits for memory.

use std::thread;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Client, Connect, Link, Version, eventually, free_addresses};
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::hook::{Handler, HookResult, Parameter, ReturnType, Type};
use tokio::runtime::Runtime;

use crate::support;

const REPEATS: usize = 100;

struct Repeater;

#[async_trait]
impl Handler for Repeater {
    async fn hook(&self, parameter: &Parameter, result: Option<HookResult>) -> ReturnType {
        let Parameter::MessageDelivered(_, _, publish) = parameter else { return (true, result) };
        let mut replaced = (*publish).clone();
        replaced.payload = publish.payload.repeat(REPEATS).into();
        (true, Some(HookResult::Publish(replaced)))
    }
}

#[test]
fn a_replaced_payload_waits_until_the_previous_one_is_written() {
    let (runtime, registry, [addr]) = (Runtime::new().unwrap(), Registry::new(), free_addresses());
    let (_gate, connections) = runtime.block_on(async {
        let scx = ServerContext::new().busy_check_enable(false).build().await;
        let register = scx.extends.hook_mgr().register();
        register.add(Type::MessageDelivered, Box::new(Repeater)).await;
        register.start().await;
        let connections = support::start(&scx, &registry).await;
        (connections.serve(support::gate(addr, &registry)), connections)
    });
    let _context = runtime.enter();
    let login = |name: &str| Connect::new(Version::V5, Link::Tcp, name).login("user", "password");
    let subscriber = |login: Connect, filter| {
        let (mut client, _) = Client::connect(&login, addr).accepted();
        client.subscribe(&[filter]);
        client
    };
    let mut backend = subscriber(login("backend"), "nothing");
    let mut slow = subscriber(login("slow"), "first");
    let mut others = [login("clean"), login("persistent").persistent(60)].map(|login| subscriber(login, "second"));
    let picture = Vec::from_iter(0..251).repeat(100);
    connections.limit_buffers(1_000_000);
    backend.publish_burst([Publish::new("first", &picture, 1)]);
    eventually("the first copy fills the budget", || (connections.buffered_bytes() > 1_000_000).then_some(()));

    backend.publish_burst([Publish::new("second", &picture, 1), Publish::new("second", "a", 1)]);
    for other in &mut others {
        assert!(other.ping() && other.message_within(Duration::from_millis(200)).is_err());
    }
    assert!(slow.message().payload == picture.repeat(REPEATS));
    // Either may get the room first.
    thread::scope(|scope| {
        for other in &mut others {
            scope.spawn(|| {
                assert!(other.message().payload == picture.repeat(REPEATS));
                other.expect("second", &"a".repeat(REPEATS));
            });
        }
    });
}
