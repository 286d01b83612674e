//! rmqtt-auth-jwt and rmqtt-auth-http beside the built-in users and the built-in ACL, with their sample files.

use std::fs;

use ciqadamq_tests::amqp::{Login, Queue};
use ciqadamq_tests::jwt::{SECRET, token, with_secret};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{
    Broker, BrokerOptions, Cluster, Connect, Link, Outcome, Rest, Version, free_addresses, shipped_config, unix_secs,
};
use serde_json::{Value, json};

use super::backend;
use super::web_service::WebService;

fn start(options: BrokerOptions) -> Broker {
    Broker::start_with_plugin_sample(with_secret(options), "rmqtt-auth-jwt", &[])
}

fn device(client_id: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, client_id).persistent(600)
}

fn with_claims(client_id: &str, claims: &Value) -> Connect {
    device(client_id).login(claims["sub"].as_str().unwrap(), token(SECRET, claims))
}

fn login(username: &str, client_id: &str) -> Connect {
    with_claims(client_id, &json!({"sub": username}))
}

/// Starts a broker whose web service accepts every password but those that begin with `wrong`.
fn start_http(options: BrokerOptions) -> (Broker, WebService) {
    let service = WebService::start(|request| {
        let is_wrong = request["password"].as_str().is_some_and(|password| password.starts_with("wrong"));
        json!({"result": if is_wrong { "deny" } else { "allow" }})
    });
    (
        Broker::start_with_plugin_sample(options, "rmqtt-auth-http", &[("127.0.0.1:9090", &service.addr.to_string())]),
        service,
    )
}

#[test]
fn external_users_have_the_acl_and_own_their_client_ids() {
    let (http, _service) = start_http(BrokerOptions::new());
    for broker in [start(BrokerOptions::new()), http] {
        let (mut phone, _) = broker.connect(&login("ua", "phone")).accepted();
        assert_eq!(phone.try_subscribe(&[("chat/ua/#", 1), ("chat/ub/#", 1), ("#", 1)]), [1, 0x87, 0x87]);
        assert_eq!(broker.rest.session("phone").unwrap()["userid"], "ua");
        let mut backend = backend(&broker);
        let forged = Publish::new("chat/ub/x", "forged", 1);
        for refused in [
            login("ub", "phone"),
            broker.user("uc").connect(Version::V5, "phone"),
            login("ua", "backend"),
            login("ua", "tablet").will(forged.clone()),
            login("+", "tablet"),
        ] {
            assert_eq!(broker.connect(&refused).refused(), 0x87);
        }
        backend.publish_ok("chat/ua/x", "hello", 1);
        phone.expect("chat/ua/x", "hello");
        phone.publish_ok("chatsync", "allowed", 1);
        assert!(matches!(phone.publish(&forged), Outcome::Closed(_)));
    }
}

#[test]
fn only_a_named_amqp_login_has_the_backends_queues() {
    let [amqp] = free_addresses();
    let options = BrokerOptions::new().set("acl.enabled", false).set("rabbitmq.amqp_addr", amqp.to_string());
    let (broker, _service) = start_http(options.set("limits.trusted_users", ["named"]));
    for (name, is_trusted) in [("named", true), ("other", false)] {
        let mut user = Login::new(name, "right").connect(amqp).unwrap();
        user.declare(&Queue::durable(name)).unwrap();
        user.fill(name, &["job"]);
        let status = broker.rest.get("/api/v1/store").json();
        let queue = status["largest"].as_array().unwrap().iter().find(|queue| queue["name"] == name).unwrap();
        assert_eq!(queue["backend"] == true, is_trusted, "{name}");
    }
}

#[test]
fn a_claim_can_supply_the_userid() {
    let broker = start(BrokerOptions::new().set("auth.jwt_userid_claim", "uid"));
    for (claim, userid) in [(json!("ua"), "ua"), (json!(42), "42")] {
        let connect = with_claims(userid, &json!({"sub": "user@example.com", "uid": claim}));
        broker.connect(&connect).accepted().0.subscribe(&[&format!("chat/{userid}/#")]);
    }
    for claim in [json!(null), json!("+"), json!(["ua"])] {
        assert_eq!(broker.connect(&with_claims("phone", &json!({"sub": "ua", "uid": claim}))).refused(), 0x87);
    }
}

