//! The calls of rabbitmqadmin v2, rabbit-hole, Terraform and health probes, as read in their sources.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::thread;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::mqtt::reason;
use ciqadamq_tests::rabbitmq::{
    self, Management, PASSWORD, compatible, definitions, import, import_admin, login, start, start_cluster,
};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, eventually, free_addresses};
use serde_json::{Value, json};
use sha2::{Digest, Sha256, Sha512};

const OWN: &str = r"^(chat|news)\.u1\.";
const TOPIC_ROW: &str = "topic-permissions/%2F/device";

fn hash<D: Digest>(salt: &str, password: &str) -> String {
    BASE64_STANDARD.encode([salt.as_bytes(), &D::digest(format!("{salt}{password}"))[..]].concat())
}

fn phone() -> Connect {
    login("device", "phone").persistent(600)
}

/// A broker with an offline device that has one message on each of its two subscriptions.
fn start_with_queue() -> (Broker, Management) {
    let (broker, api) = start();
    broker.rest.wait_for_cluster_version(2);
    api.create("device", OWN);
    let mut client = broker.connect(&phone()).accepted().0;
    client.subscribe(&["chat/u1/#", "news/u1/#"]);
    client.disconnect();
    broker.rest.wait_offline("phone");
    api.publish("news.u1.m", "news");
    api.publish("chat.u1.m", "chat");
    (broker, api)
}

fn start_with(options: BrokerOptions, prepare: impl FnOnce(&std::path::Path)) -> (Broker, Management) {
    let [addr] = free_addresses();
    let broker = Broker::start_with_files(options.set("rabbitmq.management_addr", addr.to_string()), prepare);
    import_admin(&broker);
    (broker, Management(addr))
}

#[track_caller]
fn expect_queue(client: &mut Client) {
    client.expect("news/u1/m", "news");
    client.expect("chat/u1/m", "chat");
}

fn check(api: Management, name: &str) -> (u16, Value) {
    let response = api.call("GET", &format!("health/checks/{name}"), &Value::Null);
    (response.status, response.json())
}

#[test]
fn reading_a_user_and_writing_it_back_keeps_its_password_and_connection() {
    let (broker, api) = start();
    api.create("device", OWN);
    let mut client = broker.connect(&phone()).accepted().0;
    // Tools know different subsets of the fields.
    for fields in [&["password_hash", "hashing_algorithm"][..], &["password_hash"], &["hashing_algorithm"]] {
        let user = api.ok("GET", "users/device", &Value::Null);
        let mut body = Value::from_iter(fields.iter().map(|field| (*field, user[field].clone())));
        body["tags"] = fields.join(",").into();
        api.ok("PUT", "users/device", &body);
    }
    let mut export = api.ok("GET", "definitions", &Value::Null);
    for user in export["users"].as_array_mut().unwrap() {
        user.as_object_mut().unwrap().remove("hashing_algorithm");
    }
    api.ok("POST", "definitions", &export);
    assert!(client.ping());
    assert!(broker.connect(&login("device", "other")).is_accepted());

    api.ok("PUT", "users/device", &json!({"password_hash": "", "tags": ""}));
    assert_eq!(broker.connect(&phone()).refused(), reason::BAD_CREDENTIALS);
    assert_eq!(api.ok("GET", "users/device", &Value::Null)["password_hash"], "");
}

#[test]
fn a_hash_that_is_salted_afresh_keeps_the_queue_and_its_length_names_its_algorithm() {
    let (broker, api) = start_with_queue();
    for hash in [hash::<Sha256>("1111", PASSWORD), hash::<Sha512>("2222", PASSWORD)] {
        api.ok("PUT", "users/device", &json!({"password_hash": hash, "tags": ""}));
        assert!(broker.connect(&login("device", "other")).is_accepted());
    }
    api.ok("PUT", "users/device", &json!({"password": "new", "tags": ""}));
    assert_eq!(broker.connect(&phone()).refused(), reason::BAD_CREDENTIALS);
    expect_queue(&mut broker.connect(&phone().login("device", "new")).accepted().0);
}

