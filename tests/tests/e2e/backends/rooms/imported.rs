//! Lists on a site whose backend and users come from RabbitMQ.

use ciqadamq_tests::amqp::{self, Confirm, table};
use ciqadamq_tests::rabbitmq::{Site, login};
use ciqadamq_tests::{BrokerOptions, Outcome};
use serde_json::json;

use super::*;

const KEY: &str = "chat.{userid}.inbox";

/// A backend that is no superuser, and may write only to the topics of `ann` and `bob`, and to `audit`.
fn create_backend(site: &Site, name: &str, configure: &str) {
    site.create_user(name, [configure, ".*", ".*"]);
    site.api.set_topics(name, r"^chat\.(ann|bob)\.|^audit$", ".*");
}

fn listed(key: &str, text: &str, userids: &str) -> amqp::Message {
    amqp::Message::new(key, text).with(|properties| properties.headers = table([("x-userids", userids.into())]))
}

#[test]
fn a_trusted_amqp_backend_sends_a_list_only_if_it_may_write_to_each_topic() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    create_backend(&site, "app", "^app");
    create_backend(&site, "untrusted", "^$");
    let mut watcher = site.device("watcher");
    watcher.subscribe(&["chat/#", "audit"]);
    let mut backend = site.log_in("app").unwrap();

    backend.expect_channel_close(403, |client| client.publish(&listed(KEY, "partly denied", "ann,cy")));
    backend.expect_channel_close(406, |client| client.publish(&listed(KEY, "invalid", "ann,a.b")));
    backend.expect_channel_close(406, |client| client.publish(&listed("chat.{userid}.a/b", "slash", "ann")));
    site.log_in("untrusted").unwrap().expect_channel_close(403, |client| client.publish(&listed(KEY, "forged", "ann")));
    assert_eq!(backend.publish(&listed(KEY, "room", "ann,bob")), Ok(Confirm::Routed));
    assert_eq!(backend.publish(&listed("audit", "no list", "not a userid")), Ok(Confirm::Routed));
    for (topic, text) in [(&*inbox("ann"), "room"), (&inbox("bob"), "room"), ("audit", "no list")] {
        assert_eq!(watcher.expect(topic, text).user_properties(), []);
    }
}

#[test]
fn a_trusted_mqtt_backend_sends_a_list_only_if_it_may_write_to_each_topic() {
    let (_broker, site) = Site::start(BrokerOptions::new().set("limits.trusted_users", ["app"]));
    create_backend(&site, "app", ".*");
    create_backend(&site, "untrusted", ".*");
    let mut watcher = site.device("watcher");
    watcher.subscribe(&["chat/#", "audit"]);
    let publish = |name, message: Publish| site.connect(&login(name, name)).publish(&message);

    assert_ne!(publish("app", to_users("ann,cy", "partly denied", 1)), Outcome::Acked(0));
    assert_ne!(publish("untrusted", to_users("ann", "forged", 1)), Outcome::Acked(0));
    assert_eq!(publish("app", to_users("ann,bob", "room", 1)), Outcome::Acked(0));
    let plain = Publish::new("audit", "no list", 1).with_user_property("x-userids", "not a userid");
    assert_eq!(publish("app", plain), Outcome::Acked(0));
    for (topic, text) in [(&*inbox("ann"), "room"), (&inbox("bob"), "room"), ("audit", "no list")] {
        assert_eq!(watcher.expect(topic, text).user_properties(), []);
    }
}

#[test]
fn a_user_whose_userid_is_not_the_name_in_its_topics_has_a_session() {
    let (broker, site) = Site::start(BrokerOptions::new());
    // These regexes have no word with a digit, so each user gets a userid of its own.
    for (name, read) in [("token-a", r"^chat\.ann\."), ("token-b", r"^chat\.bob\."), ("reader", r"^chat\.")] {
        site.api.create(name, read);
    }
    let mut phone = site.connect(&login("token-a", "phone").persistent(600));
    phone.subscribe(&["chat/ann/#"]);
    let mut tab = site.connect(&login("token-b", "tab"));
    tab.subscribe(&["chat/bob/#"]);
    // A wildcard for the userid stands for no user, and neither does the backend's subscription.
    let mut readers = [login("reader", "clean"), login("reader", "stored").persistent(600)].map(|to| site.connect(&to));
    readers.iter_mut().for_each(|reader| reader.subscribe(&["chat/+/inbox"]));
    let mut pusher = broker.client(&broker.superuser("root"), Version::V5, "pusher");
    pusher.subscribe(&["$events/offline/+", "chat/cy/#"]);

    let body = json!({"topic": TOPIC, "payload": "room", "qos": 1, "userids": ["ann", "bob", "cy"]});
    let response = broker.rest.post("/api/v1/publish", &body).json();
    assert_eq!(response["no_session"], json!([{"message": 0, "userid": "cy"}]), "{response}");
    phone.expect(&inbox("ann"), "room");
    tab.expect(&inbox("bob"), "room");
    let mut topics = [(); 2].map(|()| pusher.message().topic);
    topics.sort();
    assert_eq!(topics, ["$events/offline/cy", "chat/cy/inbox"]);
}
