//! The user store, auth, topic ACL and REST plugins on a stock rmqtt server, without `ciqadamq-connection`.
#![allow(clippy::unwrap_used)]

use std::net::SocketAddr;

use ciqadamq_auth::{AuthDeps, Sessions};
use ciqadamq_core::Secret;
use ciqadamq_tests::mqtt::{Answer, Outcome, Publish};
use ciqadamq_tests::{Client, Connect, Link, Rest, Version, free_addresses, random_token};
use rmqtt::net::Builder;
use rmqtt::server::MqttServer;
use serde_json::json;

use super::*;

struct Stock {
    mqtt: SocketAddr,
    rest: Rest,
}

impl Stock {
    fn connect(&self, username: &str, password: &str) -> Answer {
        Client::connect(
            &Connect::new(Version::V5, Link::Tcp, "phone").login(username, password).persistent(60),
            self.mqtt,
        )
    }
}

/// Runs `story` against a server on which the users `ua` and `ub` were created over REST.
fn on_stock_rmqtt(story: impl FnOnce(&Stock)) {
    let (dir, [mqtt, api], token) = (tempfile::tempdir().unwrap(), free_addresses(), random_token());
    let mut config = Config::default();
    config.db.url.path = dir.path().join("users");
    (config.mqtt.tcp_addr, config.mqtt.ws_addr) = (None, None);
    (config.api.addr, config.api.token) = (api, Some(Secret::new(token.as_bytes())));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _running = runtime.block_on(async {
        let (mut node, ..) = Node::open(&config).await.unwrap();
        let sessions = Arc::new(Sessions::new(node.scx.clone(), node.principals.clone()));
        let rest = node.open_api(sessions.clone()).await.unwrap();
        ciqadamq_user_store::register(&node.scx, &node.users).await.unwrap();
        node.register_acl(None).await.unwrap();
        let deps = AuthDeps {
            directory: node.users.clone(),
            rules: Some(node.rules.clone()),
            may_subscribe: None,
            principals: node.principals.clone(),
            pool: node.pool.clone(),
            sessions,
            remote: None,
        };
        ciqadamq_auth::register(&node.scx, &node.auth, deps, &node.metrics).await.unwrap();
        node.users.caught_up().await;
        let listener = Builder::new().laddr(mqtt).reuseaddr(Some(true)).allow_anonymous(false).bind().unwrap();
        tokio::spawn(MqttServer::new(node.scx.clone()).listener(listener.tcp().unwrap()).build().run());
        (node, rest)
    });
    let rest = Rest::new(api, token);
    for name in ["ua", "ub"] {
        let response = rest.post("/api/v1/users", &json!({"username": name, "userid": name, "password": "secret"}));
        assert_eq!(response.status, 201, "{}", response.text());
    }
    story(&Stock { mqtt, rest });
    runtime.shutdown_background();
}

#[test]
fn stock_rmqtt_enforces_logins_and_client_id_ownership() {
    on_stock_rmqtt(|server| {
        assert_eq!(server.connect("ua", "wrong").refused(), 0x86);
        let (mut phone, _) = server.connect("ua", "secret").accepted();
        assert_eq!(server.connect("ub", "secret").refused(), 0x87);
        assert!(phone.ping());
    });
}

#[test]
fn stock_rmqtt_enforces_the_acl() {
    on_stock_rmqtt(|server| {
        let (mut phone, _) = server.connect("ua", "secret").accepted();
        assert_eq!(phone.try_subscribe(&[("chat/ua/#", 1), ("chat/ub/#", 1)]), [1, 0x87]);
        phone.publish_ok("chatsync", "allowed", 1);
        assert!(matches!(phone.publish(&Publish::new("chat/ub/x", "forged", 1)), Outcome::Closed(_)));
    });
}

#[test]
fn stock_rmqtt_ends_the_sessions_of_a_deleted_user() {
    on_stock_rmqtt(|server| {
        let (mut phone, _) = server.connect("ua", "secret").accepted();
        server.rest.delete_user("ua");
        phone.expect_closed();
        server.rest.wait_gone("phone");
        assert_eq!(server.connect("ua", "secret").refused(), 0x86);
    });
}

#[test]
fn stock_rmqtt_gives_a_contested_client_id_to_one_user() {
    on_stock_rmqtt(|server| {
        for round in 0..20 {
            let connect = |name| Connect::new(Version::V5, Link::Tcp, format!("c{round}")).login(name, "secret");
            let answers = std::thread::scope(|scope| {
                let logins =
                    ["ua", "ub"].map(connect).map(|login| scope.spawn(move || Client::connect(&login, server.mqtt)));
                logins.map(|login| login.join().unwrap())
            });
            assert_eq!(answers.iter().filter(|answer| answer.is_accepted()).count(), 1, "round {round}");
        }
    });
}

#[test]
fn stock_rmqtt_resumes_a_session_only_with_the_same_rights() {
    on_stock_rmqtt(|server| {
        let root = json!({"username": "root", "userid": "ua", "password": "secret", "superuser": true});
        assert_eq!(server.rest.post("/api/v1/users", &root).status, 201);
        let (mut first, _) = server.connect("root", "secret").accepted();
        first.subscribe(&["#"]);
        let (mut second, connack) = server.connect("root", "secret").accepted();
        assert!(connack.session_present && second.ping());
        ciqadamq_tests::eventually("the subscription is back", || {
            server.rest.session("phone").filter(|s| s["subscriptions"] == 1)
        });
        second.publish_ok("chat/ub/x", "private", 1);
        second.expect("chat/ub/x", "private");
        assert!(!server.connect("ua", "secret").accepted().1.session_present);
        second.expect_closed();
    });
}

#[test]
fn stock_rmqtt_reserves_an_offline_session_until_it_is_revoked() {
    on_stock_rmqtt(|server| {
        server.connect("ua", "secret").accepted().0.disconnect();
        server.rest.wait_offline("phone");
        assert_eq!(server.connect("ub", "secret").refused(), 0x87);
        server.rest.change_user("ua", &json!({"disabled": true}));
        server.rest.wait_gone("phone");
        assert!(!server.connect("ub", "secret").accepted().1.session_present);
    });
}