#[test]
fn a_token_gives_no_access_under_another_name() {
    let connect = device("phone").login("ub", token(SECRET, &json!({"sub": "ua"})));
    assert_eq!(start(BrokerOptions::new()).connect(&connect).refused(), 0x87);
    let unverified = Broker::start_with_plugin_sample(
        with_secret(BrokerOptions::new()),
        "rmqtt-auth-jwt",
        &[("\nsub =", "\n#sub =")],
    );
    assert!(!unverified.connect(&connect).accepted().0.may_subscribe("chat/ub/#"));
    assert!(unverified.log().contains("does not verify the user name"));
}

#[test]
fn an_external_login_is_no_way_around_a_built_in_user() {
    let (broker, _service) = start_http(BrokerOptions::new());
    let ua = broker.user("ua");
    let (mut phone, _) = broker.connect(&login("ua", "phone")).accepted();
    broker.rest.change_user(&ua.username, &json!({"disabled": true}));
    assert_eq!(phone.expect_closed(), Some(0x98));
    assert_eq!(broker.connect(&login("ua", "phone")).refused(), 0x87);
    for password in [None, Some(Vec::new()), Some(b"external".to_vec())] {
        assert_eq!(broker.connect(&Connect { password, ..login(&ua.username, "phone") }).refused(), 0x86);
    }
    broker.rest.change_user(&ua.username, &json!({"disabled": false}));
    let (mut phone, connack) = broker.connect(&login("ua", "phone")).accepted();
    assert!(!connack.session_present);
    broker.create("ua", "ua", true, false);
    assert_eq!(phone.expect_closed(), Some(0x98));
}

#[test]
fn external_sessions_keep_their_rights_across_a_restart() {
    let mut broker = start(BrokerOptions::new());
    let worker = with_claims("worker", &json!({"sub": "service", "superuser": true}));
    let sessions = [(login("ua", "phone"), "chat/ua/#"), (worker, "chat/#")];
    for (connect, filter) in &sessions {
        broker.connect(connect).accepted().0.subscribe(&[filter]);
    }
    broker.restart();
    backend(&broker).publish_ok("chat/ua/x", "queued", 1);
    assert_eq!(broker.connect(&login("ub", "phone")).refused(), 0x87);
    for (connect, _) in &sessions {
        broker.connect(connect).accepted().0.expect("chat/ua/x", "queued");
    }
    let (_, demoted) = broker.connect(&login("service", "worker")).accepted();
    assert!(!demoted.session_present, "an ordinary user inherited a superuser's subscription");
}

#[test]
fn retained_messages_of_external_users_are_limited_and_kept() {
    let mut broker = start(BrokerOptions::new().set("limits.retained_per_user", 1).set("acl.on_deny", "drop"));
    let (mut phone, _) = broker.connect(&login("ua", "phone")).accepted();
    phone.publish_burst([Publish::new("updates", "kept", 1).retained()]);
    assert_eq!(phone.publish(&Publish::new("chatsync", "too many", 1).retained()), Outcome::Acked(0x97));
    broker.restart();
    let (mut phone, _) = broker.connect(&login("ua", "phone")).accepted();
    assert_eq!(phone.publish(&Publish::new("chatsync", "too many", 1).retained()), Outcome::Acked(0x97));
    let mut backend = backend(&broker);
    backend.subscribe(&["updates"]);
    backend.expect("updates", "kept");
}

#[test]
fn the_sample_ends_a_login_with_its_token_and_the_log_gives_the_cause() {
    let broker = start(BrokerOptions::new());
    let expiring = |at: u64| with_claims("phone", &json!({"sub": "ua", "exp": at}));
    assert_eq!(broker.connect(&expiring(unix_secs() + 3)).accepted().0.expect_closed(), Some(0x87));
    let forged = token("another key", &json!({"sub": "ua"}));
    for (connect, cause) in [
        (expiring(unix_secs() - 30), "reason=\"expired\""),
        (expiring(unix_secs() - 3600), "token refused: it has expired"),
        (device("phone").login("ua", &forged), "token refused: its signature is wrong"),
    ] {
        assert!(!broker.log().contains(cause));
        assert_eq!(broker.connect(&connect).refused(), 0x87);
        assert!(broker.log().contains(cause), "{cause}");
    }
    assert!(!broker.log().contains(&forged));

    let lasting = [("disconnect_if_expiry = true", "disconnect_if_expiry = false")];
    let broker = Broker::start_with_plugin_sample(with_secret(BrokerOptions::new()), "rmqtt-auth-jwt", &lasting);
    assert_eq!(broker.connect(&expiring(unix_secs() - 30)).refused(), 0x87);
}

