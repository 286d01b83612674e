//! `ciqadamq import rabbitmq`, and what becomes of an imported user.

use std::thread;

use ciqadamq_tests::rabbitmq::{allows, compatible, definitions, import, login, try_import};
use ciqadamq_tests::{Broker, Connect, Version, eventually};
use serde_json::{Value, json};

use super::narrowed;
use super::recordings::DEFINITIONS;

fn device() -> Value {
    definitions([("device", "^status$", r"^chat\.u1\.")])
}

/// The native ACL would give the opposite of the last three verdicts.
#[track_caller]
fn assert_device_rights(broker: &Broker, connect: &Connect) {
    let actions =
        [("subscribe", "chat/u1/#"), ("publish", "status"), ("subscribe", "fanout/#"), ("publish", "updates")];
    assert_eq!(
        actions.map(|(action, topic)| allows(broker.tcp, connect, action, topic, 1)),
        [true, true, false, false]
    );
}

#[test]
fn a_second_import_keeps_the_upgraded_hash_and_the_session() {
    let broker = Broker::start_default();
    assert_eq!(import(&broker, &device(), &[])["created"], 1);
    assert_eq!(broker.connect(&login("device", "phone").login("device", "wrong")).refused(), 0x86);
    let mut phone = broker.connect(&login("device", "phone")).accepted().0;
    let is_upgraded = |users: &Value| users[0]["password_hash"].as_str().unwrap().starts_with("$argon2id$");
    let upgraded = eventually("the hash is upgraded", || Some(broker.rest.stored_users()).filter(is_upgraded));
    assert_eq!(import(&broker, &device(), &[])["unchanged"], 1);
    assert_eq!(broker.rest.stored_users(), upgraded);
    phone.publish_ok("status", "still here", 1);
    assert_device_rights(&broker, &login("device", "other"));

    assert_eq!(import(&broker, &definitions([("device", "^status$", r"^chat\.u1\.m$")]), &[])["updated"], 1);
    phone.expect_closed();
}

#[test]
fn permissions_survive_a_backup_a_new_password_and_a_crash() {
    let (source, mut broker) = (Broker::start_default(), Broker::start_default());
    import(&source, &device(), &[]);
    let restore = json!({"op": "upsert", "user": source.rest.stored_users()[0]});
    assert_eq!(broker.rest.post("/internal/replicate", &restore).status, 204);
    assert_device_rights(&broker, &login("device", "phone"));
    broker.rest.change_user("device", &json!({"password": "new"}));
    broker.kill9();
    broker.start_again();
    assert_device_rights(&broker, &login("device", "phone").login("device", "new"));
}

#[test]
fn a_partial_import_is_completed_and_missing_users_are_reported() {
    let broker = Broker::start_default();
    let users = |range: std::ops::Range<u32>| definitions(range.map(|n| (format!("user{n}"), "", "")));
    import(&broker, &users(0..300), &[]);
    let report = import(&broker, &users(1..1100), &[]);
    assert!(report["unchanged"] == 299 && report["created"] == 800, "{report}");
    assert_eq!(report["findings"][0]["user"], "user0");
}

