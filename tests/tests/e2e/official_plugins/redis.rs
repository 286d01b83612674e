//! The storage plugins on a Redis server, with their sample files.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually, programs};

use super::server::{Server, output};
use super::storage::replayed;
use super::{backend, start_sample};

const TOPIC: &str = "chat/ua/x";

fn start(plugin: &str, default_type: &str) -> (Server, Broker) {
    let redis = Server::start(programs::find("redis-server"), |addr| {
        format!("--bind {} --port {} --rdbcompression no", addr.ip(), addr.port())
    });
    let (default_type, addr) = (format!("type = \"{default_type}\""), redis.addr.to_string());
    let changes = [(&*default_type, "type = \"redis\""), ("127.0.0.1:6379", &addr)];
    (redis, start_sample(BrokerOptions::new().set("mqtt.persist_messages", false), plugin, &changes))
}

/// The plugins write after the PUBACK.
#[track_caller]
fn wait_stored(redis: &Server, text: &str) {
    let dump = "local all = {} for i, key in ipairs(redis.call('KEYS', '*')) do all[i] = redis.call('DUMP', key) end return all";
    wait_for_output(redis, dump, text);
}

/// rmqtt-session-storage writes the subscriptions into the hash field `3`, at CONNECT and at each change. Each write is a task
/// of its own, so the first one can overwrite a later one. Waits for a text in that field, which is read with the prefix `stored`.
#[track_caller]
fn wait_subscriptions_stored(redis: &Server, text: &str) {
    let field = "for _, key in ipairs(redis.call('KEYS', '*')) do local value = redis.pcall('HGET', key, '3') \
        if type(value) == 'string' then return 'stored' .. string.gsub(value, '[^%w/]', '') end end";
    wait_for_output(redis, field, text);
}

#[track_caller]
fn wait_for_output(redis: &Server, script: &str, text: &str) {
    let mut client = programs::find("redis-cli");
    client.args(["-u", &format!("redis://{}", redis.addr), "EVAL", script, "0"]);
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
    wait_subscriptions_stored(&redis, "stored");
    phone.subscribe(&[TOPIC]);
    wait_subscriptions_stored(&redis, TOPIC);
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
