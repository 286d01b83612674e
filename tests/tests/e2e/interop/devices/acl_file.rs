//! `rmqtt-acl` in place of Mosquitto's `acl_file`, for a site whose users may see their friends' locations.

use std::fs;
use std::net::SocketAddr;
use std::thread;

use ciqadamq_tests::mosquitto::Server;
use ciqadamq_tests::mqtt::{Publish, kind, publish};
use ciqadamq_tests::{Broker, Client, Connect, Link, Version};

use super::like_mosquitto;

const PHONES: usize = 200;
const RULES: &str = r#"rules = [
    ["allow", "all", "pubsub", ["owntracks/%u/#"]],
    ["allow", "all", "subscribe", ["owntracks/+/+"]],
]"#;
const ACL_FILE: &str = "pattern readwrite owntracks/%u/#\npattern read owntracks/+/+\n";

/// Makes the login of a user.
type Logins<'a> = &'a (dyn Fn(&str) -> Connect + Sync);

fn start_ours(rules: &str) -> Broker {
    Broker::start_with_plugin(like_mosquitto(), "rmqtt-acl", rules)
}

fn create(broker: &Broker, name: &str) -> Connect {
    broker.create(name, name, false, false).connect(Version::V5, name)
}

fn check_privacy(addr: SocketAddr, login: Logins<'_>) {
    let [mut ann, mut bob] = ["ann", "bob"].map(|name| Client::connect(&login(name), addr).accepted().0);
    ann.publish_burst([Publish::new("owntracks/ann/phone/info", "stored", 1).retained()]);
    // Mosquitto grants these, and checks each message.
    bob.try_subscribe(&[("owntracks/+/#", 1), ("owntracks/ann/+/#", 1), ("$share/g/owntracks/+/#", 1)]);
    bob.subscribe(&["owntracks/+/+"]);
    ann.publish_ok("owntracks/ann/phone/waypoints", "private", 1);
    ann.publish_ok("owntracks/ann/phone", "here", 1);
    assert_eq!(bob.until("owntracks/ann/phone", "here"), []);

    let will = |topic: &str| login(&topic.replace('/', "-")).will(Publish::new(topic, "will", 1));
    let (mut friend, _) = Client::connect(&login("friend"), addr).accepted();
    friend.subscribe(&["owntracks/+/+"]);
    let forger = will("owntracks/ann/phone");
    Client::connect(&forger, addr).accepted().0.cut();
    // A new login with the same client id follows the Will of the old one.
    let (mut forger, _) = Client::connect(&Connect { will: None, ..forger }, addr).accepted();
    forger.publish_ok("owntracks/owntracks-ann-phone/phone", "back", 1);
    assert_eq!(friend.until("owntracks/owntracks-ann-phone/phone", "back"), []);
    Client::connect(&login("eve").will(Publish::new("owntracks/eve/phone", "lost", 1)), addr).accepted().0.cut();
    friend.expect("owntracks/eve/phone", "lost");
}

/// Each phone publishes without waiting for its CONNACK.
fn check_rush(addr: SocketAddr, login: Logins<'_>) {
    let logins: Vec<_> = (0..PHONES).map(|number| login(&format!("user{number}"))).collect();
    thread::scope(|scope| {
        for (number, login) in logins.iter().enumerate() {
            scope.spawn(move || {
                let mut phone = Client::open(login, addr).unwrap();
                let location = Publish::new(format!("owntracks/user{number}/phone"), "here", 1);
                phone.send(&[login.encode(), publish(Version::V5, &location, 1)].concat());
                assert!(phone.connack().accepted().0.expect_ack(kind::PUBACK, 1) < 0x80, "phone {number}");
            });
        }
    });
}

#[test]
fn mosquitto_keeps_topics_private_and_serves_a_rush() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, ACL_FILE).unwrap();
    let server = Server::start(&format!("acl_file {}\n", file.path().display()));
    let login = |name: &str| Connect::new(Version::V5, Link::Tcp, name).login(name, "any");
    check_privacy(server.addr(), &login);
    check_rush(server.addr(), &login);
}

#[test]
fn a_filter_or_a_will_reaches_only_what_a_rule_covers() {
    let broker = start_ours(RULES);
    check_privacy(broker.tcp, &|name| create(&broker, name));
    let log = broker.log();
    let is_reported =
        |line: &str| ["subscribe_refused", "owntracks/+/#", "rmqtt-acl"].iter().all(|part| line.contains(part));
    assert!(log.lines().any(is_reported) && !log.contains("any topic"), "{log}");
}

#[test]
fn rules_with_the_user_name_apply_from_the_first_packet() {
    let broker = start_ours(RULES);
    check_rush(broker.tcp, &|name| create(&broker, name));
}

#[test]
fn a_stored_session_loses_what_the_rules_no_longer_cover() {
    let mut broker = start_ours(r#"rules = [["allow", "all", "pubsub"]]"#);
    let (ann, bob) = (create(&broker, "ann"), create(&broker, "bob").persistent(600));
    let (mut phone, _) = broker.connect(&bob).accepted();
    phone.subscribe(&["owntracks/+/#", "owntracks/bob/#"]);
    phone.disconnect();
    fs::write(broker.dir().join("plugins/rmqtt-acl.toml"), RULES).unwrap();
    broker.restart();

    let (mut ann, _) = broker.connect(&ann).accepted();
    ann.publish_ok("owntracks/ann/phone/waypoints", "queued", 1);
    let (mut phone, _) = broker.connect(&bob).accepted();
    ann.publish_ok("owntracks/ann/phone/waypoints", "live", 1);
    phone.publish_ok("owntracks/bob/phone", "here", 1);
    assert_eq!(phone.until("owntracks/bob/phone", "here"), []);
    assert!(broker.log().contains("subscription_withdrawn"));
}
