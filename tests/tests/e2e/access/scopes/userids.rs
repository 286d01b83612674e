//! The scope `users` with logouts, bans and erasures.

use ciqadamq_tests::jwt::{SECRET, token, with_secret};
use ciqadamq_tests::{Broker, Connect, Link, Response, Rest, Version};
use serde_json::json;

use super::{api, assert_needs, options};

fn change_all(rest: &Rest, userid: &str) -> [Response; 5] {
    let path = format!("/api/v1/userids/{userid}");
    [
        rest.call("POST", &format!("{path}/logout"), None),
        rest.patch(&path, &json!({"disabled": true})),
        rest.patch(&path, &json!({"disabled": false})),
        rest.delete(&format!("{path}/logout")),
        rest.delete(&path),
    ]
}

#[test]
fn a_provisioner_acts_on_ordinary_userids_only() {
    let options = with_secret(options()).set("limits.trusted_users", ["worker"]);
    let broker = Broker::start_with_plugin_sample(options, "rmqtt-auth-jwt", &[]);
    let users = api(&broker, "users");
    broker.create("root", "root-id", true, false);
    broker.create("moderator", "moderator-id", false, true);
    broker.create("ann", "u1", false, false);
    let password = token(SECRET, &json!({"sub": "external", "superuser": true}));
    let connect = Connect::new(Version::V5, Link::Tcp, "backend").login("external", password);
    let (mut backend, _) = broker.connect(&connect).accepted();

    for userid in ["root-id", "moderator-id", "worker", "external"] {
        change_all(&users, userid).iter().for_each(|response| assert_needs(response, "admin"));
    }
    let sibling = json!({"username": "sibling", "userid": "external", "password": "chosen"});
    assert_needs(&users.post("/api/v1/users", &sibling), "admin");
    assert!(backend.ping());

    assert_eq!(change_all(&users, "u1").map(|response| response.status), [200, 200, 200, 200, 204]);
    assert_eq!(broker.rest.listed("users", "username"), ["moderator", "root"]);
    let changes = broker.audit_events().into_iter().filter(|line| line.to_string().contains("userid_changed"));
    assert_eq!(Vec::from_iter(changes.map(|line| line.to_string().contains("only-users"))), [true; 5]);
}

fn retain(broker: &Broker, topic: &str) {
    let message = json!({"topic": topic, "payload": "on", "retain": true});
    assert_eq!(broker.rest.post("/api/v1/publish", &message).status, 200);
}

fn is_retained(broker: &Broker, topic: &str) -> bool {
    broker.rest.get(&format!("/api/v1/retained/{}", topic.replace('/', "%2F"))).status == 200
}

#[test]
fn an_erasure_without_a_pattern_leaves_the_retained_messages_of_others() {
    let broker = Broker::start(options());
    retain(&broker, "app/config/flags");
    assert_eq!(api(&broker, "users").delete("/api/v1/userids/config").status, 204);
    assert!(is_retained(&broker, "app/config/flags"));
    assert_eq!(api(&broker, "admin").delete("/api/v1/userids/config").status, 204);
    assert!(!is_retained(&broker, "app/config/flags"));
}

#[test]
fn a_pattern_confines_a_provisioner_to_its_userids() {
    let broker = Broker::start(options().set("api.tokens.only-users.userid_pattern", "u[0-9]+|guest"));
    let users = api(&broker, "users");
    let create = |name: &str, userid: &str| {
        users.post("/api/v1/users", &json!({"username": name, "userid": userid, "password": "chosen"}))
    };
    assert_eq!(create("ann", "u1").status, 201);
    let assert_outside = |response: &Response| {
        let text = response.text();
        assert_eq!(response.status, 403, "{text}");
        assert!(text.contains("matches api.tokens.only-users.userid_pattern") && !text.contains("admin"), "{text}");
    };
    for userid in ["config", "u1-jobs", "no-guest"] {
        assert_outside(&create("reader", userid));
        assert_outside(&users.patch("/api/v1/users/ann", &json!({"userid": userid})));
        change_all(&users, userid).iter().for_each(assert_outside);
    }
    broker.create("service", "config", false, false);
    assert_outside(&users.patch("/api/v1/users/service", &json!({"password": "chosen"})));

    retain(&broker, "chat/u1/state");
    assert_eq!(users.delete("/api/v1/userids/u1").status, 204);
    assert!(!is_retained(&broker, "chat/u1/state"));
}
