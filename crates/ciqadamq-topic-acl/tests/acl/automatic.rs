//! The subscriptions that the server makes for a client.

use ciqadamq_tests::{Client, Connect, Version, eventually};
use ciqadamq_topic_acl::AclConfig;
use rmqtt::codec::types::QoS;
use rmqtt::types::Id;

use crate::service::service_user;
use crate::support::{Server, admin, alice, config, superuser};

fn subscribing_server() -> Server {
    Server::start_with(AclConfig { auto_subscribe: Some(QoS::AtLeastOnce), ..config() }, None)
}

/// rmqtt subscribes after its CONNACK.
fn wait_for_filters(server: &Server, client_id: &str, filters: &[&str]) {
    let expected: Vec<_> = filters.iter().map(|filter| ((*filter).to_owned(), 1)).collect();
    eventually(&format!("{client_id} has {filters:?}"), || {
        server.subscriptions(client_id).filter(|it| *it == expected)
    });
}

/// The filters that the plugin would now ask rmqtt to add to a session.
fn missing_filters(server: &Server, client_id: &str) -> Vec<String> {
    server.runtime.block_on(async {
        let id = Id::from(server.scx.node.id(), client_id.into());
        let missing = server.scx.extends.auto_subscription().await.subscribes(&id).await.unwrap();
        missing.iter().map(|subscribe| subscribe.topic_filter.to_string()).collect()
    })
}

fn subscribed_phone(server: &Server, version: Version) -> Client {
    let client_id = format!("{version:?}");
    let phone = server.log_in_with(alice(&client_id), |connect| Connect { version, ..connect });
    wait_for_filters(server, &client_id, &["+/alice/#", "fanout/#"]);
    phone
}

#[test]
fn a_user_gets_its_own_topics_and_the_fan_out_without_subscribing() {
    let server = subscribing_server();
    let mut backend = server.log_in(superuser("backend"));
    for version in Version::COMMON {
        let mut phone = subscribed_phone(&server, version);
        for topic in ["chat/bob/m", "staff/all", "chat/alice/m", "fanout/all"] {
            backend.publish_ok(topic, "text", 1);
        }
        phone.expect("chat/alice/m", "text");
        phone.expect("fanout/all", "text");
    }
}

#[test]
fn an_admin_also_gets_the_admin_prefixes() {
    let server = subscribing_server();
    let _desk = server.log_in(admin("desk"));
    wait_for_filters(&server, "desk", &["+/carol/#", "fanout/#", "staff/#"]);
}

#[test]
fn an_existing_subscription_is_not_made_again() {
    let server = subscribing_server();
    let mut phone = subscribed_phone(&server, Version::V5);
    phone.unsubscribe(&["fanout/#"]);
    assert_eq!(missing_filters(&server, "V5"), ["fanout/#"]);
}

#[test]
fn a_service_user_has_no_own_topics_and_a_stranger_gets_nothing() {
    let server = subscribing_server();
    let _clients = [server.log_in(service_user("device")), server.stranger()];
    wait_for_filters(&server, "device", &["fanout/#"]);
    assert!(missing_filters(&server, "device").is_empty());
    assert!(missing_filters(&server, "stranger").is_empty());
}

#[test]
fn nobody_is_subscribed_unless_the_setting_is_on() {
    let server = Server::start();
    let _phone = server.log_in(alice("phone"));
    assert!(!server.runtime.block_on(server.scx.extends.auto_subscription()).enable());
    assert_eq!(server.subscriptions("phone"), Some(Vec::new()));
}