#[test]
fn the_list_of_a_token_grants_only_filters_that_it_covers() {
    let broker = start(BrokerOptions::new().set("acl.enabled", false));
    let rule = |permission: &str, topic: &str| json!({"permission": permission, "action": "all", "topic": topic});
    let rules = [rule("allow", "a/+"), rule("allow", "c/${clientid}"), rule("deny", "b/secret"), rule("allow", "b/#")];
    let connect = |client_id| broker.connect(&with_claims(client_id, &json!({"sub": "ua", "acl": rules}))).accepted().0;
    let mut phone = connect("phone");
    let granted = ["a/+", "a/#", "b/open", "b/+", "c/phone"].map(|filter| phone.may_subscribe(filter));
    assert_eq!(granted, [true, false, true, false, true]);
    let mut wild = connect("+");
    assert!(!wild.may_subscribe("c/phone"));
    assert!(matches!(wild.publish(&Publish::new("c/phone", "forged", 1)), Outcome::Closed(_)));
}

#[test]
fn only_failed_external_logins_are_throttled() {
    let options = BrokerOptions::new().set("auth.brake_failures_per_user", 3).set("auth.brake_window_secs", 3600);
    let (broker, _service) = start_http(options.with_unavailable_code());
    let attempt = |password| broker.connect(&device("phone").login("ua", password));
    for _ in 0..12 {
        attempt("right").accepted();
        assert_eq!(attempt("wrong").refused(), 0x86);
    }
    assert_eq!(broker.rest.metric("ciqadamq_auth_logins_total", &["ok"]), 12.0);
    assert_eq!(["wrong2", "wrong3", "wrong4"].map(|password| attempt(password).refused()), [0x86, 0x86, 0x88]);
}

#[test]
fn a_reload_cannot_empty_the_jwt_key() {
    let (options, api) = Rest::http_api(BrokerOptions::new());
    let broker = start(options);
    api.wait_listening();
    let node = api.get("/api/v1/nodes").json()[0]["node_id"].take();
    let response = api.call("PUT", &format!("/api/v1/plugins/{node}/rmqtt-auth-jwt/config/reload"), None);
    assert_eq!(response.status, 503);
    assert_eq!(broker.connect(&device("phone").login("ua", token("", &json!({"sub": "ua"})))).refused(), 0x87);
    broker.connect(&login("ua", "phone")).accepted();
}

#[test]
fn an_external_session_moves_between_nodes_and_is_revoked_while_offline() {
    let options = with_secret(BrokerOptions::new()).set("plugins.dir", ".").set("plugins.enable", ["rmqtt-auth-jwt"]);
    let mut cluster = Cluster::prepare(3, |_| options.clone());
    for n in cluster.ids() {
        fs::write(cluster[n].dir().join("rmqtt-auth-jwt.toml"), shipped_config("plugins/rmqtt-auth-jwt.toml")).unwrap();
        cluster[n].spawn();
    }
    cluster.wait_ready();
    let (ua, mut backend) = (cluster[1].user("ua"), backend(&cluster[1]));
    cluster[3].connect(&login("ua", "phone")).accepted().0.subscribe(&["chat/ua/#"]);
    backend.publish_ok("chat/ua/x", "queued", 1);
    assert_eq!(cluster[2].connect(&login("ub", "phone")).refused(), 0x87);
    let (mut phone, _) = cluster[2].connect(&login("ua", "phone")).accepted();
    phone.expect("chat/ua/x", "queued");
    phone.disconnect();
    cluster[1].rest.wait_offline("phone");
    cluster[1].rest.change_user(&ua.username, &json!({"disabled": true}));
    cluster[3].rest.wait_gone("phone");
}
