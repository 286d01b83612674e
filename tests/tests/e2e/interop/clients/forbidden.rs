//! With configs/chat.toml, one forbidden publish does not lock a device out.

use ciqadamq_tests::Outcome;
use ciqadamq_tests::mqtt::Publish;

use super::*;

#[test]
fn mqtt_js_keeps_its_connection_after_a_forbidden_publish() {
    let broker = Broker::start(BrokerOptions::chat());
    let (user, mut watcher) = (broker.user("u1"), broker.watch());
    for (version, code) in [("4", 0), ("5", 0x87)] {
        let mut node = programs::mqtt_js();
        node.arg(programs::script("forbidden.js"));
        node.args([&format!("mqtt://{}", broker.tcp), &user.username, &user.password, version]);
        let phone = Running::start(node);
        phone.expect_line(&format!("forbidden {code}"));
        phone.expect_line("chatsync 0");
        watcher.expect("chatsync", "hello");
    }
}

/// Some versions of MQTT.js resend a message without the DUP flag.
#[test]
fn by_default_only_the_dup_flag_ends_the_disconnects() {
    let broker = Broker::start_default();
    let connect = broker.user("u1").connect(Version::V5, "phone").persistent(60);
    let publish =
        |dup| broker.connect(&connect).accepted().0.publish(&Publish { dup, ..Publish::new("forbidden", "", 1) });
    let closed = Outcome::Closed(Some(0x87));
    assert_eq!([false, false, true].map(publish), [closed, closed, Outcome::Acked(0x87)]);
}
