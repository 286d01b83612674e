//! A provisioning script that repeats a user's password or hash ends no session.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::mqtt::reason;
use ciqadamq_tests::rabbitmq::{self, PASSWORD};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Connect, Version, eventually};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha512};

/// A user's connected phone, and its offline tablet with a queued message.
struct Devices {
    phone: Client,
    tablet: Connect,
    sender: Client,
    topic: String,
}

impl Devices {
    fn of(node: &Broker, user: &Account) -> Self {
        let (name, topic) = (&user.username, format!("chat/{}/m", user.userid));
        let tablet = user.connect(Version::V5, &format!("{name}-tablet")).persistent(600);
        let mut client = node.connect_when_available(&tablet).0;
        client.subscribe(&[&topic]);
        client.disconnect();
        let sender_name = format!("{name}-sender");
        let mut sender = node.client(&node.superuser(&sender_name), Version::V5, &sender_name);
        sender.publish_ok(&topic, "queued", 1);
        let mut phone = node.client(user, Version::V5, &format!("{name}-phone"));
        phone.subscribe(&[&topic]);
        Self { phone, tablet, sender, topic }
    }

    /// A revocation takes effect before its response, so a revoked phone would not get this message.
    #[track_caller]
    fn assert_connected(&mut self, after: &str) {
        self.sender.publish_ok(&self.topic, after, 1);
        self.phone.expect(&self.topic, after);
    }

    #[track_caller]
    fn assert_queue_kept(&self, node: &Broker) {
        let (mut tablet, connack) = node.connect_when_available(&self.tablet);
        assert!(connack.session_present);
        tablet.expect(&self.topic, "queued");
    }
}

fn account(name: &str, password: &str) -> Account {
    Account { username: name.into(), userid: name.into(), password: password.into() }
}

/// The user with its hash.
fn record(broker: &Broker, name: &str) -> Value {
    let users = broker.rest.get("/internal/users-full").json();
    users["users"].as_array().unwrap().iter().find(|user| user["username"] == name).unwrap().clone()
}

fn wait_for_another_hash(broker: &Broker, old: &Value) {
    let name = old["username"].as_str().unwrap();
    eventually("the login upgrades the hash", || (record(broker, name) != *old).then_some(()));
}

#[track_caller]
fn import(broker: &Broker, content: &str, expected: &str) {
    fs::write(broker.dir().join("users"), content).unwrap();
    let report = broker.cli("users import users", 0);
    assert!(report.contains(expected), "{report}");
}

#[track_caller]
fn upsert(broker: &Broker, user: &Value) {
    assert_eq!(broker.rest.post("/internal/replicate", &json!({"op": "upsert", "user": user})).status, 204);
}

/// A line of a password file of Mosquitto 1.6.
fn mosquitto_line(user: &Account) -> String {
    let salt = "twelve bytes";
    let digest = Sha512::digest(format!("{}{salt}", user.password));
    format!("{}:$6${}${}\n", user.username, BASE64_STANDARD.encode(salt), BASE64_STANDARD.encode(digest))
}

#[test]
fn no_route_ends_a_session_for_the_same_password() {
    let broker = Broker::start_default();
    broker.rest.wait_for_cluster_version(2);
    let ann = broker.user("ann");
    let (name, password) = (&ann.username, &ann.password);
    let (mut devices, stored) = (Devices::of(&broker, &ann), record(&broker, name));
    for change in [
        json!({"password": password}),
        json!({"password": password, "keep_sessions": true}),
        json!({"password": password, "userid": "ann", "superuser": false, "admin": false, "disabled": false}),
    ] {
        broker.rest.change_user(name, &change);
        devices.assert_connected(&change.to_string());
    }
    fs::write(broker.dir().join("password"), password).unwrap();
    broker.cli(&format!("users set {name} --password-file password"), 0);
    devices.assert_connected("the command line");
    import(&broker, &format!("username,userid,password\n{name},ann,{password}\n"), "1 unchanged");
    import(&broker, &json!([stored]).to_string(), "1 unchanged");
    devices.assert_connected("the imports");
    upsert(&broker, &stored);
    devices.assert_connected("the upsert");
    devices.assert_queue_kept(&broker);
    assert_eq!(record(&broker, name), stored);
    assert!(broker.log().contains("same_password"));
}

#[test]
fn a_backends_group_keeps_its_backlog() {
    let broker = Broker::start_default();
    let backend = broker.superuser("backend");
    let worker = backend.connect(Version::V5, "worker").persistent(600);
    let mut client = broker.connect(&worker).accepted().0;
    client.subscribe(&["$share/workers/chatsync"]);
    client.disconnect();
    broker.rest.wait_offline("worker");
    let mut phone = broker.client(&broker.user("ann"), Version::V5, "phone");
    phone.publish_ok("chatsync", "before", 1);
    broker.rest.change_user(&backend.username, &json!({"password": backend.password, "superuser": true}));
    phone.publish_ok("chatsync", "after", 1);

    let (mut client, connack) = broker.connect(&worker).accepted();
    assert!(connack.session_present);
    client.expect("chatsync", "before");
    client.expect("chatsync", "after");
}

