//! A user cannot make the backend respond to somebody else.

use ciqadamq_tests::amqp::{Confirm, Message, Native, Queue, table};
use ciqadamq_tests::auth_http::{self, Service};
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::rabbitmq::{PASSWORD, Site, login};
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version};
use serde_json::json;

const OWN: &str = "chat/ua/response";
const FOREIGN: &str = "chat/ub/inbox";
const DENIED: Outcome = Outcome::Closed(Some(0x87));
const HEADER: &str = "x-reply-to-topic";

/// A request whose payload is its Response Topic.
fn request(topic: &str, response_topic: &str) -> Publish {
    Publish::new(topic, response_topic, 1).with(id::RESPONSE_TOPIC, Value::Bytes(response_topic.into()))
}

fn with_header(message: Message, key: &str) -> Message {
    message.with(|properties| properties.headers = table([(HEADER, key.into())]))
}

fn with_reply_to(message: Message, address: &str) -> Message {
    message.with(|properties| properties.reply_to = Some(address.into()))
}

#[test]
fn a_publish_or_a_will_may_name_only_a_topic_of_its_user() {
    let broker = Broker::start_default();
    let (mut backend, ua) = (broker.watch(), broker.admin("ua"));
    for topic in [FOREIGN, "chatsync", "fanout/news", "fanout/ua", "adminfanout/ua", "chat.ub/ua", "$delayed/1/a/ub"] {
        assert_eq!(broker.client(&ua, Version::V5, "phone").publish(&request("chatsync", topic)), DENIED, "{topic}");
        let with_will = ua.connect(Version::V5, "tablet").will(request("chatsync", topic));
        assert_eq!(broker.connect(&with_will).refused(), 0x87, "{topic}");
    }
    assert_eq!(backend.seen(), []);
    assert_eq!(broker.rest.metric("ciqadamq_acl_publish_refused_total", &["response_topic"]), 7.0);

    let (mut phone, _) = broker.connect(&ua.connect(Version::V5, "phone").will(request("updates", OWN))).accepted();
    assert_eq!(phone.publish(&request("chatsync", OWN)), Outcome::Acked(0));
    phone.cut();
    for topic in ["chatsync", "updates"] {
        assert_eq!(backend.expect(topic, OWN).properties.get(id::RESPONSE_TOPIC), Some(&Value::Bytes(OWN.into())));
    }
}

#[test]
fn a_delayed_message_is_checked_too() {
    let broker = Broker::start(BrokerOptions::new().set("plugins.enable", ["rmqtt-delayed"]));
    let (mut backend, ua) = (broker.watch(), broker.user("ua"));
    for (topic, outcome) in [(FOREIGN, DENIED), (OWN, Outcome::Acked(0))] {
        assert_eq!(broker.client(&ua, Version::V5, "phone").publish(&request("$delayed/1/chatsync", topic)), outcome);
    }
    backend.expect("chatsync", OWN);
}

#[test]
fn trusted_logins_and_sites_without_the_acl_may_name_any_topic() {
    let trusting = BrokerOptions::new().set("limits.trusted_users", ["worker"]);
    for options in [trusting, BrokerOptions::new().set("acl.enabled", false)] {
        let broker = Broker::start(options);
        let mut backend = broker.watch();
        for account in [broker.create("worker", "w", false, false), broker.superuser("service")] {
            // A delayed Will is checked without its connection.
            let will = request("updates", FOREIGN).with(id::WILL_DELAY, Value::Int(1));
            let connect = account.connect(Version::V5, &account.username).persistent(600).will(will);
            let (mut worker, _) = broker.connect(&connect).accepted();
            assert_eq!(worker.publish(&request("chatsync", FOREIGN)), Outcome::Acked(0));
            worker.cut();
            backend.expect("chatsync", FOREIGN);
            backend.expect("updates", FOREIGN);
        }
    }
}

