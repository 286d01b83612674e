//! The hooks about messages in flight get those messages, although a connection keeps only their identifiers.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_broker::Plugins;
use ciqadamq_tests::{Client, Connect, Link, Version, eventually, free_addresses};
use parking_lot::Mutex;
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::hook::{Handler, HookResult, Parameter, ReturnType, Type};
use rmqtt::types::Publish;
use tokio::runtime::Runtime;

use crate::support;

/// The hook, the payload and the Packet Identifier.
type Seen = (Type, String, Option<u16>);

#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<Seen>>>);

#[async_trait]
impl Handler for Recorder {
    async fn hook(&self, parameter: &Parameter, result: Option<HookResult>) -> ReturnType {
        let messages: Vec<&Publish> = match parameter {
            Parameter::MessageAcked(_, _, publish) => vec![publish],
            Parameter::MessageDropped(_, _, publish, _) => vec![publish],
            Parameter::OfflineInflightMessages(_, all) => all.iter().map(|one| &one.publish).collect(),
            _ => Vec::new(),
        };
        for publish in messages {
            let payload = String::from_utf8_lossy(&publish.payload).into();
            self.0.lock().push((parameter.get_type(), payload, publish.packet_id.map(|id| id.get())));
        }
        (true, result)
    }
}

#[test]
fn hooks_get_the_acknowledged_and_the_unacknowledged_messages() {
    let (runtime, recorder, registry) = (Runtime::new().unwrap(), Recorder::default(), Registry::new());
    let [addr] = free_addresses();
    let _gate = runtime.block_on(async {
        let scx = ServerContext::new().busy_check_enable(false).build().await;
        let register = scx.extends.hook_mgr().register();
        for hook in [Type::MessageAcked, Type::MessageDropped, Type::OfflineInflightMessages] {
            register.add(hook, Box::new(recorder.clone())).await;
        }
        register.start().await;
        let connections = support::start(&scx, &registry).await;
        (connections.serve(support::gate(addr, &registry)), connections)
    });
    let connect = |client_id: &str| Connect::new(Version::V5, Link::Tcp, client_id).login("user", "password");
    let (mut backend, _) = Client::connect(&connect("backend"), addr).accepted();

    for (topic, is_persistent) in [("persistent", true), ("clean", false)] {
        let login = if is_persistent { connect(topic).persistent(600) } else { connect(topic) };
        let (mut phone, _) = Client::connect(&login, addr).accepted();
        phone.subscribe(&[topic]);
        backend.publish_ok(topic, "read", 1);
        let read = phone.expect(topic, "read");
        phone.auto_ack = false;
        backend.publish_ok(topic, "unread", 1);
        let unread = phone.expect(topic, "unread");
        assert!(phone.ping());
        phone.cut();

        let last = match is_persistent {
            true => (Type::OfflineInflightMessages, "unread".into(), unread.packet_id),
            false => (Type::MessageDropped, "unread".into(), None),
        };
        eventually("both hooks have fired", || (recorder.0.lock().len() >= 2).then_some(()));
        let seen = std::mem::take(&mut *recorder.0.lock());
        assert_eq!(seen, [(Type::MessageAcked, "read".into(), read.packet_id), last]);
    }
}

#[test]
fn a_dropped_message_is_read_from_the_log_only_if_a_plugin_may_need_it() {
    for (is_unused, payload) in [(false, "0"), (true, "")] {
        let (runtime, recorder, registry) = (Runtime::new().unwrap(), Recorder::default(), Registry::new());
        let [addr] = free_addresses();
        let _gate = runtime.block_on(async {
            let scx = ServerContext::new().busy_check_enable(false).build().await;
            let register = scx.extends.hook_mgr().register();
            register.add(Type::MessageDropped, Box::new(recorder.clone())).await;
            register.start().await;
            let mut plugins = Plugins::default();
            plugins.shortcuts.unused.undelivered = is_unused;
            let connections = support::restore(&scx, support::register(&scx, &registry).await, plugins).await;
            (connections.serve(support::gate(addr, &registry)), connections)
        });
        let connect = |client_id: &str| Connect::new(Version::V5, Link::Tcp, client_id).login("user", "password");
        let (mut backend, _) = Client::connect(&connect("backend"), addr).accepted();
        let (mut phone, _) = Client::connect(&connect("phone").persistent(600), addr).accepted();
        phone.subscribe(&["inbox"]);
        phone.disconnect();

        // The queue holds ten messages.
        (0..=10).for_each(|number| backend.publish_ok("inbox", &number.to_string(), 1));
        let seen = eventually("the hook has fired", || recorder.0.lock().first().cloned());
        assert_eq!(seen, (Type::MessageDropped, payload.into(), None));
    }
}
