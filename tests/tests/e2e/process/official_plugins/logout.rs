//! Logouts, bans and erasures of users who log in with a token of rmqtt-auth-jwt.

use std::fs;

use ciqadamq_tests::jwt::{SECRET, token, with_secret};
use ciqadamq_tests::mqtt::reason::{ADMINISTRATIVE, NOT_AUTHORIZED};
use ciqadamq_tests::mqtt::{Answer, Publish};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Connect, Link, Version, eventually, shipped_config, unix_secs};
use serde_json::{Value, json};

const PLUGIN: &str = "rmqtt-auth-jwt";

/// The user name differs from the userid.
fn options() -> BrokerOptions {
    with_secret(BrokerOptions::new()).set("auth.jwt_userid_claim", "uid")
}

fn login(userid: &str, client_id: &str, iat: impl Into<Value>) -> Connect {
    let username = format!("{userid}@example.com");
    let mut claims = json!({"sub": username, "uid": userid, "iat": iat.into()});
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    Connect::new(Version::V5, Link::Tcp, client_id)
        .login(username, token(SECRET, &claims))
        .persistent(600)
        .keep_alive(0)
}

fn refusal(node: &Broker, connect: &Connect) -> u8 {
    eventually("the node decides", || match node.connect(connect) {
        Answer::Closed => None,
        answer => Some(answer.refused()),
    })
}

#[test]
fn a_logout_refuses_every_token_that_is_not_provably_later_and_disturbs_no_new_login() {
    let broker = Broker::start_with_plugin_sample(options(), PLUGIN, &[]);
    let (mut phone, _) = broker.connect(&login("ann", "phone", Value::Null)).accepted();
    let second = broker.rest.log_out("ann");
    assert_eq!(phone.expect_closed(), Some(ADMINISTRATIVE));

    let (mut phone, connack) = broker.connect(&login("ann", "phone", second + 1)).accepted();
    assert!(!connack.session_present);
    for iat in [Value::Null, json!(second - 60), json!(second), json!(second as f64 + 0.9), json!(second * 1000)] {
        assert_eq!(broker.connect(&login("ann", "phone", iat.clone())).refused(), NOT_AUTHORIZED, "{iat}");
    }
    assert!(phone.ping());
    assert!(broker.connect(&login("bob", "tablet", Value::Null)).is_accepted());
    let failed = broker.rest.get("/api/v1/users/ann@example.com/failed-logins").text();
    assert!(failed.contains("not after the logout") && failed.contains("iat is missing"), "{failed}");
}

#[test]
fn a_cleared_logout_admits_tokens_without_iat_until_the_next_one() {
    let mut broker = Broker::start_with_plugin_sample(options(), PLUGIN, &[]);
    let (undated, old) = (login("ann", "phone", Value::Null), login("ann", "tablet", unix_secs() - 60));
    broker.rest.set_banned("ann", true);
    let unbanned = broker.rest.patch("/api/v1/userids/ann", &json!({"disabled": false})).json();
    assert_eq!(unbanned["warnings"][0]["kind"], "logged_out");
    assert!(broker.cli("userids unban ann", 0).contains("ciqadamq userids clear-logout ann"));
    assert_eq!(broker.connect(&undated).refused(), NOT_AUTHORIZED);

    broker.rest.log_out("bob");
    broker.cli("userids clear-logout ann", 0);
    assert_eq!(broker.rest.get("/api/v1/userids/ann").json()["logged_out_at"], Value::Null);
    assert!(broker.connect(&undated).is_accepted() && broker.connect(&old).is_accepted());
    assert_eq!(broker.connect(&login("bob", "laptop", Value::Null)).refused(), NOT_AUTHORIZED);

    broker.rest.log_out("ann");
    assert_eq!([&undated, &old].map(|login| broker.connect(login).refused()), [NOT_AUTHORIZED; 2]);
    broker.rest.set_banned("ann", true);
    assert!(broker.cli("userids clear-logout ann", 0).contains("stays banned"));
    assert_eq!(broker.connect(&undated).refused(), NOT_AUTHORIZED);
    assert_eq!(broker.cli("userids unban ann", 0), "ann is not banned now\n");
    assert_eq!(broker.cli("userids bans", 0), "no bans\n");

    broker.kill9();
    broker.start_again();
    assert!(broker.connect(&undated).is_accepted());
    broker.cli("backup saved", 0);
    let restored = Broker::start_with_plugin_sample(options(), PLUGIN, &[]);
    fs::copy(broker.dir().join("saved"), restored.dir().join("saved")).unwrap();
    restored.cli("restore saved", 0);
    assert!(restored.connect(&undated).is_accepted());
}