#[test]
fn permissions_that_are_replaced_in_two_calls_keep_the_queue() {
    let (broker, api) = start_with_queue();
    let resources = api.ok("GET", "permissions/%2F/device", &Value::Null);
    api.ok("DELETE", "permissions/%2F/device", &Value::Null);
    assert_eq!(broker.connect(&phone()).refused(), reason::NOT_AUTHORIZED);
    api.ok("PUT", "permissions/%2F/device", &resources);

    api.ok("DELETE", TOPIC_ROW, &Value::Null);
    // Without the second call, the device is told to try again.
    broker.connect(&phone()).unavailable();
    // This regex opens a second level for two words, so no userid can be derived from it.
    api.set_topics("device", "", &format!(r"{OWN}|^chat\.group7\."));
    api.ok("DELETE", TOPIC_ROW, &Value::Null);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| broker.connect_when_available(&phone()).0);
        api.set_topics("device", "", OWN);
        expect_queue(&mut waiting.join().unwrap());
    });
}

#[test]
fn narrower_permissions_deliver_only_what_they_allow_even_after_a_restore() {
    let (old, old_api) = start_with_queue();
    old_api.ok("DELETE", TOPIC_ROW, &Value::Null);
    old_api.set_topics("device", "", r"^chat\.u1\.");
    old_api.publish("news.u1.m", "queued after the change");
    old_api.publish("chat.u1.m", "last");
    old.cli("backup file", 0);
    let new = Broker::start(compatible());
    fs::copy(old.dir().join("file"), new.dir().join("file")).unwrap();
    new.cli("restore file", 0);
    for broker in [&old, &new] {
        let mut client = broker.connect_when_available(&phone()).0;
        client.expect("chat/u1/m", "chat");
        client.expect("chat/u1/m", "last");
        assert!(!client.may_subscribe("news/u1/#"));
    }
}

#[test]
fn permissions_for_another_person_end_the_sessions() {
    let (broker, api) = start_with_queue();
    api.ok("DELETE", TOPIC_ROW, &Value::Null);
    api.set_topics("device", "", r"^chat\.u2\.");
    assert!(!broker.connect(&phone()).accepted().1.session_present);
}

#[test]
fn at_cluster_version_1_a_new_password_ends_the_sessions() {
    let (broker, api) = start_with(compatible().set("cluster.version_max", 1), |_| {});
    api.create("device", OWN);
    broker.connect(&phone()).accepted().0.disconnect();
    api.ok("PUT", "users/device", &json!({"password": "new", "tags": ""}));
    broker.rest.wait_gone("phone");
}

#[test]
fn inline_permissions_apply_to_a_new_user() {
    let (broker, api) = start();
    let body = |vhost: &str, regex: &str| {
        let row = json!({"configure": regex, "write": regex, "read": regex});
        json!({"password": PASSWORD, "tags": "", "permissions": {vhost: row}})
    };
    for refused in [body("other", ".*"), body("/", "(")] {
        assert_eq!(api.call("PUT", "users/device", &refused).status, 400);
    }
    assert_eq!(api.call("PUT", "users/device", &body("/", ".*")).status, 201);
    assert!(broker.connect(&phone()).is_accepted());
    api.ok("PUT", "users/device", &body("/", ""));
    assert_eq!(api.ok("GET", "permissions/%2F/device", &Value::Null)["read"], ".*");
}

#[test]
fn a_long_password_works_from_an_import_and_from_the_api() {
    let (broker, api) = start();
    let long = "x".repeat(600);
    let mut file = definitions([("device", "", OWN)]);
    file["users"][0]["password_hash"] = hash::<Sha256>("salt", &long).into();
    import(&broker, &file, &[]);
    assert!(broker.connect(&phone().login("device", &long)).is_accepted());
    let longer = format!("{long}y");
    api.ok("PUT", "users/device", &json!({"password": longer, "tags": ""}));
    assert!(!broker.connect(&phone().login("device", &long)).is_accepted());
    assert!(broker.connect(&phone().login("device", &longer)).is_accepted());
}

