//! The Mosquitto guide's configuration works.

use std::fs;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version};

/// Starts a broker with the two TOML blocks of the guide's section on other topic layouts.
fn start_as_the_mosquitto_guide_says() -> Broker {
    let page = include_str!("../../../../docs/migrate-mosquitto-emqx.md");
    let (_, section) = page.split_once("## Other topic layouts").expect("the section");
    let mut blocks = section.split("```toml\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    let configuration = blocks.next().expect("the configuration");
    let rules = blocks.next().expect("the rules");

    Broker::start_with_files(BrokerOptions::new().set_all(configuration), |dir| {
        fs::create_dir(dir.join("plugins")).unwrap();
        fs::write(dir.join("plugins/rmqtt-acl.toml"), rules).unwrap();
    })
}

#[test]
fn the_mosquitto_guides_rules_allow_their_topics_and_refuse_the_rest() {
    let broker = start_as_the_mosquitto_guide_says();
    let bridge_login = broker.create("zigbee2mqtt", "zigbee2mqtt", false, false);
    let dashboard_login = broker.create("dashboard", "dashboard", false, false);
    let guest_login = broker.user("guest");
    let superuser_login = broker.superuser("root");

    for version in Version::COMMON {
        let mut bridge = broker.client(&bridge_login, version, "bridge");
        let mut dashboard = broker.client(&dashboard_login, version, "dashboard");
        bridge.subscribe(&["zigbee2mqtt/#", "homeassistant/#"]);
        dashboard.subscribe(&["zigbee2mqtt/#"]);
        for filter in ["#", "+/lamp", "homeassistant/#", "$share/g/#", "$events/#", "chat/dashboard/#"] {
            assert_eq!(dashboard.try_subscribe(&[(filter, 1)]), [0x80], "{filter}");
        }

        let refused = [
            (&dashboard_login, "zigbee2mqtt/lamp"),
            (&dashboard_login, "homeassistant/light/lamp/config"),
            (&guest_login, "zigbee2mqtt/lamp/set"),
            (&superuser_login, "zigbee2mqtt/lamp/set"),
        ];
        for (number, (login, topic)) in refused.into_iter().enumerate() {
            let mut client = broker.client(login, version, &format!("refused-{number}-{version:?}"));
            let outcome = client.publish(&Publish::new(topic, "refused", 1));
            assert!(matches!(outcome, Outcome::Closed(_)), "{topic}: {outcome:?}");
        }
        let mut guest = broker.client(&guest_login, version, "guest");
        assert_eq!(guest.try_subscribe(&[("zigbee2mqtt/#", 1)]), [0x80]);

        // These are the first messages to arrive, so none of the refused ones was delivered.
        bridge.publish_ok("zigbee2mqtt/lamp", "off", 1);
        bridge.expect("zigbee2mqtt/lamp", "off");
        dashboard.expect("zigbee2mqtt/lamp", "off");
        dashboard.publish_ok("zigbee2mqtt/lamp/set", "on", 1);
        bridge.expect("zigbee2mqtt/lamp/set", "on");
    }
}