#[test]
fn the_acl_check_and_the_diagnosis_know_an_external_user_with_a_session() {
    let broker = Broker::start_with_plugin_sample(options(), PLUGIN, &[]);
    assert_eq!(broker.rest.check_acl("ann@example.com", "chat/ann/#")["error"], "no such user");
    let _phone = broker.connect(&login("ann", "phone", unix_secs())).accepted();
    assert_eq!(broker.rest.check_acl("ann@example.com", "chat/ann/#")["rule"], "own_topics");
    let refused = broker.rest.check_acl("ann@example.com", "chat/bob/#");
    assert_eq!((&refused["allowed"], &refused["permitted"]["subscribe"][0]), (&json!(false), &json!("+/ann/#")));
    assert_eq!(broker.rest.get("/api/v1/sessions/phone").json()["permitted"], refused["permitted"]);
}

#[test]
fn an_erasure_removes_an_external_users_messages_and_spares_the_backends() {
    let broker = Broker::start_with_plugin_sample(options().set("plugins.enable", ["rmqtt-delayed"]), PLUGIN, &[]);
    broker.cli("groups declare workers/chatsync", 0);
    let old = login("ann", "phone", unix_secs());
    let (mut phone, _) = broker.connect(&old).accepted();
    phone.publish_burst([Publish::new("chatsync", "sent", 1).retained()]);
    phone.publish_ok("$delayed/3600/chatsync", "later", 1);
    phone.disconnect();
    // Without a session, nothing else connects the user name with the userid.
    assert_eq!(broker.rest.delete("/api/v1/sessions/phone").status, 204);
    let stored = || (broker.rest.listed("retained", "topic").len(), broker.rest.listed("delayed", "id").len());
    let last_seen = || broker.rest.post("/api/v1/presence", &json!({"userids": ["ann"]})).json();
    assert_eq!((stored(), last_seen()["presence"]["ann"]["last_seen"].is_i64()), ((1, 1), true));

    assert_eq!(broker.rest.delete("/api/v1/userids/ann").status, 204);
    assert_eq!((stored(), &last_seen()["presence"]["ann"]["last_seen"]), ((0, 0), &Value::Null));
    assert_eq!(broker.connect(&old).refused(), NOT_AUTHORIZED);
    assert_eq!(broker.rest.get("/api/v1/groups").json()["groups"][0]["backlog"], 1);
}

#[test]
fn a_ban_waits_for_cluster_version_7_holds_on_every_node_and_survives_a_crash_and_a_restore() {
    let mut cluster = Cluster::prepare_lean(3, |node| {
        let options = options().set("plugins.dir", ".").set("plugins.enable", [PLUGIN]);
        if node == 3 { options.set("cluster.version_max", 6) } else { options }
    });
    for node in cluster.ids() {
        let file = format!("{PLUGIN}.toml");
        fs::write(cluster[node].dir().join(&file), shipped_config(&format!("plugins/{file}"))).unwrap();
        cluster[node].spawn();
    }
    cluster.wait_ready();
    let (bob, old) = (cluster[1].user("bob"), login("ann", "phone", unix_secs()));
    let (mut phone, _) = cluster[2].connect_when_available(&old);
    for (method, path) in [("POST", "ann/logout"), ("PATCH", "ann"), ("DELETE", "bob")] {
        let response =
            cluster[1].rest.call(method, &format!("/api/v1/userids/{path}"), Some(&json!({"disabled": true})));
        assert!(response.status == 503 && response.text().contains("cluster version 7"), "{}", response.text());
    }
    assert_eq!(cluster[1].rest.listed("users", "username"), [bob.username]);
    assert!(phone.ping());

    cluster[3].set("cluster.version_max", 7);
    cluster[3].restart();
    let is_upgraded = || cluster[1].rest.call("POST", "/api/v1/userids/nobody/logout", None).status == 200;
    eventually("a userid can be logged out", || is_upgraded().then_some(()));
    cluster.wait_session_voters(&[1, 2, 3]);
    let (mut phone, _) = cluster[2].connect_when_available(&old);
    let new = login("ann", "phone", cluster[1].rest.set_banned("ann", true) + 1);
    assert_eq!(phone.expect_closed(), Some(ADMINISTRATIVE));
    assert!(cluster.nodes().iter().all(|node| refusal(node, &new) == NOT_AUTHORIZED));
    cluster[2].cli("backup saved", 0);

    let mut restored = Broker::start_with_plugin_sample(options(), PLUGIN, &[]);
    fs::copy(cluster[2].dir().join("saved"), restored.dir().join("saved")).unwrap();
    drop(cluster);
    restored.cli("restore saved", 0);
    restored.kill9();
    restored.start_again();
    assert_eq!(refusal(&restored, &new), NOT_AUTHORIZED);
    restored.rest.set_banned("ann", false);
    assert_eq!(refusal(&restored, &old), NOT_AUTHORIZED);
    assert!(restored.connect(&new).is_accepted());
}