#[test]
fn the_other_fields_of_such_a_request_have_their_usual_effect() {
    let broker = Broker::start_default();
    let by_patch = |broker: &Broker, user: &Account, admin: bool| {
        broker.rest.change_user(&user.username, &json!({"password": user.password, "admin": admin}));
    };
    let by_upsert = |broker: &Broker, user: &Account, admin: bool| {
        let mut stored = record(broker, &user.username);
        stored["admin"] = admin.into();
        upsert(broker, &stored);
    };
    for (set_admin, name) in [by_patch, by_upsert].into_iter().zip(["ann", "bob"]) {
        let user = broker.user(name);
        let mut devices = Devices::of(&broker, &user);
        set_admin(&broker, &user, true);
        assert!(devices.phone.may_subscribe("adminfanout/#"), "{name}");
        set_admin(&broker, &user, false);
        assert_eq!(devices.phone.expect_closed(), Some(reason::ADMINISTRATIVE));
        assert!(!broker.connect(&devices.tablet).accepted().1.session_present, "{name}");
    }
}

#[test]
fn disabling_and_enabling_a_user_ends_its_sessions_and_keeps_its_password() {
    let broker = Broker::start_default();
    let ann = broker.user("ann");
    let mut devices = Devices::of(&broker, &ann);
    for disabled in [true, false] {
        broker.cli(&format!("users set {} --disabled {disabled}", ann.username), 0);
    }
    assert_eq!(devices.phone.expect_closed(), Some(reason::ADMINISTRATIVE));
    assert!(!broker.connect(&devices.tablet).accepted().1.session_present);
}

#[test]
fn an_imported_hash_is_recognised_after_a_login_has_upgraded_it() {
    let (broker, other) = (Broker::start_default(), Broker::start(BrokerOptions::new().set("auth.argon2.t_cost", 3)));
    broker.rest.wait_for_cluster_version(2);
    let (sensor, ann) = (account("sensor", "old"), other.user("ann"));
    let files = [(&sensor, mosquitto_line(&sensor)), (&ann, json!([record(&other, &ann.username)]).to_string())];
    let [mut of_sensor, _] = files.map(|(user, file)| {
        import(&broker, &file, "1 created");
        let imported = record(&broker, &user.username);
        let mut devices = Devices::of(&broker, user);
        wait_for_another_hash(&broker, &imported);
        import(&broker, &file, "1 unchanged");
        upsert(&broker, &imported);
        devices.assert_connected("the second import");
        devices.assert_queue_kept(&broker);
        devices
    });

    let renewed = account("sensor", "new");
    import(&broker, &mosquitto_line(&renewed), "1 updated");
    of_sensor.phone.expect_closed();
    assert_eq!(broker.connect(&sensor.connect(Version::V5, "old")).refused(), reason::BAD_CREDENTIALS);
    assert!(broker.connect(&renewed.connect(Version::V5, "new")).is_accepted());
}

#[test]
fn the_same_password_replaces_a_weak_hash_once() {
    let broker = Broker::start_default();
    broker.rest.wait_for_cluster_version(2);
    let sensor = account("sensor", "old");
    import(&broker, &mosquitto_line(&sensor), "1 created");
    let [first, second] = [(); 2].map(|()| {
        broker.rest.change_user("sensor", &json!({"password": "old"}));
        record(&broker, "sensor")["password_hash"].take()
    });
    assert!(first.as_str().unwrap().starts_with("$argon2id$") && first == second, "{first}, {second}");
    assert!(broker.connect(&sensor.connect(Version::V5, "sensor")).is_accepted());
}

#[test]
fn a_rabbitmq_user_is_repeated_through_every_api_and_node() {
    let (mut cluster, [first, second, _]) = rabbitmq::start_cluster();
    let file = rabbitmq::definitions([("device", "^status$", r"^chat\.device\.m$")]);
    rabbitmq::import(&cluster[1], &file, &[]);
    let imported = record(&cluster[1], "device");
    let mut devices = Devices::of(&cluster[3], &account("device", PASSWORD));
    wait_for_another_hash(&cluster[1], &imported);

    cluster[2].rest.change_user("device", &json!({"password": PASSWORD}));
    devices.assert_connected("the REST API");
    let plain = json!({"password": PASSWORD, "tags": []});
    for body in [&plain, &file["users"][0]] {
        second.ok("PUT", "users/device", body);
    }
    first.ok("POST", "definitions", &file);
    devices.assert_connected("the management API");
    assert_eq!(rabbitmq::import(&cluster[2], &file, &[])["unchanged"], 1);
    import(&cluster[1], &json!([imported]).to_string(), "1 unchanged");
    devices.assert_connected("the imports");
    devices.assert_queue_kept(&cluster[1]);

    // Without a quorum, a node cannot know that the password is still the same.
    cluster.kill(2);
    cluster.kill(3);
    assert_eq!(first.call("PUT", "users/device", &plain).status, 503);
}
