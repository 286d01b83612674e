//! SIGHUP.

use std::fs;

use ciqadamq_tests::{Broker, BrokerOptions, Version, free_addresses, random_token};

#[test]
fn a_stricter_acl_removes_subscriptions_and_keeps_connections() {
    let options = BrokerOptions::new().set("acl.fanout_prefixes", ["before"]).set("acl.publish_topics", ["before"]);
    let broker = Broker::start(options.set("acl.on_deny", "disconnect"));
    let (ann, root) = (broker.user("ann"), broker.superuser("root"));
    let persistent = |id| ann.connect(Version::V5, id).persistent(600);
    let [mut clean, online, offline] = [ann.connect(Version::V5, "clean"), persistent("online"), persistent("offline")]
        .map(|connect| {
            let mut client = broker.connect(&connect).accepted().0;
            client.subscribe(&["before/#", "$share/g/before/#", "chat/ann"]);
            client
        });
    offline.disconnect();
    broker.rest.wait_offline("offline");

    broker.reload(&[("before", "after"), ("disconnect", "drop")], "configuration reloaded");
    assert!(!broker.log().contains("need a restart"));
    let id = clean.send_publish(&ciqadamq_tests::mqtt::Publish::new("before", "x", 1));
    assert_eq!(clean.expect_ack(4, id), 0x87);
    assert!(!clean.may_subscribe("before/#") && clean.may_subscribe("after/#"));
    let mut backend = broker.client(&root, Version::V5, "backend");
    backend.publish_ok("before/x", "forbidden", 1);
    backend.publish_ok("chat/ann", "allowed", 1);
    for mut client in [clean, online, broker.connect(&persistent("offline")).accepted().0] {
        assert_eq!(client.message().text(), "allowed");
    }
}

#[test]
fn a_stricter_acl_withholds_the_queued_messages_that_it_forbids() {
    let broker = Broker::start(BrokerOptions::new().set("acl.fanout_prefixes", ["internal"]));
    let (ann, root) = (broker.user("ann"), broker.superuser("root"));
    let phone = ann.connect(Version::V5, "phone").persistent(600);
    let mut offline = broker.connect(&phone).accepted().0;
    offline.subscribe(&["internal/#", "chat/ann"]);
    offline.disconnect();
    broker.rest.wait_offline("phone");
    // This client takes one message at a time, so the others wait in its queue.
    let tablet = ann.connect(Version::V5, "tablet").persistent(600).receive_maximum(1);
    let mut slow = broker.connect(&tablet).accepted().0;
    slow.subscribe(&["internal/#", "chat/ann"]);
    let mut backend = broker.client(&root, Version::V5, "backend");
    for (topic, text) in [("chat/ann", "first"), ("internal/x", "forbidden"), ("chat/ann", "last")] {
        backend.publish_ok(topic, text, 1);
    }

    broker.reload(&[("\"internal\"", "\"news\"")], "configuration reloaded");
    for mut client in [slow, broker.connect(&phone).accepted().0] {
        client.expect("chat/ann", "first");
        client.expect("chat/ann", "last");
    }
}

#[test]
fn a_bad_file_changes_nothing_and_a_good_one_names_the_keys_that_need_a_restart() {
    let broker = Broker::start(BrokerOptions::new().set("log", "info").set("mqtt.max_mqueue_len", 77));
    broker
        .reload(&[("\"info\"", "\"info,ciqadamq_rest=debug\""), ("len = 77", "len = 0")], "configuration not reloaded");
    assert!(
        broker.is_ready() && broker.log().contains("mqtt.max_mqueue_len") && !broker.log().contains("REST request")
    );

    let token = random_token();
    broker.reload(&[("len = 0", "len = 78"), (&broker.rest.token, &token)], "\"mqtt.max_mqueue_len, api.token\"");
    broker.expect_log("REST request", || assert_eq!(broker.rest.get("/api/v1/users").status, 200));
    assert!(!broker.log().contains(&token));
}

#[test]
fn status_names_the_keys_that_wait_for_a_restart_until_they_are_undone_or_applied() {
    let preset = BrokerOptions::new().set("preset.name", "chat").set("preset.memory", "1GB").set("preset.disk", "50GB");
    let mut broker = Broker::start(preset.set("cluster.version_max", 9));
    broker.reload(&[("1GB", "2GB"), ("version_max = 9", "version_max = 10")], "configuration reloaded");
    let status = broker.cli("status", 1);
    assert!(status.contains("need a restart: ") && status.contains("[warning]"), "{status}");
    assert!(status.contains("mqtt.msg_max_msgs") && status.contains("cluster.version_max"), "{status}");

    broker.reload(&[("2GB", "1GB"), ("version_max = 10", "version_max = 9")], "configuration reloaded");
    let status = broker.cli("status", 1);
    assert!(status.contains("below cluster version 10") && !status.contains("need a restart"), "{status}");

    broker.set("cluster.version_max", 10);
    broker.set("preset.memory", "2GB");
    broker.restart();
    assert_eq!(broker.cli("status", 0).trim(), "no problems");
}

#[test]
fn health_reports_the_running_broker_and_a_failed_reload_is_a_metric_and_a_problem() {
    let mut broker = Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 77));
    let good = fs::read_to_string(broker.config()).unwrap();
    let config = broker.config().display().to_string();
    let health = |broker: &Broker| broker.run(&["health", "--ready", "--config", &config]);
    let failed = |broker: &Broker| broker.rest.metric("ciqadamq_config_reload_failed", &[]);
    let [unused] = free_addresses();
    let (old_addr, new_addr) = (broker.rest.addr.to_string(), unused.to_string());
    for (old, new, is_valid) in [
        ("max_mqueue_len", "max_mqueue_length", false),
        ("len = 77", "len = \"77", false),
        ("\naddr =", "\nadr =", false),
        ("[api]", "[ap]", false),
        (old_addr.as_str(), new_addr.as_str(), true),
    ] {
        fs::write(broker.config(), &good).unwrap();
        broker.reload(&[(old, new)], if is_valid { "configuration reloaded" } else { "configuration not reloaded" });
        assert_eq!(failed(&broker), if is_valid { 0.0 } else { 1.0 }, "{new}");
        let problems = broker.rest.get("/api/v1/problems").json()["problems"].take();
        let [problem] = problems.as_array().unwrap().as_slice() else { panic!("{problems}") };
        let cause = problem["cause"].as_str().unwrap();
        let is_listed = (cause.contains("the last reload failed"), cause.contains("need a restart: api.addr"));
        assert_eq!(is_listed, (!is_valid, is_valid), "{problem}");
        let output = health(&broker);
        assert!(output.status.success() && output.stdout.starts_with(b"ready\n"), "{new}: {output:?}");
        assert_eq!(output.stderr.starts_with(b"warning: "), !is_valid, "{new}: {output:?}");
    }
    fs::write(broker.config(), good.replace("max_mqueue_len", "max_mqueue_length")).unwrap();
    broker.sigterm();
    assert_eq!(health(&broker).status.code(), Some(3));
}