#[test]
fn nodes_and_vhost_limits_have_the_types_that_tools_decode() {
    let (broker, api) = start();
    for path in ["vhost-limits", "vhost-limits/%2F"] {
        assert_eq!(api.ok("GET", path, &Value::Null), json!([]));
    }
    assert_eq!(api.call("GET", "vhost-limits/other", &Value::Null).status, 404);

    let node = api.ok("GET", "nodes", &Value::Null)[0].take();
    for field in ["uptime", "run_queue", "processors", "fd_total", "proc_total", "disk_free_limit"] {
        assert!(node[field].as_u64().is_some_and(|number| u32::try_from(number).is_ok()), "{field}: {node}");
    }
    #[cfg(target_os = "linux")]
    for (lower, higher) in [("mem_used", "mem_limit"), ("fd_used", "fd_total"), ("disk_free_limit", "disk_free")] {
        assert!((1..node[higher].as_u64().unwrap()).contains(&node[lower].as_u64().unwrap()), "{lower}: {node}");
    }
    for field in ["mem_alarm", "disk_free_alarm", "being_drained"] {
        assert_eq!(node[field], false, "{field}");
    }
    assert!(node["enabled_plugins"].is_array() && node["applications"].is_array() && node["rates_mode"].is_string());
    let named = api.ok("GET", &format!("nodes/{}", node["name"].as_str().unwrap()), &Value::Null);
    assert_eq!(named["os_pid"], broker.pid().to_string());
}

#[test]
fn probes_fail_for_an_expiring_certificate_and_at_the_connection_limit() {
    let [tls] = free_addresses();
    let options = compatible()
        .set("mqtt.max_connections", 1)
        .set("mqtt.tls_addr", tls.to_string())
        .set("mqtt.tls_cert", "cert")
        .set("mqtt.tls_key", "key");
    let (broker, api) = start_with(options, |dir| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2200, 1, 1);
        fs::write(dir.join("cert"), params.self_signed(&key).unwrap().pem()).unwrap();
        fs::write(dir.join("key"), key.serialize_pem()).unwrap();
        fs::set_permissions(dir.join("key"), Permissions::from_mode(0o600)).unwrap();
    });
    for name in [
        "certificate-expiration/4/weeks",
        "below-node-connection-limit",
        "metadata-store/initialized",
        "metadata-store/initialized/with-data",
        "reached-target-cluster-size",
    ] {
        assert_eq!(check(api, name), (200, json!({"status": "ok"})), "{name}");
    }
    let (status, body) = check(api, "certificate-expiration/200/years");
    assert!(status == 503 && body["expired"][0]["expires_at"] == 7_258_118_400_u64, "{body}");
    assert_eq!(check(api, "certificate-expiration/1/hours").0, 400);

    let _client = broker.connect(&login(rabbitmq::ADMIN, "only")).accepted().0;
    eventually("the limit is reached", || (check(api, "below-node-connection-limit").0 == 503).then_some(()));
}

#[test]
fn probes_fail_for_a_missing_member_and_list_the_alarms() {
    let (mut cluster, [api, ..]) = start_cluster();
    assert_eq!(check(api, "reached-target-cluster-size").0, 200);
    cluster.wait_session_voters(&[1, 2, 3]);
    cluster[3].sigterm();
    cluster.remove(3, 1);
    eventually("a node is missing", || (check(api, "reached-target-cluster-size").0 == 503).then_some(()));
    cluster.wait_session_voters(&[1, 2]);
    cluster.kill(2);
    let body = eventually("an alarm", || Some(check(api, "alarms").1).filter(|body| body["alarms"].is_array()));
    let alarm = &body["alarms"][0];
    assert!(body["reason"].is_string() && alarm["node"] == "ciqadamq@node1" && alarm["resource"].is_string(), "{body}");
}
