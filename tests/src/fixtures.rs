//! The settings, accounts and archive format that the fixture generator and the compatibility tests share.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use crate::kafka::Kafka;
use crate::mqtt::{Properties, Publish, Value, id};
use crate::{Account, Broker, BrokerOptions, Connect, Version, amqp, eventually};

/// The file in an archive that maps a Client Identifier to the Packet Identifiers of its open exchanges.
pub const PACKET_IDS: &str = "packet-ids.json";

/// The Packet Identifier of the QoS 2 message that a client has published and not released.
pub const UNRELEASED_ID: u16 = 77;

/// The backup file in the archive `backup`.
pub const BACKUP: &str = "broker.backup";

/// The file of recorded responses of the REST API.
pub const RESPONSES: &str = "responses.json";

/// The number of sessions that read the stream.
pub const STREAM_READERS: usize = 3;

/// The delay of a message that no test waits for: 31 years.
pub const DISTANT_DELAY_SECS: i32 = 1_000_000_000;

/// The topic of the messages for a list of users.
pub const ROOM_TOPIC: &str = "chat/{userid}/room";

/// The payloads of those messages. Each names the protocol that has sent it.
pub const ROOM_MESSAGES: [&str; 3] = ["mqtt", "http", "amqp"];

/// The number of ordinary messages that wait for Kafka.
pub const KAFKA_MESSAGES: usize = 10;

/// The file of a cluster node that has the terms of its checkpoint.
pub const TERMS: &str = "data/sessions/raft/terms";

/// The file of a cluster node that says how far its log is committed.
pub const COMMITTED: &str = "data/sessions/raft/committed";

/// The file of a cluster node that has the hashes of its replication tokens.
pub const TOKEN_HASHES: &str = "data/token-hashes";

/// The API's path of the declared group without limits.
pub const ARCHIVE_GROUP: &str = "/api/v1/groups/archive%2Fdeclared";

/// The API's path of the declared group with [`group_limits`].
pub const LIMITED_GROUP: &str = "/api/v1/groups/limited%2Fdeclared";

/// The API's path of the undeclared group that has ended.
pub const ENDED_GROUP: &str = "/api/v1/groups/ended%2Funread";

/// The payloads of the messages for both declared groups.
pub const DECLARED_MESSAGES: [&str; 3] = ["first", "second", "third"];

/// The file in an archive with the values that differ at each run of the generator, and the names of optional metrics.
pub const NOTES: &str = "notes.json";

/// The file with the identity provider's keys.
pub const OIDC_KEYS: &str = "data/oidc-keys";

/// The API's path of the work queue with [`work_settings`].
pub const WORK_QUEUE: &str = "/api/v1/groups/workers%2Fchatsync";

/// The API's path of the HTTP group's queue.
pub const HTTP_GROUP: &str = "/api/v1/groups/http%2Bapp%2Fwebhook";

/// The topic of a session's epoch.
pub const EPOCH_TOPIC: &str = "$session/epoch";

/// The API's path of the work queue whose only worker hangs.
pub const HUNG_QUEUE: &str = "/api/v1/groups/workers%2Fhung";

/// The API's path of the work queue with a lane that waits although its failing messages have expired.
pub const TYPING_QUEUE: &str = "/api/v1/groups/workers%2Ftyping";

/// The payload of each message with restricted events, and the events that it may cause.
pub const RESTRICTED_MESSAGES: [(&str, &[&str]); 3] =
    [("none", &[]), ("push", &["offline"]), ("receipt", &["delivered"])];

/// The file which says that the session log may have lost entries.
pub const REWOUND: &str = "data/sessions/raft-rewound";

/// The file which says that a single node has applied entries that are not on its disk.
pub const UNSYNCED: &str = "data/sessions/raft-unsynced";

/// The contents of the JavaScript client's database in a browser.
pub const CLIENT_DATABASE: &str = "client-database.json";

/// A released version that has fixtures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// 2.0.0
    V2_0,
    /// 2.1.0
    V2_1,
    /// 2.2.0
    V2_2,
    /// 2.3.0
    V2_3,
    /// 2.4.0
    V2_4,
    /// 2.5.0
    V2_5,
    /// 2.6.0
    V2_6,
    /// 2.7.0
    V2_7,
    /// 2.8.0
    V2_8,
}

