//! Automatic subscriptions (`fanout.auto_subscribe`).

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Link, Version, eventually};

/// Waits for the automatic subscriptions, which are made one by one after CONNACK.
fn subscribed(broker: &Broker, client_id: &str, count: usize) {
    eventually(&format!("{client_id} has {count} subscriptions"), || {
        broker.rest.session(client_id).filter(|session| session["subscriptions"] == count)
    });
}

#[test]
fn with_auto_subscription_a_client_gets_its_topics_without_asking() {
    let broker = Broker::start(BrokerOptions::new().set("fanout.auto_subscribe", true));
    let mut watcher = broker.watch();
    let (ua, admin) = (broker.user("ua"), broker.admin("ad"));
    for version in Version::COMMON {
        for link in Link::both() {
            let as_user = ciqadamq_tests::Connect::new(version, link.clone(), "u").login(&ua.username, &ua.password);
            let as_admin = ciqadamq_tests::Connect::new(version, link, "a").login(&admin.username, &admin.password);
            let (mut user, _) = broker.connect(&as_user).accepted();
            let (mut admin, _) = broker.connect(&as_admin).accepted();
            subscribed(&broker, "u", 2);
            subscribed(&broker, "a", 3);
            for (topic, text) in [
                ("chat/ub/x", "for somebody else"),
                ("adminfanout/x", "for admins"),
                ("chat/ua/x", "for her"),
                ("chat/ad/x", "for the admin"),
                ("fanout/x", "for all"),
            ] {
                watcher.publish(topic, text);
            }
            let message = user.expect("chat/ua/x", "for her");
            assert_eq!(message.qos, 1);
            user.expect("fanout/x", "for all");
            admin.expect("adminfanout/x", "for admins");
            admin.expect("chat/ad/x", "for the admin");
            admin.expect("fanout/x", "for all");
        }
    }
}

#[test]
fn auto_subscription_survives_in_a_persistent_session_and_is_not_doubled() {
    let broker = Broker::start(BrokerOptions::new().set("fanout.auto_subscribe", true).set("fanout.qos", 2));
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (phone, _) = broker.connect(&connect).accepted();
    subscribed(&broker, "phone", 2);
    phone.disconnect();
    broker.rest.wait_offline("phone");
    watcher.publish("chat/ua/x", "while away");
    let (mut phone, connack) = broker.connect(&connect).accepted();
    assert!(connack.session_present);
    phone.expect("chat/ua/x", "while away");
    assert!(phone.ping());
    watcher.publish("chat/ua/x", "once");
    watcher.publish("chat/ua/x", "end");
    phone.expect("chat/ua/x", "once");
    assert_eq!(phone.until("chat/ua/x", "end"), []);
}

/// Replacing the subscription would reset its options at each reconnect, and send a 3.1.1 client all Retained Messages
/// again.
#[test]
fn auto_subscription_keeps_the_options_of_the_clients_own_subscription() {
    const NO_LOCAL: u8 = 4;
    let broker = Broker::start(BrokerOptions::new().set("fanout.auto_subscribe", true));
    let root = broker.superuser("root");
    let mut backend = broker.client(&root, Version::V5, "backend");
    backend.publish(&Publish::new("fanout/news", "retained", 1).retained());
    for version in Version::COMMON {
        let device = broker.user(version.pick("ua", "ub"));
        let own = format!("+/{}/#", device.userid);
        let topic = format!("chat/{}/x", device.userid);
        let connect = device.connect(version, &device.userid).persistent(600);
        let (mut phone, _) = broker.connect(&connect).accepted();
        subscribed(&broker, &device.userid, 2);
        phone.expect("fanout/news", "retained");
        assert_eq!(phone.try_subscribe(&[(&own, version.pick(2 | NO_LOCAL, 2))]), [2]);
        phone.disconnect();
        broker.rest.wait_offline(&device.userid);
        let (mut phone, connack) = broker.connect(&connect).accepted();
        assert!(connack.session_present);
        // After this SUBACK, the automatic subscriptions of the CONNECT are complete.
        phone.subscribe(&[&format!("end/{}", device.userid)]);
        let mut watcher = broker.client(&root, version, "watcher");
        watcher.publish_ok(&topic, "in its own way", 2);
        watcher.publish_ok(&format!("end/{}", device.userid), "end", 2);
        let got: Vec<_> =
            phone.until(&format!("end/{}", device.userid), "end").into_iter().map(|m| (m.text(), m.qos)).collect();
        assert_eq!(got, [("in its own way".to_owned(), 2)], "{version:?}");
    }
}

#[test]
fn without_auto_subscription_a_client_gets_only_what_it_subscribed_to() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    let mut phone = broker.client(&ua, Version::V5, "phone");
    assert!(phone.ping());
    watcher.publish("chat/ua/x", "not asked for");
    phone.subscribe(&["end/ua"]);
    watcher.publish("end/ua", "end");
    assert_eq!(phone.until("end/ua", "end"), []);
    assert_eq!(broker.rest.session("phone").unwrap()["subscriptions"], 1);
}
