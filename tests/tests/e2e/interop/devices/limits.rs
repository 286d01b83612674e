//! The log names the key of a limit that refuses a client.

use std::net::TcpStream;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Version};

#[test]
fn the_log_names_the_key_of_each_limit() {
    let file = "[mqtt]\nmax_packet_size = 1024\nmax_clientid_len = 20\nconnect_timeout_secs = 3\n\
        [limits]\nsessions_per_user = 1\nsubscriptions_per_session = 1\ntopic_levels = 4\nretained_per_user = 1\n\
        max_delay_secs = 10\nunauthenticated_per_address = 2\n[auth]\nbrake_failures_per_user = 1";
    let broker = Broker::start(BrokerOptions::new().set_all(file).set("plugins.enable", ["rmqtt-delayed"]));
    let ua = broker.user("ua");
    let phone = || broker.client(&ua, Version::V5, "phone");

    for (key, message) in [
        ("mqtt.max_packet_size", Publish::new("updates", [0; 2000], 1)),
        ("limits.topic_levels", Publish::new("a/b/c/d/e", "", 1)),
        ("limits.max_delay_secs", Publish::new("$delayed/60/updates", "", 1)),
    ] {
        broker.expect_log(key, || {
            phone().publish(&message);
        });
    }
    broker.expect_log("limits.retained_per_user", || {
        let mut phone = phone();
        phone.publish(&Publish::new("updates", "state", 1).retained());
        phone.publish(&Publish::new("chatsync", "state", 1).retained());
    });
    let mut phone = phone();
    broker.expect_log("limits.subscriptions_per_session", || drop(phone.try_subscribe(&[("a/ua", 1), ("b/ua", 1)])));
    for (key, client_id) in [("limits.sessions_per_user", "tablet"), ("mqtt.max_clientid_len", &"x".repeat(21))] {
        broker.expect_log(key, || assert!(!broker.connect(&ua.connect(Version::V5, client_id)).is_accepted()));
    }
    broker.expect_log("auth.brake_failures_per_user", || {
        for guess in ["a", "b"] {
            assert!(!broker.connect(&ua.connect(Version::V5, "guesser").login("nobody", guess)).is_accepted());
        }
    });
    let mut silent = Vec::new();
    broker.expect_log("mqtt.connect_timeout_secs", || {
        silent.extend([(); 4].map(|()| TcpStream::connect(broker.tcp).unwrap()))
    });
    assert!(broker.log().contains("limits.unauthenticated_per_address"));
}
