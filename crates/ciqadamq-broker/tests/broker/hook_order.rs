//! The plugin fires rmqtt's hooks in the order in which rmqtt's own connection loop fires them.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Client, Connect, Link, Version, eventually, free_addresses};
use parking_lot::Mutex;
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::hook::Type::{self, *};
use rmqtt::hook::{Handler, HookResult, Parameter, ReturnType};
use rmqtt::net::Builder;
use rmqtt::server::MqttServer;
use rmqtt::types::PublishAclResult;
use tokio::runtime::Runtime;

use crate::support;

#[rustfmt::skip]
const HOOKS: [Type; 23] = [
    BeforeStartup, SessionCreated, SessionTerminated, SessionSubscribed, SessionUnsubscribed, ClientAuthenticate,
    ClientConnect, ClientConnack, ClientConnected, ClientDisconnected, ClientSubscribe, ClientUnsubscribe,
    ClientSubscribeCheckAcl, ClientKeepalive, MessagePublishCheckAcl, MessagePublish, MessageDelivered, MessageAcked,
    MessageDropped, MessageExpiryCheck, MessageNonsubscribed, OfflineMessage, OfflineInflightMessages,
];

#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<Type>>>);

#[async_trait]
impl Handler for Recorder {
    async fn hook(&self, parameter: &Parameter, result: Option<HookResult>) -> ReturnType {
        self.0.lock().push(parameter.get_type());
        match parameter {
            Parameter::MessagePublishCheckAcl(_, publish) if publish.topic == "refused" => {
                (false, Some(HookResult::PublishAclResult(PublishAclResult::rejected(false, None))))
            }
            _ => (true, result),
        }
    }
}

impl Recorder {
    async fn context(&self) -> ServerContext {
        let scx = ServerContext::new().busy_check_enable(false).build().await;
        let register = scx.extends.hook_mgr().register();
        for hook in HOOKS {
            register.add(hook, Box::new(self.clone())).await;
        }
        register.start().await;
        scx
    }

    fn wait_for(&self, hook: Type) {
        eventually(&format!("{hook:?} has fired"), || self.0.lock().contains(&hook).then_some(()));
    }

    /// Runs a scenario that fires every hook, and returns the hooks in order. One client acts at a time, so that order
    /// is fixed.
    fn story(&self, addr: SocketAddr, version: Version) -> Vec<Type> {
        let connect = |client_id: &str| Connect::new(version, Link::Tcp, client_id).login("user", "password");
        let will = Publish::new("will", "gone", 0);
        let (mut phone, _) = Client::connect(&connect("phone").persistent(600).will(will), addr).accepted();
        phone.subscribe(&["echo", "other"]);
        phone.unsubscribe(&["other"]);
        phone.publish_ok("other", "unheard", 2);
        phone.publish(&Publish::new("refused", "dropped", 1));
        for is_acknowledged in [true, false] {
            phone.auto_ack = is_acknowledged;
            phone.publish_ok("echo", "hello", 1);
            phone.expect("echo", "hello");
            assert!(phone.ping());
        }
        phone.cut();
        self.wait_for(OfflineInflightMessages);

        let (mut backend, _) = Client::connect(&connect("backend"), addr).accepted();
        backend.publish_ok("echo", "queued", 1);
        self.wait_for(OfflineMessage);
        backend.disconnect();
        self.wait_for(SessionTerminated);
        let mut fired = self.0.lock().clone();
        assert!(HOOKS.iter().all(|hook| fired.contains(hook)), "{fired:?}");
        // rmqtt fires OfflineMessage in the subscriber's task, so it has no fixed place among the publisher's hooks.
        fired.sort_by_key(|hook| *hook == OfflineMessage);
        fired
    }
}

fn with_rmqtt(runtime: &Runtime, addr: SocketAddr, version: Version) -> Vec<Type> {
    let recorder = Recorder::default();
    runtime.block_on(async {
        let listener = Builder::new().laddr(addr).reuseaddr(Some(true)).bind().unwrap().tcp().unwrap();
        tokio::spawn(MqttServer::new(recorder.context().await).listener(listener).build().run());
    });
    recorder.story(addr, version)
}

fn with_the_plugin(runtime: &Runtime, addr: SocketAddr, version: Version) -> Vec<Type> {
    let (recorder, registry) = (Recorder::default(), Registry::new());
    let _gate = runtime.block_on(async {
        let connections = support::start(&recorder.context().await, &registry).await;
        (connections.serve(support::gate(addr, &registry)), connections)
    });
    recorder.story(addr, version)
}

#[test]
fn hooks_fire_in_the_same_order_as_in_rmqtt() {
    let runtime = Runtime::new().unwrap();
    for version in Version::COMMON {
        let [ours, theirs] = free_addresses();
        assert_eq!(with_the_plugin(&runtime, ours, version), with_rmqtt(&runtime, theirs, version), "{version:?}");
    }
}