#[test]
fn a_dry_run_reports_what_is_left_behind_and_changes_nothing() {
    let broker = Broker::start_default();
    let mut file: Value = serde_json::from_str(DEFINITIONS).unwrap();
    file["bindings"][0]["destination"] = "archive".into();
    // As PowerShell redirects it.
    let utf16: Vec<u8> = format!("\u{feff}{file:#}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let report = String::from_utf8(try_import(&broker, utf16, &["--dry-run"]).stdout).unwrap();
    for part in ["half-made", "--unrestricted", "  - archive", "staging", "secs = 1200", "19 created"] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert_eq!(broker.rest.stored_users(), json!([]));
}

#[test]
fn the_import_and_status_ask_to_trust_a_backend_that_reads_over_mqtt() {
    let mut broker = Broker::start_default();
    let file = definitions([("backend", ".*", ".*"), ("device", "^chatsync$", r"^chat\.u1\.")]);
    let report = String::from_utf8(try_import(&broker, file.to_string(), &[]).stdout).unwrap();
    assert!(report.contains(r#"limits.trusted_users = ["backend"]"#), "{report}");

    let read = |broker: &Broker| {
        let mut backend = broker.connect(&login("backend", "worker").persistent(600)).accepted().0;
        backend.subscribe(&["chatsync", "$share/workers/updates"]);
        broker.rest.get("/api/v1/problems").json()["problems"].take()
    };
    let problems = read(&broker);
    let rows = problems.as_array().unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| &row["name"])), ["worker", "workers/updates"], "{problems}");
    for row in rows {
        assert_eq!(row["kind"], "untrusted_reader");
        assert!(row["remedy"].as_str().unwrap().contains(r#""backend" to limits.trusted_users"#), "{row}");
    }

    broker.set("limits.trusted_users", ["backend"]);
    broker.restart();
    assert_eq!(read(&broker), json!([]));
}

#[test]
fn a_bad_file_is_named_by_place_and_changes_nothing() {
    let broker = Broker::start_default();
    let with = |pointer: &str, value: Value| {
        let mut file = definitions([("a", "", ""), ("b", "", ".*")]);
        *file.pointer_mut(pointer).unwrap() = value;
        file.to_string()
    };
    for (file, args, place) in [
        ("{\n\"users\": [".into(), &[][..], "line 2"),
        (with("/users", json!([])), &[], "export the whole broker"),
        (with("/users/1/password_hash", json!("TOP_SECRET")), &[], "users[1].password_hash"),
        (with("/permissions/1/user", json!("nobody")), &[], "permissions[1].user"),
        (with("/topic_permissions/1/read", json!(7)), &[], "topic_permissions[1].read"),
        (with("/topic_permissions/1/user", json!("a")), &[], "topic_permissions[1].user"),
        (device().to_string(), &["--vhost", "typo"], "no vhost \"typo\""),
        (device().to_string(), &["--unrestricted", "typo"], "no user \"typo\""),
        (device().to_string(), &["--userid-pattern", "u1"], "capture group"),
    ] {
        let output = try_import(&broker, file, args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(place) && !error.contains("SECRET"), "{error}");
    }
    assert_eq!(broker.rest.stored_users(), json!([]));
}

#[test]
fn a_native_user_and_an_unusable_regex_are_reported() {
    let broker = Broker::start_default();
    let native = broker.user("ua");
    let report = import(&broker, &definitions([(&*native.username, ".*", ".*"), ("odd", ".*", ".*|(")]), &[]);
    assert_eq!(narrowed(&report), ["odd", &native.username].into());
    assert!(!broker.client(&native, Version::V5, "native").may_subscribe("#"));
    assert!(!broker.connect(&login("odd", "odd")).accepted().0.may_subscribe("#"));
}

#[test]
fn a_broker_takes_one_vhost() {
    let broker = Broker::start(compatible());
    import(&broker, DEFINITIONS, &["--vhost", "staging", "--userid-pattern", r"\.([0-9a-f]{4})"]);
    assert_eq!(broker.rest.get("/api/v1/users/stager").json()["userid"], "82bd");
    for (name, is_accepted) in [("staging:provisioner", true), ("/:provisioner", false), ("provisioner", false)] {
        assert_eq!(broker.connect(&login(name, name)).is_accepted(), is_accepted, "{name}");
    }
    assert!(String::from_utf8_lossy(&try_import(&broker, DEFINITIONS, &[]).stderr).contains("one broker per vhost"));
}

#[test]
fn acl_check_names_the_regex_that_decided() {
    let broker = Broker::start_default();
    import(&broker, DEFINITIONS, &["--unrestricted", "provisioner"]);
    for (user, action, topic, allowed, rule, reason) in [
        ("sensor-gw", "publish", "cmd/blink", true, "topic_write", r"^cmd\.(?!reboot)"),
        ("sensor-gw", "subscribe", "#", false, "topic_read", "^sensors"),
        ("amqp-worker", "subscribe", "#", false, "queue_configure", "^jobs"),
        ("half-made", "publish", "updates", false, "no_topic_permissions", "no topic permissions"),
        ("provisioner", "subscribe", "#", true, "unrestricted", "--unrestricted"),
        ("backend", "subscribe", "$SYS/#", false, "reserved", "reserved"),
    ] {
        let verdict =
            broker.rest.post("/api/v1/acl/check", &json!({"username": user, "action": action, "topic": topic})).json();
        assert!(verdict["allowed"] == allowed && verdict["rule"] == rule, "{user}: {verdict}");
        assert!(verdict["reason"].as_str().unwrap().contains(reason), "{verdict}");
    }
}

#[test]
fn acl_check_agrees_with_the_broker_on_the_topics_of_events() {
    let broker = Broker::start_default();
    import(&broker, &definitions([("backend", ".*", ".*")]), &[]);
    for is_superuser in [false, true] {
        broker.rest.change_user("backend", &json!({"superuser": is_superuser}));
        for (action, topic, is_event) in [
            ("subscribe", "$events/#", true),
            ("subscribe", "$share/push/$events/offline/+", true),
            ("publish", "$events/presence/u1", true),
            ("subscribe", "$events/dropped/u1", true),
            ("publish", "$events/delivered/u1", true),
            ("publish", "$events.delivered.u1", true),
            ("subscribe", "$events/other", false),
        ] {
            let question = json!({"username": "backend", "action": action, "topic": topic});
            let allowed = is_superuser || !is_event;
            assert_eq!(broker.rest.post("/api/v1/acl/check", &question).json()["allowed"], allowed, "{topic}");
            assert_eq!(allows(broker.tcp, &login("backend", "backend"), action, topic, 1), allowed, "{topic}");
        }
    }
}

#[test]
fn concurrent_logins_stay_within_the_connection_limit() {
    let (broker, mut file) = (Broker::start_default(), device());
    file["users"][0]["limits"] = json!({"max-connections": 2});
    import(&broker, &file, &[]);
    let connect = |n: u8| broker.connect(&login("device", &format!("c{n}")).persistent(60));
    let answers = thread::scope(|scope| {
        [1, 2, 3, 4, 5, 6].map(|n| scope.spawn(move || connect(n))).map(|login| login.join().unwrap())
    });
    let (mut accepted, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(|answer| answer.is_accepted());
    assert_eq!(refused.into_iter().map(|answer| answer.refused()).collect::<Vec<_>>(), [0x97; 4]);
    assert_eq!(broker.connect(&Connect { version: Version::V311, ..login("device", "old") }).refused(), 5);
    accepted.remove(0).accepted().0.disconnect();
    eventually("an offline session does not count", || connect(7).is_accepted().then_some(()));
}

#[test]
fn a_login_with_fewer_rights_does_not_inherit_a_session_of_its_userid() {
    let broker = Broker::start_default();
    let (narrow, wide) = (r"^chat\.u1\.", r"^(chat\.u1|staff)\.");
    import(&broker, &definitions([("first", "", wide), ("second", "", wide), ("third", "", narrow)]), &[]);
    for (user, resumes) in [("first", false), ("second", true), ("third", false)] {
        assert_eq!(
            broker.connect(&login(user, "phone").persistent(60)).accepted().1.session_present,
            resumes,
            "{user}"
        );
    }
}

#[test]
fn the_report_explains_a_lost_vhost_limit() {
    let (broker, mut file) = (Broker::start_default(), device());
    for (value, advice) in
        [(json!({"max-connections": 0}), "here they can connect"), (json!([["max-connections", 50]]), "50 connections")]
    {
        file["parameters"] = json!([{"vhost": "/", "component": "vhost-limits", "name": "limits", "value": value}]);
        let notes = import(&broker, &file, &["--dry-run"])["notes"].to_string();
        assert!(notes.contains(advice), "{notes}");
    }
}

#[test]
fn the_report_says_that_a_skipped_user_keeps_its_old_rights() {
    let (broker, mut file) = (Broker::start_default(), definitions([("device", "", "")]));
    import(&broker, &device(), &[]);
    file["users"][0] = json!({"name": "device", "password": "x".repeat(65_536)});
    let findings = import(&broker, &file, &[])["findings"].to_string();
    assert!(findings.contains("keeps its old password and permissions"), "{findings}");
    assert_device_rights(&broker, &login("device", "phone"));
}
