//! configs/chat.toml keeps sessions and messages for 30 days.

use std::fs;

use ciqadamq_tests::programs::text;
use ciqadamq_tests::{Broker, BrokerOptions, Version, command};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../configs/chat.toml");
const DAYS_30: i64 = 30 * 24 * 3600;

#[test]
fn the_chat_sample_keeps_sessions_and_messages_for_30_days() {
    let mut broker = Broker::start(BrokerOptions::chat());
    let user = broker.user("ua");
    let devices = [Version::V311, Version::V5].map(|version| {
        let client_id = format!("{version:?}");
        let connect = user.connect(version, &client_id).persistent(u32::MAX);
        let (mut device, _) = broker.connect(&connect).accepted();
        device.subscribe(&["chat/ua/#"]);
        device.publish_ok("chatsync/ua", "allowed", 1);
        device.disconnect();
        broker.rest.wait_offline(&client_id);
        (client_id, connect)
    });
    broker.client(&broker.superuser("root"), Version::V311, "backend").publish_ok("chat/ua/m", "kept", 1);
    broker.restart();

    for (client_id, connect) in devices {
        let session = broker.rest.session(&client_id).unwrap();
        assert_eq!(session["session_expiry_secs"], DAYS_30);
        let lifetime = session["expires_at"].as_i64().unwrap() - session["disconnected_at"].as_i64().unwrap();
        assert_eq!(lifetime, DAYS_30 * 1000);
        let queue = broker.rest.get(&format!("/api/v1/sessions/{client_id}/messages")).json();
        let [expires_at, published_at] =
            ["expires_at", "published_at"].map(|key| queue["messages"][0][key].as_i64().unwrap());
        // The expiry counts from the commit.
        assert!((expires_at - published_at - DAYS_30 * 1000).abs() < 60_000, "{queue}");
        broker.connect(&connect).accepted().0.expect("chat/ua/m", "kept");
    }
}

#[test]
fn the_chat_sample_allows_each_topic_that_is_allowed_by_default() {
    let broker = Broker::start(BrokerOptions::chat());
    let mut watcher = broker.watch();
    let mut app = broker.client(&broker.user("ua"), Version::V311, "app");
    for topic in ["chatsync", "updates"] {
        app.publish_ok(topic, "hello", 1);
        watcher.expect(topic, "hello");
    }
}

#[test]
fn check_config_points_out_messages_that_expire_early() {
    let dir = tempfile::tempdir().unwrap();
    let check = |file: &str| {
        let output = command(dir.path()).args(["check-config", "--config", file]).output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
        text(&output)
    };
    assert!(!check(SAMPLE).contains("warning"));
    let forgetful = fs::read_to_string(SAMPLE).unwrap().replace("message_expiry_secs", "#message_expiry_secs");
    fs::write(dir.path().join("forgetful.toml"), forgetful).unwrap();
    assert!(check("forgetful.toml").contains("messages expire after 20m, but offline sessions last up to 30d"));
}