impl Release {
    /// All releases, oldest first.
    pub const ALL: [Self; 9] =
        [Self::V2_0, Self::V2_1, Self::V2_2, Self::V2_3, Self::V2_4, Self::V2_5, Self::V2_6, Self::V2_7, Self::V2_8];

    /// The release whose names must keep working, and from which a rolling upgrade starts.
    pub const LAST: Self = Self::ALL[Self::ALL.len() - 1];

    /// This release and the later ones.
    pub fn and_later(self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |release| *release >= self)
    }

    /// Its version number, such as `2.8.0`.
    pub fn version(self) -> String {
        format!("2.{}.0", self as u8)
    }

    /// The released binary, which a variable such as `CIQADAMQ_2_8_BIN` names.
    ///
    /// # Panics
    /// If the variable is not set.
    pub fn binary(self) -> PathBuf {
        let variable = format!("CIQADAMQ_2_{}_BIN", self as u8);
        env::var_os(&variable).unwrap_or_else(|| panic!("set {variable} to the binary of {}", self.version())).into()
    }

    /// The path of one of its fixtures.
    pub fn path(self, name: &str) -> PathBuf {
        let commit = match self {
            Self::V2_0 => "d2901d0",
            Self::V2_1 => "1762b51",
            Self::V2_2 => "d5932c0",
            Self::V2_3 => "6a82a49",
            Self::V2_4 => "60cb284",
            Self::V2_5 => "2dc3f84",
            Self::V2_6 => "7f7d73a",
            Self::V2_7 => "91ca569",
            Self::V2_8 => "6a290756",
        };
        Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(commit).join(name)
    }

    /// Extracts the archive `name` into a broker's working directory.
    pub fn unpack(self, name: &str, dir: &Path) {
        let archive = self.path(&format!("{name}.tar.gz"));
        println!("unpacking {}", archive.display());
        run(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir));
    }
}

/// Settings with which sessions and messages last 136 years.
pub fn options() -> BrokerOptions {
    let keys = ["mqtt.message_expiry_secs", "mqtt.session_expiry_secs", "mqtt.max_session_expiry_secs"];
    keys.iter().fold(BrokerOptions::new(), |options, key| options.set(key, i64::from(u32::MAX)))
}

/// The settings of the archives `queues-*`, which have the features of 2.2.0 and later.
pub fn queue_options(amqp: SocketAddr) -> BrokerOptions {
    options()
        .set("rabbitmq.amqp_addr", amqp.to_string())
        .set("plugins.enable", ["rmqtt-delayed"])
        .set("mqtt.stream_subscribers", STREAM_READERS as i64)
        .set("auth.pepper", "the pepper of the fixtures")
}

/// These settings with a checkpoint after 64 KiB of log, which [`cause_checkpoint`] exceeds.
pub fn with_early_checkpoint(options: BrokerOptions) -> BrokerOptions {
    options.set("mqtt.checkpoint_bytes", 65_536)
}

/// These settings with tokens that can rotate, so that a cluster node writes [`TOKEN_HASHES`].
pub fn with_secret_files(options: BrokerOptions) -> BrokerOptions {
    options.set("secrets.provider", "files").set("secrets.dir", ".")
}

/// Stores a large Retained Message, and clears it again.
pub fn cause_checkpoint(broker: &Broker) {
    let mut backend = broker.client(&account("root"), Version::V5, "filler");
    for size in [100_000, 0] {
        backend.publish_burst([Publish::new("state/cleared", vec![0; size], 1).retained()]);
    }
}

/// The settings of the archives `kafka-*`. They need the file of [`write_kafka_egress`].
pub fn kafka_options() -> BrokerOptions {
    options().set("plugins.dir", ".").set("plugins.enable", ["rmqtt-bridge-egress-kafka"])
}

/// Writes the file of an egress into a broker's working directory. The bridge's name and the filter identify its queue.
pub fn write_kafka_egress(dir: &Path, kafka: &Kafka) {
    let Kafka { addr, topic, .. } = kafka;
    let text = format!(
        "[[bridges]]\nenable = true\nname = 'fixture'\nservers = '{addr}'\n[[bridges.entries]]\ndurable = false\n\
         local.topic_filter = 'records/#'\nremote = {{topic = '{topic}', partition = 0, key = '${{client_id}}'}}\n"
    );
    fs::write(dir.join("rmqtt-bridge-egress-kafka.toml"), text).unwrap();
}

