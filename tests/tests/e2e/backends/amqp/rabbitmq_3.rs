//! A site that comes from RabbitMQ 3. `cargo xtask rabbitmq --server-3` runs [`CASES`] against that version.

use ciqadamq_tests::amqp::{Message, Queue};
use ciqadamq_tests::rabbitmq::{Site, definitions, import};
use ciqadamq_tests::{BrokerOptions, eventually};
use serde_json::{Value, json};

use super::Case;
use super::dead_letters::{dead_lettering, death, deaths};
use super::policies::expect_policy;
use super::retries::check_no_delivery_limit;

pub const CASES: [Case; 3] = [
    ("policies", a_policy_applies_only_to_the_type_of_queue_that_its_keys_are_for),
    ("delivery limit", |site| check_no_delivery_limit(site, &Queue::quorum("patient"))),
    ("x-death", a_republished_x_death_counts_up),
];

fn sample() -> BrokerOptions {
    BrokerOptions::new().set_all(include_str!("../../../../../configs/rabbitmq.toml"))
}

fn policy(name: &str, pattern: &str, priority: i64, definition: Value) -> Value {
    json!({"vhost": "/", "name": name, "pattern": pattern, "apply-to": "all", "priority": priority, "definition": definition})
}

#[test]
fn the_guides_settings_behave_like_rabbitmq_3() {
    let guide = include_str!("../../../../../docs/migrate-rabbitmq.md");
    let (_, section) = guide.split_once("## RabbitMQ 3").unwrap();
    let (settings, _) = section.split_once("```toml\n").unwrap().1.split_once("```").unwrap();
    let (broker, site) = Site::start(sample().set_all(settings));
    for (name, case) in CASES {
        println!("{name}");
        case(&site);
    }
    let mut file = definitions([("device", "", "")]);
    file["rabbit_version"] = "3.13.7".into();
    assert!(!import(&broker, &file, &["--dry-run"])["notes"].to_string().contains("RabbitMQ 3"));
}

#[test]
fn the_report_says_what_follows_from_each_change_of_a_policy() {
    let (broker, site) = Site::start(sample());
    let mut file = definitions([("device", "", "")]);
    file["rabbit_version"] = "3.13.7".into();
    let unknown = json!({"of-a-plugin": 1, "max-length": 1, "delivery-limit": 1, "dead-letter-exchange": "dead"});
    let of_events = json!({"dead-letter-exchange": "dead", "dead-letter-routing-key": "$events.presence.u1"});
    file["policies"] = json!([
        policy("mirror", "^a", 0, json!({"ha-mode": "all"})),
        policy("full", "^b", 0, json!({"overflow": "reject-publish-dlx"})),
        policy("unknown", "^c", 0, unknown),
        policy("events", "^d", 0, of_events),
    ]);
    let notes = import(&broker, &file, &[])["notes"].to_string();
    for consequence in [
        "quorum_delivery_limit = 0",
        "count_republished_deaths = true",
        "does not apply to quorum queues",
        "does not dead-letter them",
        "queues can grow",
        "loses its dead-letter exchange",
    ] {
        assert!(notes.contains(consequence), "{consequence}: {notes}");
    }
    let stored = |name: &str| site.api.ok("GET", &format!("policies/%2F/{name}"), &Value::Null)["definition"].take();
    assert_eq!(stored("unknown"), json!({"delivery-limit": -1, "dead-letter-exchange": "dead"}));
    assert_eq!(stored("events"), json!({}));
    assert_eq!(import(&broker, &file, &[])["policies"]["unchanged"], 4);
}

fn a_policy_applies_only_to_the_type_of_queue_that_its_keys_are_for(site: &Site) {
    let policies = [
        policy("mirror", "^orders", 1, json!({"ha-mode": "all", "ha-sync-mode": "automatic", "max-length": 2})),
        policy("retry", "^orders", 0, json!({"dead-letter-exchange": "failed"})),
        policy("leader", "^jobs", 1, json!({"queue-leader-locator": "balanced", "max-length": 2})),
        policy("rest", "^jobs", 0, json!({"message-ttl": 600_000})),
    ];
    site.api.ok("POST", "definitions", &json!({"rabbit_version": "3.13.7", "policies": policies}));
    let backend = &mut site.backend();
    for (queue, policy, kept) in [
        (Queue::quorum("orders-quorum"), "retry", 6),
        (Queue::durable("orders-classic"), "mirror", 2),
        (Queue::quorum("jobs-quorum"), "leader", 2),
        (Queue::durable("jobs-classic"), "rest", 6),
    ] {
        backend.declare(&queue).unwrap();
        expect_policy(site, &queue.name, policy);
        backend.fill(&queue.name, &["job"; 6]);
        assert_eq!(backend.drain(&queue.name).len(), kept, "{}", queue.name);
    }
}

fn a_republished_x_death_counts_up(site: &Site) {
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("work")).unwrap();
    for delay in ["short", "long"] {
        backend.declare(&dead_lettering(Queue::durable(delay).with("x-message-ttl", 10), "work")).unwrap();
    }
    let mut job = Message::direct("work", "job");
    let expired = |queue: &str, count: i64| death(queue, "expired", count, "", queue);
    for (delay, expected) in [
        ("short", vec![expired("short", 1)]),
        ("short", vec![expired("short", 2)]),
        ("short", vec![expired("short", 3)]),
        ("long", vec![expired("long", 1), expired("short", 3)]),
    ] {
        backend.publish(&Message { key: delay.into(), ..job }).unwrap();
        job = eventually("the job is due", || backend.get("work", true).unwrap()).message;
        assert_eq!(deaths(&job), expected);
        assert_eq!(job.properties.headers["x-first-death-queue"], "short".into());
    }
}
