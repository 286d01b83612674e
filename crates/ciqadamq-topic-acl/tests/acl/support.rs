//! A server with the plugin, its users, and stand-ins for other plugins.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use ciqadamq_core::{AccessRules, Principal, Principals, RetainedQuota, Revision, UserId};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Client, Connect, Link, Outcome, Version, eventually, free_addresses};
use ciqadamq_topic_acl::{AclConfig, Egress, Limits, OnDeny, register};
use prometheus::{Registry, TextEncoder};
use rmqtt::context::ServerContext;
use rmqtt::hook::{Handler, HookResult, Parameter, Priority, ReturnType, Type};
use rmqtt::net::Builder;
use rmqtt::server::MqttServer;
use rmqtt::subscribe::SharedSubscription;
use rmqtt::types::Id;
use tokio::runtime::Runtime;

/// The Reason Code of a SUBACK that grants QoS 1.
pub const GRANTED: u8 = 0x01;
pub const NOT_AUTHORIZED: u8 = 0x87;
pub const QUOTA_EXCEEDED: u8 = 0x97;

pub const ACCEPTED: Outcome = Outcome::Acked(0);
pub const FORBIDDEN: Outcome = Outcome::Acked(NOT_AUTHORIZED);

/// Keeps the connection after a refusal, so that the acknowledgement shows the Reason Code.
pub fn config() -> AclConfig {
    AclConfig { on_deny: OnDeny::Drop, auto_subscribe: None, limits: Limits::default() }
}

/// Users publish to `chatsync` and `in/{userid}`. All may read `fanout`, and admins also `staff`.
pub fn rules() -> AccessRules {
    AccessRules::new(&["chatsync".into(), "in/{userid}".into()], &["fanout".into()], &["staff".into()]).unwrap()
}

/// An ordinary user, whose name and userid are `alice`.
pub fn alice(client_id: &str) -> Principal {
    principal("alice", client_id, Revision(1), false, false)
}

pub fn admin(client_id: &str) -> Principal {
    principal("carol", client_id, Revision(1), false, true)
}

pub fn superuser(client_id: &str) -> Principal {
    principal("backend", client_id, Revision(1), true, false)
}

pub fn principal(name: &str, client_id: &str, login: Revision, superuser: bool, admin: bool) -> Principal {
    Principal::new(name, UserId::new(name).unwrap(), client_id, 1, login, superuser, admin)
}

/// A message at QoS 1.
pub fn message(topic: &str) -> Publish {
    Publish::new(topic, "text", 1)
}

pub struct Server {
    pub runtime: Runtime,
    pub scx: ServerContext,
    pub rules: Arc<AccessRules>,
    pub principals: Arc<Principals>,
    registry: Registry,
    addr: SocketAddr,
}

impl Server {
    pub fn start() -> Self {
        Self::start_with(config(), None)
    }

    pub fn start_with(config: AclConfig, quota: Option<Arc<dyn RetainedQuota>>) -> Self {
        let [addr] = free_addresses();
        let runtime = Runtime::new().unwrap();
        let scx = runtime.block_on(ServerContext::new().busy_check_enable(false).build());
        let rules = Arc::new(rules());
        let principals = Arc::new(Principals::default());
        let registry = Registry::new();
        runtime.block_on(async {
            *scx.extends.shared_subscription_mut().await = Box::new(Shares);
            register(&scx, config, Egress::Possible, rules.clone(), principals.clone(), quota, &registry)
                .await
                .unwrap();
            let listener = Builder::new().laddr(addr).reuseaddr(Some(true)).allow_anonymous(true).bind().unwrap();
            tokio::spawn(MqttServer::new(scx.clone()).listener(listener.tcp().unwrap()).build().run());
        });
        Self { runtime, scx, rules, principals, registry, addr }
    }

    /// Connects with MQTT 5 as this principal.
    pub fn log_in(&self, principal: Principal) -> Client {
        self.log_in_with(principal, |connect| connect)
    }

    pub fn log_in_with(&self, principal: Principal, change: impl FnOnce(Connect) -> Connect) -> Client {
        let connect = change(Connect::new(Version::V5, Link::Tcp, &principal.client_id));
        self.principals.insert(Arc::new(principal));
        self.connect(&connect)
    }