/// The settings of the archive `oidc-keys`.
pub fn oidc_options(jwks_url: &str) -> BrokerOptions {
    options().set("auth.oidc.issuer", "fixtures").set("auth.oidc.audience", "chat").set("auth.oidc.jwks_url", jwks_url)
}

/// The settings of the archives `work-*`, with an HTTP group for the application at `url`.
pub fn work_options(url: &str) -> BrokerOptions {
    options()
        .set("mqtt.idempotency_keys", 1000)
        .set("acl.publish_topics", ["chatsync", "typing", "webhook"])
        .set("http_groups.app.url", url)
        .set("http_groups.app.batches", false)
        .set("http_groups.app.filters", ["webhook"])
        .set("http_groups.app.secret", "whsec_dGhlIHNlY3JldCBvZiB0aGUgZml4dHVyZXM=")
}

/// The settings of the work queue. Its times are not the defaults.
pub fn work_settings() -> serde_json::Value {
    serde_json::json!({"ordered": true, "ack_wait_secs": 300, "park_after_secs": 7200})
}

/// A private message and one for a list of users, with the same idempotency key.
pub fn keyed_messages() -> [Publish; 2] {
    [Publish::new("chat/ua/m", "private", 1), with_userids(Publish::new(ROOM_TOPIC, "room", 1), "ua,ub")]
        .map(|message| message.with(id::USER_PROPERTY, Value::Pair("x-idempotency-key".into(), "ub:1".into())))
}

/// Waits until exactly one message of a work queue is `failing` or `parked`, and returns it.
#[track_caller]
pub fn wait_for_failed(broker: &Broker, group: &str, state: &str) -> serde_json::Value {
    eventually(&format!("one message of {group} is {state}"), || {
        let mut list = broker.rest.get(&format!("{group}/failed?state={state}")).json();
        (list["total"] == 1).then(|| list["messages"][0].take())
    })
}

/// The entry of the group `workers` with this Topic Filter in the API's list.
#[track_caller]
pub fn workers_of(broker: &Broker, filter: &str) -> serde_json::Value {
    let list = broker.rest.get("/api/v1/groups").json();
    let mut groups = list["groups"].as_array().unwrap().iter();
    let group = groups.find(|group| group["name"] == "workers" && group["filter"] == filter);
    group.unwrap_or_else(|| panic!("workers/{filter} is not in {list}")).clone()
}

/// Resumes a session of `ua` that has subscribed to its epoch, and returns that epoch.
#[track_caller]
pub fn current_epoch(broker: &Broker, client_id: &str) -> String {
    let (mut device, connack) = broker.connect_when_available(&session("ua", Version::V5, client_id));
    assert!(connack.session_present, "{client_id}");
    let epoch = std::iter::repeat_with(|| device.message()).find(|message| message.topic == EPOCH_TOPIC).unwrap();
    device.disconnect();
    epoch.text()
}

/// The file [`NOTES`] of an unpacked archive.
pub fn notes(dir: &Path) -> serde_json::Value {
    serde_json::from_slice(&fs::read(dir.join(NOTES)).unwrap()).unwrap()
}

/// The declaration of a group that keeps two messages for 63 years.
pub fn group_limits() -> serde_json::Value {
    serde_json::json!({"messages_max": 2, "age_max_secs": 2 * DISTANT_DELAY_SECS})
}

/// A message with the User Property `x-userids`.
pub fn with_userids(message: Publish, userids: &str) -> Publish {
    message.with(id::USER_PROPERTY, Value::Pair("x-userids".into(), userids.into()))
}

/// An AMQP message with properties that MQTT cannot express.
pub fn amqp_message(number: i64) -> amqp::Message {
    amqp::Message::new("chatsync.ua", number.to_string()).with(|properties| {
        properties.headers = amqp::table([("number", amqp::Value::Int(number))]);
        properties.content_encoding = Some("identity".into());
        properties.message_id = Some(format!("id-{number}"));
        properties.priority = Some(3);
        properties.timestamp = Some(1_800_000_000);
    })
}

