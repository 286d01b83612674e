//! Definitions files, a client of the management API, and verdicts as an MQTT client sees them.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::process::Output;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::mqtt::{Answer, Event, Packet, Publish, subscribe};
use ciqadamq_tests::{
    Broker, BrokerOptions, Client, Cluster, Connect, Link, Outcome, Response, Version, WAIT, free_addresses, request,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

pub const ADMIN: &str = "provisioner";
/// Every generated user's password.
pub const PASSWORD: &str = "provisioner-pw";

/// A management API, ours or RabbitMQ's.
#[derive(Clone, Copy)]
pub struct Management(pub SocketAddr);

impl Management {
    pub fn send(self, login: Option<(&str, &str)>, method: &str, path: &str, body: &str) -> Response {
        let basic =
            login.map(|(name, password)| format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}"))));
        let mut headers: Vec<_> = basic.iter().map(|value| ("Authorization", value.as_str())).collect();
        // Send a Content-Type only on the paths where RabbitMQ requires one, because some clients omit it.
        let needs_type = ["user-limits", "operator-policies", "definitions"].iter().any(|part| path.contains(part));
        headers.extend(needs_type.then_some(("Content-Type", "application/json")));
        request(self.0, method, path, &headers, Some(body.as_bytes())).unwrap()
    }

    pub fn call(self, method: &str, path: &str, body: &Value) -> Response {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send(Some((ADMIN, PASSWORD)), method, &format!("/api/{path}"), &body)
    }

    #[track_caller]
    pub fn ok(self, method: &str, path: &str, body: &Value) -> Value {
        let response = self.call(method, path, body);
        assert!(response.status < 300, "{method} {path} {body}: {} {}", response.status, response.text());
        if response.body.is_empty() { Value::Null } else { response.json() }
    }

    pub fn create(self, name: &str, read: &str) {
        self.ok("PUT", &format!("users/{name}"), &json!({"password": PASSWORD, "tags": ""}));
        self.ok("PUT", &format!("permissions/%2F/{name}"), &json!({"configure": ".*", "write": ".*", "read": ".*"}));
        self.set_topics(name, "^updates$", read);
    }

    pub fn set_topics(self, name: &str, write: &str, read: &str) {
        self.ok(
            "PUT",
            &format!("topic-permissions/%2F/{name}"),
            &json!({"exchange": "amq.topic", "write": write, "read": read}),
        );
    }

    /// Publishes at QoS 1.
    pub fn publish(self, key: &str, payload: &str) {
        let message = json!({
            "properties": {"delivery_mode": 2}, "routing_key": key, "payload": payload, "payload_encoding": "string",
        });
        self.ok("POST", "exchanges/%2F/amq.topic/publish", &message);
    }
}

pub fn compatible() -> BrokerOptions {
    BrokerOptions::new().set("rabbitmq.compatible", true)
}

/// A compatible broker with [`ADMIN`].
pub fn start() -> (Broker, Management) {
    let [addr] = free_addresses();
    let options = compatible().set("auth.brake_failures_per_user", 10);
    let broker = Broker::start(options.set("rabbitmq.management_addr", addr.to_string()));
    import_admin(&broker);
    (broker, Management(addr))
}

pub fn start_cluster() -> (Cluster, [Management; 3]) {
    let apis = free_addresses::<3>();
    let cluster =
        Cluster::start_lean(3, |n| compatible().set("rabbitmq.management_addr", apis[usize::from(n) - 1].to_string()));
    import_admin(&cluster[2]);
    (cluster, apis.map(Management))
}

pub fn import_admin(broker: &Broker) {
    let mut file = definitions([(ADMIN, "", "")]);
    file["users"][0]["tags"] = "administrator".into();
    file["topic_permissions"] = json!([]);
    import(broker, &file, &["--unrestricted", ADMIN]);
}

/// Definitions of users, each given by its name and its topic write and read regexes.
pub fn definitions<N: AsRef<str>, R: AsRef<str>>(users: impl IntoIterator<Item = (N, &'static str, R)>) -> Value {
    let hash = BASE64_STANDARD.encode([b"salt", &Sha256::digest(format!("salt{PASSWORD}"))[..]].concat());
    let own = r"^(amq\.topic|mqtt-subscription-.*)$";
    let (mut accounts, mut resources, mut topics) = (Vec::new(), Vec::new(), Vec::new());
    for (name, write, read) in users {
        let (name, read) = (name.as_ref(), read.as_ref());
        let own = if name == ADMIN { ".*" } else { own };
        accounts.push(json!({"name": name, "password_hash": hash, "tags": []}));
        resources.push(json!({"user": name, "vhost": "/", "configure": own, "write": own, "read": own}));
        topics.push(json!({"user": name, "vhost": "/", "exchange": "amq.topic", "write": write, "read": read}));
    }
    Value::from_iter([("users", accounts), ("permissions", resources), ("topic_permissions", topics)])
}

pub fn try_import(broker: &Broker, file: impl AsRef<[u8]>, args: &[&str]) -> Output {
    fs::write(broker.dir().join("definitions.json"), file).unwrap();
    fs::write(broker.dir().join("token"), &broker.rest.token).unwrap();
    let api = format!("http://{}", broker.rest.addr);
    broker.run(&[&["import", "rabbitmq", "definitions.json", "--api", &api, "--token-file", "token"], args].concat())
}

/// Imports, and returns the report.
#[track_caller]
pub fn import(broker: &Broker, file: &(impl ToString + ?Sized), args: &[&str]) -> Value {
    let output = try_import(broker, file.to_string(), &[args, &["--json"]].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The users that a report calls skipped or narrowed.
pub fn narrowed(report: &Value) -> BTreeSet<&str> {
    let findings = report["findings"].as_array().unwrap().iter();
    findings.filter(|finding| finding["kind"] != "notice").map(|finding| finding["user"].as_str().unwrap()).collect()
}

pub fn login(name: &str, client_id: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, client_id).login(name, PASSWORD)
}

/// Whether a broker allows `connect`, `subscribe` or `publish`. RabbitMQ disconnects on a refusal, so each call logs in.
pub fn allows(addr: SocketAddr, connect: &Connect, action: &str, topic: &str, qos: u8) -> bool {
    let answer = Client::connect(connect, addr);
    if !matches!(answer, Answer::Accepted(..)) {
        return false;
    }
    let mut client = answer.accepted().0;
    let is_allowed = match action {
        "connect" => true,
        "publish" if qos == 0 => {
            client.send_publish(&Publish::new(topic, "probe", 0));
            client.ping()
        }
        "publish" => matches!(client.publish(&Publish::new(topic, "probe", 1)), Outcome::Acked(..0x80)),
        _ => {
            client.send(&subscribe(connect.version, 1, &[(topic, qos)]));
            matches!(client.next(WAIT), Event::Packet(Packet::Suback { codes, .. }) if codes[0] < 0x80)
        }
    };
    if is_allowed {
        client.disconnect();
    }
    is_allowed
}
