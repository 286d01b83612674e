//! `$` at the start of a later topic level is an ordinary character, as in Homie's `homie/DEVICE/$state`.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Outcome, Version, mosquitto};
use serde_json::json;

const STATE: &str = "homie/ua/$state";

fn options() -> BrokerOptions {
    BrokerOptions::new().set("acl.publish_topics", [STATE]).set("acl.on_deny", "drop")
}

/// The device is on one node and its subscribers on another, which may be the same.
fn homie_works(devices: &Broker, controllers: &Broker) {
    let root = devices.superuser("root");
    let ua = devices.user("ua");
    let mut subscribers = Vec::new();
    for filter in [STATE, "homie/+/$state", "homie/#", "+/+/+", "$share/g/homie/+/$state"] {
        for expiry in [0, 600] {
            let filter = filter.replace("/g/", &format!("/g{expiry}/"));
            let connect = root.connect(Version::V5, &format!("controller{}", subscribers.len())).session_expiry(expiry);
            let (mut subscriber, _) = controllers.connect(&connect).accepted();
            subscriber.subscribe(&[&filter]);
            subscribers.push(subscriber);
        }
    }
    let offline = ua.connect(Version::V311, "offline").persistent(600);
    let (mut phone, _) = controllers.connect(&offline).accepted();
    assert_eq!([STATE, "homie/ub/$state"].map(|filter| phone.may_subscribe(filter)), [true, false]);
    phone.disconnect();
    controllers.rest.wait_offline("offline");

    let will = Publish::new(STATE, "lost", 1).retained();
    let (mut device, _) = devices.connect(&ua.connect(Version::V5, "device").will(will)).accepted();
    assert_eq!(device.publish(&Publish::new("homie/ub/$state", "forged", 1)), Outcome::Acked(0x87));
    device.publish_ok(STATE, "init", 1);
    device.publish_burst([Publish::new(STATE, "ready", 1).retained()]);
    device.cut();
    subscribers.push(controllers.connect(&offline).accepted().0);
    for subscriber in &mut subscribers {
        for state in ["init", "ready", "lost"] {
            subscriber.expect(STATE, state);
        }
    }
    for expiry in [0, 600] {
        let (mut late, _) = controllers.connect(&root.connect(Version::V5, "late").session_expiry(expiry)).accepted();
        late.subscribe(&["homie/+/$state"]);
        assert!(late.expect(STATE, "lost").retain);
        assert_eq!(late.unsubscribe(&["homie/+/$state"]), [0]);
    }
    assert_eq!(devices.rest.get("/api/v1/retained/homie%2Fua%2F%24state").status, 200);
    let response = devices.rest.post("/api/v1/publish", &json!({"topic": STATE, "payload": "from REST", "qos": 1}));
    assert_eq!(response.status, 200, "{}", response.text());
    subscribers[0].expect(STATE, "from REST");
}

#[test]
fn homie_works_on_one_node() {
    for options in [options(), options().args(&["--disable", "ciqadamq-router"])] {
        let broker = Broker::start(options);
        homie_works(&broker, &broker);
    }
}

#[test]
fn homie_works_across_nodes() {
    let cluster = Cluster::start(3, |_| options());
    homie_works(&cluster[1], &cluster[2]);
}

#[test]
fn mosquitto_sub_follows_a_homie_device() {
    let broker = Broker::start(options());
    let root = broker.superuser("root");
    let mut device = broker.client(&root, Version::V5, "device");
    device.publish_burst([Publish::new(STATE, "ready", 1).retained()]);
    let subscriber = mosquitto::Subscriber::start(&broker, &root, &["-v", "-t", "homie/+/$state"]);
    for (topic, payload) in [("homie/ua/state", "other"), ("homie/ua/$name", "other"), (STATE, "sleeping")] {
        device.publish_ok(topic, payload, 1);
    }
    assert_eq!(subscriber.until("homie/ua/$state sleeping"), ["homie/ua/$state ready"]);
}