/// The AMQP queue with messages.
pub fn amqp_queue() -> amqp::Queue {
    amqp::Queue::quorum("inbox").with("x-max-length", 1000)
}

/// The declared exchanges: one of each type, and one with each flag.
pub fn amqp_exchanges() -> [amqp::Exchange; 6] {
    let alternate = amqp::table([("alternate-exchange", "unrouted".into())]);
    [
        amqp::Exchange::new("unrouted", "fanout"),
        amqp::Exchange { arguments: alternate, ..amqp::Exchange::new("jobs", "direct") },
        amqp::Exchange { is_internal: true, ..amqp::Exchange::new("inbound", "topic") },
        amqp::Exchange::new("outbound", "fanout"),
        amqp::Exchange::new("failed", "headers"),
        amqp::Exchange { is_auto_delete: true, ..amqp::Exchange::new("temporary", "fanout") },
    ]
}

/// The AMQP queue with dead-lettering.
pub fn amqp_work_queue() -> amqp::Queue {
    amqp::Queue::durable("work").with("x-dead-letter-exchange", "failed").with("x-dead-letter-routing-key", "given-up")
}

/// A message for that queue. Its header decides its route as a dead letter.
pub fn amqp_job(body: &str) -> amqp::Message {
    let headers = amqp::table([("kind", "job".into())]);
    amqp::Message::to("jobs", "work", body).with(|properties| properties.headers = headers)
}

/// The AMQP queue with priorities.
pub fn amqp_priority_queue() -> amqp::Queue {
    amqp::Queue::durable("ranked").with("x-max-priority", 5)
}

/// A message for that queue.
pub fn amqp_ranked(body: &str, priority: Option<u8>) -> amqp::Message {
    amqp::Message::direct("ranked", body).with(|properties| properties.priority = priority)
}

/// The AMQP queue that holds dead letters until the exchange `careful` has a binding.
pub fn amqp_careful_queue() -> amqp::Queue {
    amqp::Queue::quorum("careful")
        .with("x-overflow", "reject-publish")
        .with("x-dead-letter-strategy", "at-least-once")
        .with("x-dead-letter-exchange", "careful")
}

/// The store's account of the user `tenant`, as the REST API reports it.
pub fn tenants_account(broker: &Broker) -> serde_json::Value {
    let user = broker.rest.get(&format!("/api/v1/users/{}", account("tenant").username)).json();
    let userid = user["userid"].as_str().expect("the user exists");
    broker.rest.get(&format!("/api/v1/store?userid={userid}")).json()["accounts"][0].take()
}

/// The credentials of a user in the fixtures.
pub fn account(userid: &str) -> Account {
    Account {
        username: format!("{userid}-token"),
        userid: userid.into(),
        password: format!("fixture-password-{userid}"),
    }
}

/// A CONNECT for a session that never expires.
pub fn session(userid: &str, version: Version, client_id: &str) -> Connect {
    account(userid).connect(version, client_id).persistent(u32::MAX).keep_alive(600)
}

/// The properties that a broker must forward unchanged.
pub fn properties() -> Properties {
    Properties::new()
        .with(id::PAYLOAD_FORMAT, Value::Byte(1))
        .with(id::CONTENT_TYPE, Value::Bytes("text/plain".into()))
        .with(id::RESPONSE_TOPIC, Value::Bytes("reply/here".into()))
        .with(id::CORRELATION_DATA, Value::Bytes(vec![0, 1, 255]))
        .with(id::USER_PROPERTY, Value::Pair("name".into(), "first".into()))
        .with(id::USER_PROPERTY, Value::Pair("name".into(), "second".into()))
}

/// Archives `contents`, such as `data`, from a broker's working directory.
pub fn pack(dir: &Path, contents: &str, archive: &Path) {
    let files = [contents, PACKET_IDS, NOTES].into_iter().filter(|name| dir.join(name).exists());
    let flags = ["--owner=0", "--group=0", "-czf"];
    run(Command::new("tar").args(flags).arg(archive).arg("-C").arg(dir).args(files));
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
