//! A site's own tokens, which rmqtt-auth-jwt verifies.

use ciqadamq_tests::amqp::{Closed, Login};
use ciqadamq_tests::jwt::{SECRET, token, with_secret};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, free_addresses};
use serde_json::{Value, json};

use super::oidc::renewal::update_secret;

fn start() -> Broker {
    Broker::start_with_plugin_sample(with_secret(BrokerOptions::new()), "rmqtt-auth-jwt", &[])
}

/// A login as `service` to the session `worker`.
fn login(secret: &str, mut claims: Value) -> Connect {
    claims["sub"] = "service".into();
    Connect::new(Version::V5, Link::Tcp, "worker").persistent(600).login("service", token(secret, &claims))
}

#[test]
fn a_token_that_is_bound_to_a_key_is_refused() {
    let broker = start();
    assert_eq!(broker.connect(&login(SECRET, json!({"cnf": {"x5t#S256": "thumbprint"}}))).refused(), 0x87);
    broker.connect(&login(SECRET, json!({"cnf": null}))).accepted();
}

#[test]
fn a_sign_up_under_the_name_of_a_superusers_token_takes_nothing_from_it() {
    let broker = start();
    let as_superuser = |secret| login(secret, json!({"superuser": true}));
    let (mut worker, _) = broker.connect(&as_superuser(SECRET)).accepted();
    worker.subscribe(&["chatsync"]);
    let namesake = broker.create("service", "service", false, false);
    let mut phone = broker.client(&namesake, Version::V5, "phone");
    assert!(!phone.may_subscribe("chatsync"));
    phone.publish_ok("chatsync", "online", 1);
    worker.expect("chatsync", "online");
    worker.disconnect();
    broker.rest.wait_offline("worker");
    phone.publish_ok("chatsync", "queued", 1);

    let takeover = namesake.connect(Version::V5, "worker").persistent(600);
    for refused in [takeover, as_superuser("another key"), login(SECRET, json!({}))] {
        assert!(!broker.connect(&refused).is_accepted());
    }
    let (mut worker, _) = broker.connect(&as_superuser(SECRET)).accepted();
    worker.expect("chatsync", "queued");
    broker.rest.delete_user("service");
    assert!(worker.may_subscribe("#"));
}

#[test]
fn an_amqp_connection_takes_no_new_token_with_other_rights() {
    let [amqp] = free_addresses();
    let options = with_secret(BrokerOptions::new()).set("rabbitmq.amqp_addr", amqp.to_string());
    let _broker = Broker::start_with_plugin_sample(options, "rmqtt-auth-jwt", &[]);
    let with = |superuser: bool, topic: &str| {
        let acl = [json!({"permission": "allow", "action": "all", "topic": topic})];
        token(SECRET, &json!({"sub": "service", "exp": 4_000_000_000_u64, "superuser": superuser, "acl": acl}))
    };
    let refused = Err(Closed::Connection(530));
    for (next, outcome) in [(with(true, "a/#"), Ok(())), (with(false, "a/#"), refused), (with(true, "b/#"), refused)] {
        let mut client = Login::new("service", &with(true, "a/#")).connect(amqp).unwrap();
        assert_eq!(update_secret(&mut client, &next), outcome);
    }
}
