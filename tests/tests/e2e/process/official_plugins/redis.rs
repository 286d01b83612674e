//! The storage plugins on a Redis server, with their sample files.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::programs::output;
use ciqadamq_tests::{Broker, BrokerOptions, Version, WAIT, eventually, programs};

use super::backend;
use super::server::Server;
use super::storage::replayed;

const TOPIC: &str = "chat/ua/x";

fn start(plugin: &str, default_type: &str) -> (Server, Broker) {
    let redis = Server::start(programs::find("redis-server"), |addr| {
        format!("--bind {} --port {} --rdbcompression no", addr.ip(), addr.port())
    });
    let (default_type, addr) = (format!("type = \"{default_type}\""), redis.addr.to_string());
    let changes = [(&*default_type, "type = \"redis\""), ("127.0.0.1:6379", &addr)];
    (
        redis,
        Broker::start_with_plugin_sample(BrokerOptions::new().set("mqtt.persist_messages", false), plugin, &changes),
    )
}

/// The plugins write after the PUBACK.
#[track_caller]
fn wait_stored(redis: &Server, text: &str) {
    let dump = "local all = {} for i, key in ipairs(redis.call('KEYS', '*')) do all[i] = redis.call('DUMP', key) end return all";
    let mut client = programs::find("redis-cli");
    client.args(["-u", &format!("redis://{}", redis.addr), "EVAL", dump, "0"]);
    eventually(&format!("`{text}` is in Redis"), || output(&mut client).contains(text).then_some(()));
}

#[test]
fn retained_and_stored_messages_survive_a_restart() {
    let message = Publish::new(TOPIC, "switched on", 1);
    for (plugin, default_type, message) in
        [("rmqtt-retainer", "sled", message.clone().retained()), ("rmqtt-message-storage", "ram", message)]
    {
        let (redis, mut broker) = start(plugin, default_type);
        let root = broker.superuser("root");
        broker.client(&root, Version::V5, "backend").publish_burst([message]);
        wait_stored(&redis, "switched on");
        broker.restart();
        assert_eq!(eventually(plugin, || replayed(&broker, &root)).text(), "switched on");
    }
}

#[test]
fn sessions_survive_a_restart() {
    let (redis, mut broker) = start("rmqtt-session-storage", "sled");
    let connect = broker.user("ua").connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&[TOPIC]);
    phone.disconnect();
    broker.rest.wait_offline("phone");
    backend(&broker).publish_ok(TOPIC, "while offline", 1);
    wait_stored(&redis, "while offline");
    broker.restart();
    let (mut phone, connack) = broker.connect(&connect).accepted();
    assert!(connack.session_present);
    phone.expect(TOPIC, "while offline");
    broker.watch().publish(TOPIC, "new");
    phone.expect(TOPIC, "new");
}

/// The plugin's writes can overtake each other, so only a later write of the same list makes it certain.
#[test]
fn changed_subscriptions_are_written_again_later_and_before_a_stop() {
    let (redis, mut broker) = start("rmqtt-session-storage", "sled");
    let mut monitor = TcpStream::connect(redis.addr).unwrap();
    monitor.set_read_timeout(Some(WAIT)).unwrap();
    monitor.write_all(b"MONITOR\r\n").unwrap();
    let mut commands = BufReader::new(monitor).lines().map(|line| line.expect("a further write"));
    assert_eq!(commands.next().unwrap(), "+OK");
    let mut expect_two_writes = |filter: &str| {
        assert_eq!(commands.by_ref().filter(|command| command.contains(filter)).take(2).count(), 2);
    };

    let connect = broker.user("ua").connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&["chat/ua/first"]);
    expect_two_writes("chat/ua/first");
    phone.subscribe(&["chat/ua/second"]);
    broker.sigterm();
    expect_two_writes("chat/ua/second");
}