#[test]
fn a_native_user_cannot_aim_an_amqp_backend_at_another_topic_or_queue() {
    let node = Native::start(BrokerOptions::new());
    let (mut backend, ua) = (node.backend(), node.broker.user("ua"));
    let inbox = backend.declare_bound(&Queue::durable("inbox"), &["chatsync"]);
    let posing = Publish::new("chatsync", "posing", 1).with_user_property(HEADER, "chat.ub.inbox");
    assert_eq!(node.broker.client(&ua, Version::V5, "phone").publish(&posing), Outcome::Acked(0));
    assert_eq!(backend.get(&inbox, true).unwrap().unwrap().message.properties.headers, table([]));

    let user = &mut node.log_in(&ua).unwrap();
    user.declare(&Queue::exclusive("jobs")).unwrap();
    let forged = || Message::new("chatsync", "forged");
    for key in ["chat.ub.inbox", "chat.ub.#", "fanout.ua", "x/ua.ub"] {
        user.expect_channel_close(403, |user| user.publish(&with_header(forged(), key)));
    }
    for address in ["mqtt-subscription-b.ua.qos1", "inbox", "jobs", "chat.ub.inbox", "amq.topic/chat.ub.inbox"] {
        user.expect_channel_close(403, |user| user.publish(&with_reply_to(forged(), address)));
    }
    let own_queue = user.declare(&Queue::exclusive("")).unwrap().name;
    for address in [&own_queue, "chat.ua.response", "amq.topic/chat.ua.response"] {
        let message = with_reply_to(with_header(Message::new("chatsync", "own"), "chat.ua.response"), address);
        assert_eq!(user.publish(&message), Ok(Confirm::Routed), "{address}");
    }
    assert_eq!(backend.drain(&inbox), ["own"; 3]);
}

#[test]
fn an_imported_user_may_name_what_its_permissions_let_it_read() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    let mut backend = site.backend();
    let inbox = backend.declare_bound(&Queue::durable("inbox"), &["chatsync"]);
    let resources = r"^(amq\.topic|mqtt-subscription-.*)$";
    site.create_user("ua", [resources, resources, r"^(amq\.topic|mqtt-subscription-.*|replies-ua)$"]);
    site.api.ok("PUT", "users/ua", &json!({"password": PASSWORD, "tags": "management"}));
    site.api.set_topics("ua", "^chatsync$", r"^own\.");

    let user = &mut site.log_in("ua").unwrap();
    for address in ["mqtt-subscription-phoneqos1", "inbox"] {
        user.expect_channel_close(403, |user| {
            user.publish(&with_reply_to(Message::new("chatsync", "forged"), address))
        });
    }
    assert_eq!(user.publish(&with_reply_to(Message::new("chatsync", "queue"), "replies-ua")), Ok(Confirm::Routed));
    for (topic, outcome, status) in [(OWN, DENIED, 400), ("own/response", Outcome::Acked(0), 200)] {
        assert_eq!(site.connect(&login("ua", "phone")).publish(&request("chatsync", topic)), outcome);
        let properties = json!({"delivery_mode": 2, "headers": {HEADER: topic.replace('/', ".")}});
        let body = json!({"routing_key": "chatsync", "payload": "http", "payload_encoding": "string", "properties": properties});
        let path = "/api/exchanges/%2F/amq.topic/publish";
        assert_eq!(site.api.send(Some(("ua", PASSWORD)), "POST", path, &body.to_string()).status, status);
    }
    backend.consume(&inbox).unwrap();
    let [queue, over_mqtt, over_http] = [(); 3].map(|()| backend.delivery().message);
    assert_eq!([queue.text(), over_mqtt.text(), over_http.text()], ["queue", "own/response", "http"]);
    assert_eq!(over_http.properties.headers, table([(HEADER, "own.response".into())]));
}

#[test]
fn a_trusted_name_may_name_any_topic_over_the_management_api() {
    let (_broker, site) = Site::start(BrokerOptions::new().set("limits.trusted_users", ["ua"]));
    site.create_user("ua", [r"^amq\.topic$"; 3]);
    site.api.ok("PUT", "users/ua", &json!({"password": PASSWORD, "tags": "management"}));
    site.api.set_topics("ua", "^chatsync$", r"^own\.");
    let properties = json!({"headers": {HEADER: FOREIGN.replace('/', ".")}});
    let body =
        json!({"routing_key": "chatsync", "payload": "", "payload_encoding": "string", "properties": properties});
    let path = "/api/exchanges/%2F/amq.topic/publish";
    assert_eq!(site.api.send(Some(("ua", PASSWORD)), "POST", path, &body.to_string()).status, 200);
}

#[test]
fn a_service_user_may_name_what_its_service_lets_it_read() {
    let service = Service::start();
    let broker = Broker::start(BrokerOptions::new().asking(&service));
    let mut backend = broker.watch();
    let connect = login("ann", "phone").login("ann", auth_http::PASSWORD);
    assert_eq!(broker.connect(&connect.clone().will(request("ann/out", "bob/in"))).refused(), 0x87);
    for (topic, outcome) in [("bob/in", DENIED), ("ann/in", Outcome::Acked(0))] {
        assert_eq!(broker.connect(&connect).accepted().0.publish(&request("ann/out", topic)), outcome);
    }
    assert_eq!(backend.seen(), [("ann/out".into(), "ann/in".into())]);
}
