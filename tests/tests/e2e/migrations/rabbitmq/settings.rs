//! The keys for RabbitMQ's `loopback_users` and `mqtt.sparkplug`.

use ciqadamq_tests::amqp::{self, Closed, Login, Message, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{PASSWORD, Site, login};
use ciqadamq_tests::{BrokerOptions, Client, Version};

fn proxy_header(source: &str) -> String {
    format!("PROXY TCP4 {source} 127.0.0.1 4000 1883\r\n")
}

/// The site's MQTT listener needs a PROXY header. Returns whether `guest` and `local` may log in from another host.
fn remote_logins(site: &Site) -> [bool; 2] {
    ["guest", "local"].map(|name| {
        site.create_user(name, [".*"; 3]);
        let is_accepted = |source: &str| {
            let mut connect = login(name, name);
            connect.version = Version::V311;
            let mut client = Client::open(&connect, site.mqtt).unwrap();
            client.send(&[proxy_header(source).into_bytes(), connect.encode()].concat());
            client.connack().is_accepted()
        };
        assert!(is_accepted("127.0.0.1"), "{name}");
        is_accepted("192.0.2.7")
    })
}

pub(super) fn check_sparkplug(site: &Site) {
    let backend = &mut site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &["spBv1___0.plant.#"]);
    backend.consume(&queue).unwrap();
    let mut host = site.device("host");
    host.subscribe(&["spBv1.0/plant/#"]);
    site.create_user("node", [".*"; 3]);
    site.api.set_topics("node", r"^spBv1___0\.plant\.", r"^spBv1___0\.plant\.NCMD\.");
    let mut node = site.connect(&login("node", "node").will(Publish::new("spBv1.0/plant/NDEATH/n1", "gone", 1)));
    node.subscribe(&["spBv1.0/plant/NCMD/n1"]);

    node.publish_ok("spBv1.0/plant/NDATA/n1", "21", 1);
    host.expect("spBv1.0/plant/NDATA/n1", "21");
    assert_eq!(backend.delivery().message.key, "spBv1___0.plant.NDATA.n1");
    backend.publish(&Message::new("spBv1___0.plant.NCMD.n1", "rebirth")).unwrap();
    node.expect("spBv1.0/plant/NCMD/n1", "rebirth");
    host.expect("spBv1.0/plant/NCMD/n1", "rebirth");
    node.cut();
    host.expect("spBv1.0/plant/NDEATH/n1", "gone");
}

#[test]
fn sparkplug_topics_keep_their_dot() {
    let (_broker, site) = Site::start(BrokerOptions::new().set("rabbitmq.sparkplug", true));
    check_sparkplug(&site);

    // RabbitMQ loses the dot of a retained message.
    site.device("host").publish_burst([Publish::new("spBv1.0/STATE/host", "online", 1).retained()]);
    let mut late = site.device("late");
    late.subscribe(&["spBv1.0/STATE/host"]);
    late.expect("spBv1.0/STATE/host", "online");
}

#[test]
fn loopback_users_are_a_setting_and_a_refusal_names_it() {
    let behind_proxy =
        BrokerOptions::new().set("mqtt.proxy_protocol", true).set("rabbitmq.amqp_proxy_protocol_from", ["127.0.0.0/8"]);
    let changed = behind_proxy.clone().set("rabbitmq.loopback_users", ["local"]);
    for (options, [remote, local]) in [(behind_proxy, ["local", "guest"]), (changed, ["guest", "local"])] {
        let (broker, site) = Site::start(options);
        assert_eq!(remote_logins(&site), [remote == "guest", remote == "local"]);
        assert!(broker.log().contains("rabbitmq.loopback_users"));

        let over_amqp = |name: &str| {
            let mut client = amqp::Client::open(site.amqp);
            client.send(proxy_header("192.0.2.7").as_bytes());
            (client.log_in(&Login::new(name, PASSWORD)).err(), client.close_text.contains("loopback_users"))
        };
        assert_eq!([over_amqp(remote), over_amqp(local)], [(None, false), (Some(Closed::Connection(530)), true)]);
    }
}