    /// Connects without a principal, as a client that another authentication plugin has accepted.
    pub fn stranger(&self) -> Client {
        self.connect(&Connect::new(Version::V5, Link::Tcp, "stranger"))
    }

    pub fn connect(&self, connect: &Connect) -> Client {
        Client::connect(connect, self.addr).accepted().0
    }

    pub fn principal(&self, client_id: &str) -> Arc<Principal> {
        self.principals.get(client_id).unwrap()
    }

    pub fn watcher(&self) -> Watcher {
        let mut client = self.log_in(superuser("watcher"));
        client.subscribe(&["#"]);
        Watcher(client)
    }

    /// Cuts a connection, and waits until rmqtt has handled its Will and removed its session.
    pub fn cut(&self, client: Client, client_id: &str) {
        assert!(self.subscriptions(client_id).is_some());
        client.cut();
        eventually("the session has ended", || self.subscriptions(client_id).is_none().then_some(()));
    }

    /// The sorted filters of a session with their QoS. `None` if the session does not exist.
    pub fn subscriptions(&self, client_id: &str) -> Option<Vec<(String, u8)>> {
        self.runtime.block_on(async {
            let id = Id::from(self.scx.node.id(), client_id.into());
            let session = self.scx.extends.shared().await.entry(id).session()?;
            let all = session.subscriptions().await.unwrap();
            let all = all.read().await;
            let mut all: Vec<_> = all.iter().map(|(filter, it)| (filter.to_string(), it.qos().value())).collect();
            all.sort();
            Some(all)
        })
    }

    /// The plugin's counters, each as `ACTION REASON COUNT`, such as `publish not_granted 2`.
    pub fn refusals(&self) -> Vec<String> {
        let text = TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap();
        let counters = text.lines().filter_map(|line| line.strip_prefix("ciqadamq_acl_"));
        counters.map(|line| line.replace("_refused_total{reason=\"", " ").replace("\"}", "")).collect()
    }

    /// Adds the hook of another plugin.
    pub fn add_hook<F>(&self, hook: Type, priority: Priority, handler: F)
    where
        F: Fn(&Parameter, Option<HookResult>) -> ReturnType + Send + Sync + 'static,
    {
        self.runtime.block_on(async {
            let register = self.scx.extends.hook_mgr().register();
            register.add_priority(hook, priority, Box::new(OtherPlugin(handler))).await;
            register.start().await;
        });
    }

    /// Adds a plugin that changes each message before the ACL sees it, as a topic rewrite does.
    pub fn add_rewrite(&self, change: fn(&mut rmqtt::types::Publish)) {
        self.add_hook(Type::MessagePublish, Priority::MAX, move |parameter, _| {
            let Parameter::MessagePublish(_, _, publish) = parameter else { unreachable!() };
            let mut publish = (*publish).clone();
            change(&mut publish);
            (true, Some(HookResult::Publish(publish)))
        });
    }

    /// Adds a plugin that takes messages as egress bridges do. Returns the topics that their publishers gave them.
    pub fn add_bridge(&self) -> Arc<Mutex<Vec<String>>> {
        let topics = Arc::new(Mutex::new(Vec::new()));
        let forwarded = topics.clone();
        self.add_hook(Type::MessagePublish, 0, move |parameter, result| {
            let Parameter::MessagePublish(_, _, publish) = parameter else { unreachable!() };
            forwarded.lock().unwrap().push(publish.topic.to_string());
            (true, result)
        });
        topics
    }
}

/// A superuser that has subscribed to everything.
pub struct Watcher(Client);

impl Watcher {
    /// The topics of the messages since the last call.
    pub fn topics(&mut self) -> Vec<String> {
        self.0.publish_ok("marker", "end", 1);
        self.0.until("marker", "end").into_iter().map(|message| message.topic).collect()
    }
}

struct OtherPlugin<F>(F);

#[async_trait]
impl<F: Fn(&Parameter, Option<HookResult>) -> ReturnType + Send + Sync> Handler for OtherPlugin<F> {
    async fn hook(&self, parameter: &Parameter, result: Option<HookResult>) -> ReturnType {
        self.0(parameter, result)
    }
}

/// Makes rmqtt parse `$share/`.
struct Shares;

impl SharedSubscription for Shares {
    fn is_supported(&self) -> bool {
        true
    }
}
