//! Access ends when its credential does, without a packet from the client.

use ciqadamq_tests::jwt::sign;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Link, Version, eventually, unix_secs};
use serde_json::json;

use super::web_service::WebService;
use super::{backend, start_cluster};

const SECRET: &str = "the key of these tests";
/// Long enough for a login on a busy machine.
const LIFETIME: u64 = 5;

fn jwt_settings(disconnect: bool) -> String {
    format!(
        r#"from = "password"
        encrypt = "hmac-based"
        hmac_secret = "{SECRET}"
        hmac_base64 = false
        disconnect_if_expiry = {disconnect}
        validate_claims.exp = true
        validate_claims.sub = "${{username}}""#
    )
}

fn phone(password: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, "phone").login("ua", password).persistent(600).keep_alive(0)
}

fn token(expiry: u64) -> String {
    sign(SECRET, &json!({"sub": "ua", "exp": expiry}))
}

/// A client that only listens is closed at the expiry. Its Will is published, and its queue waits for a valid login.
fn access_ends(first: &Broker, second: &Broker, mut backend: Client, password: impl Fn(u64) -> String) {
    backend.subscribe(&["updates"]);
    let expiry = unix_secs() + LIFETIME;
    let (mut listener, _) =
        first.connect(&phone(&password(expiry)).will(Publish::new("updates", "gone", 1))).accepted();
    listener.subscribe(&["chat/ua/#"]);
    assert_eq!(listener.expect_closed(), Some(0x87));
    assert!(unix_secs() >= expiry, "closed before the expiry");
    backend.expect("updates", "gone");

    backend.publish_ok("chat/ua/x", "queued", 1);
    assert_eq!(second.connect(&phone(&password(expiry))).refused(), 0x87);
    second.connect(&phone(&password(unix_secs() + 3600))).accepted().0.expect("chat/ua/x", "queued");
}

#[test]
fn a_token_ends_a_silent_connection_and_is_refused_afterwards() {
    let without_the_key = jwt_settings(true).replace("disconnect_if_expiry = true", "");
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-auth-jwt", &without_the_key);
    access_ends(&broker, &broker, backend(&broker), token);
    assert_eq!(broker.rest.metric("ciqadamq_connect_refused_total", &["expired"]), 1.0);
}

#[test]
fn an_expired_token_is_refused_on_another_node() {
    let cluster = start_cluster(&BrokerOptions::new(), "rmqtt-auth-jwt", &jwt_settings(true));
    access_ends(&cluster[1], &cluster[2], backend(&cluster[3]), token);
}

#[test]
fn the_expiry_of_a_web_service_ends_a_silent_connection() {
    let service = WebService::start(|request| {
        let expiry: u64 = request["password"].as_str().unwrap().parse().unwrap();
        json!({"result": "allow", "expire_at": expiry, "acl": []})
    });
    let settings = format!(
        r#"[http_auth_req]
        url = "http://{}/"
        method = "post"
        headers.content-type = "application/json"
        params = {{ username = "%u", password = "%P" }}"#,
        service.addr
    );
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-auth-http", &settings);
    access_ends(&broker, &broker, backend(&broker), |expiry| expiry.to_string());
}

#[test]
fn with_the_setting_off_a_connection_outlives_its_token() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-auth-jwt", &jwt_settings(false));
    let expiry = unix_secs() + 1;
    let (mut listener, _) = broker.connect(&phone(&token(expiry))).accepted();
    listener.subscribe(&["chat/ua/#"]);
    eventually("the token has expired", || (unix_secs() > expiry).then_some(()));
    backend(&broker).publish_ok("chat/ua/x", "late", 1);
    listener.expect("chat/ua/x", "late");
}

#[test]
fn a_token_may_expire_in_the_far_future() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-auth-jwt", &jwt_settings(true));
    assert!(broker.connect(&phone(&token(u64::MAX / 2))).accepted().0.ping());
}
