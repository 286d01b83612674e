//! The audit log: changes and refusals as structured events with stable names.

use std::collections::BTreeSet;

use ciqadamq_tests::audit::documented;
use ciqadamq_tests::mqtt::{Answer, Publish};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, WAIT, eventually, request};
use serde_json::json;

/// Events that a single broker with one configuration cannot cause. The modules `clustering::nodes`,
/// `access::access_rule`, `access::scopes`, `backends::amqp`, `migrations::rabbitmq` and
/// `admin::operations::amqp_queues` test them.
const ELSEWHERE: [&str; 9] = [
    "amqp_refused",
    "delayed_cancelled",
    "exchange_changed",
    "member_added",
    "member_removed",
    "policy_changed",
    "queue_changed",
    "request_forbidden",
    "subscription_withdrawn",
];

/// Causes every audit event except those in `ELSEWHERE`.
fn cause_all(broker: &Broker) {
    let root = broker.superuser("root");
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    broker.rest.change_user("ub-token", &json!({"admin": true}));
    // Events about logins and sessions.
    broker.connect(&Connect::new(Version::V5, Link::Tcp, "guess").login("ua-token", "guess")).refused();
    broker.connect(&ua.connect(Version::V5, &"x".repeat(60_000))).refused();
    broker.connect(&ub.connect(Version::V5, "evicted").persistent(600)).accepted().0.disconnect();
    broker.rest.wait_offline("evicted");
    broker.client(&root, Version::V5, "malformed").publish(&Publish::new("a/#", "wildcard", 1));
    let many: Vec<_> = (0..30).map(|n| broker.client(&ub, Version::V5, &format!("many{n}"))).collect();
    broker.connect(&ub.connect(Version::V5, "one too many")).refused();
    drop(many);
    broker.rest.wait_gone("many0");
    let mut kept = broker.client(&ua, Version::V5, "kept");
    // Events about the ACL.
    kept.may_subscribe("#");
    kept.publish(&Publish::new("chat/ub/x", "forged", 1));
    // A message and a Will of users who are deleted.
    kept.publish(&Publish::new("chatsync", "kept", 1).retained());
    kept.disconnect();
    broker.rest.wait_gone("kept");
    let willing = ub.connect(Version::V5, "willing").will(Publish::new("updates", "never", 1));
    let _willing = eventually("there is room again", || match broker.connect(&willing) {
        Answer::Accepted(client, _) => Some(client),
        _ => None,
    });
    broker.rest.delete_user("ub-token");
    broker.rest.delete_user("ua-token");
    // A client that does not read.
    let mut slow = broker.client(&root, Version::V5, "slow");
    slow.try_subscribe(&[("fast/#", 0)]);
    let mut backend = broker.client(&root, Version::V5, "backend");
    let payload = "x".repeat(20_000);
    eventually("the slow client is closed", || {
        for _ in 0..300 {
            backend.publish_ok("fast/x", &payload, 0);
        }
        backend.ping();
        (broker.rest.metric("ciqadamq_auth_laggards_closed_total", &[]) > 0.0).then_some(())
    });
    // Events about the REST API.
    let _ended = broker.client(&root, Version::V5, "ended");
    assert_eq!(broker.rest.get("/api/v1/sessions/ended/messages?payloads=true").status, 200);
    assert_eq!(broker.rest.delete("/api/v1/sessions/ended/messages").status, 200);
    assert_eq!(broker.rest.delete("/api/v1/sessions/ended").status, 204);
    assert_eq!(broker.rest.call("PUT", "/api/v1/groups/workers%2Funused", None).status, 201);
    assert_eq!(
        broker.rest.post("/api/v1/publish", &json!({"topic": "state", "payload": "on", "retain": true})).status,
        200
    );
    assert_eq!(broker.rest.get("/api/v1/retained/state").status, 200);
    assert_eq!(broker.rest.delete("/api/v1/retained/state").status, 204);
    assert_eq!(broker.rest.call("POST", "/api/v1/userids/nobody/logout", None).status, 200);
    assert_eq!(broker.rest.get("/internal/users-full").status, 200);
    let put = json!({"op": "upsert", "user": {"username": "moved", "userid": "moved",
        "password_hash": "$argon2id$v=19$m=64,t=1,p=1$c29tZXNhbHRzb21lc2FsdA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}});
    let response = broker.rest.post("/internal/replicate", &put);
    assert_eq!(response.status, 204, "{}", response.text());
    for _ in 0..30 {
        request(broker.rest.addr, "GET", "/api/v1/users", &[("Authorization", "Bearer guess")], None).unwrap();
    }
    // Two users claim one client id at the same moment. The race is rare, and has its own test too.
    race(broker);
}

fn race(broker: &Broker) {
    let accounts = [broker.user("uc"), broker.user("ud")];
    for round in 0..100 {
        // With forty CONNECTs in flight, some pairs are authenticated at about the same moment.
        let mut all: Vec<_> = (0..40)
            .map(|n| {
                let connect = accounts[n % 2].connect(Version::V5, &format!("dev{round}-{}", n / 2));
                (ciqadamq_tests::Client::open(&connect, broker.tcp).unwrap(), connect.encode())
            })
            .collect();
        for (client, packet) in &mut all {
            client.send(packet);
        }
        for (client, _) in all {
            if let Answer::Accepted(client, _) = client.connack() {
                client.cut();
            }
        }
        if broker.rest.metric("ciqadamq_auth_client_id_contested_total", &[]) > 0.0 {
            return;
        }
    }
    panic!("the guard had nothing to do");
}

#[test]
fn every_documented_event_occurs_with_its_fields_and_no_other_does() {
    let options = BrokerOptions::new()
        .args(&["--log-format", "json"])
        .set("limits.sessions_per_user", 30)
        .set("auth.cache_ttl_secs", 0)
        .set("auth.hash_concurrency", 40)
        .set("auth.argon2.m_cost", 256)
        .set("limits.lag_secs", 1)
        .set("acl.on_deny", "drop");
    let broker = Broker::start(options);
    cause_all(&broker);
    let documented = documented();
    assert!(documented.len() > 10, "{documented:?}");
    let names = documented.iter().map(|(name, _)| name.as_str()).filter(|name| !ELSEWHERE.contains(name));
    let names: BTreeSet<&str> = names.collect();
    let begun = std::time::Instant::now();
    loop {
        let seen: BTreeSet<String> =
            broker.audit_events().iter().map(|event| event["event"].as_str().unwrap_or_default().to_owned()).collect();
        let missing: Vec<_> = names.iter().filter(|name| !seen.contains(**name)).collect();
        if missing.is_empty() {
            let unknown: Vec<_> = seen.iter().filter(|name| !names.contains(name.as_str())).collect();
            assert!(unknown.is_empty(), "not documented: {unknown:?}");
            break;
        }
        assert!(begun.elapsed() < WAIT, "did not occur: {missing:?}");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    let all = broker.audit_events();
    for (name, fields) in &documented {
        for event in all.iter().filter(|event| event["event"] == name.as_str()) {
            for field in fields {
                assert!(!event[field.as_str()].is_null(), "{name} has no `{field}`: {event}");
            }
        }
    }
    // No log line of any level may contain a secret.
    let log = broker.log();
    assert!(!log.contains(&broker.rest.token) && !log.contains("argon2id$"), "a secret is in the log");
}

#[test]
fn a_client_id_cannot_write_lines_of_its_own_into_the_log() {
    let broker = Broker::start_default();
    let ua = broker.user("ua");
    let forged = "x\n2026-01-01T00:00:00Z ERROR forged \u{1b}[2J";
    let mut phone = broker.client(&ua, Version::V5, forged);
    assert!(!phone.may_subscribe("#"));
    let log = broker.log();
    assert!(log.contains("subscribe_refused"), "{log}");
    assert!(
        !log.contains('\u{1b}')
            && !log.lines().any(|line| line.contains("Z ERROR forged") && line.starts_with("2026-01-01")),
        "{log}"
    );
}
