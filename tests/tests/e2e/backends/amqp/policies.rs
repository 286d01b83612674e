//! What policies do to queues and exchanges.

use ciqadamq_tests::amqp::{Confirm, Exchange, Message, Queue, table};
use ciqadamq_tests::eventually;
use ciqadamq_tests::rabbitmq::Site;
use serde_json::{Value, json};

use super::dead_letters::{dead_lettering, death, deaths, reject_next};

shared_story![
    policies_behave_as_in_rabbitmq:
    an_imported_policy_dead_letters_for_existing_and_later_queues,
    only_the_best_policy_that_fits_applies,
    the_lowest_limit_and_the_declared_target_count,
    a_declared_overflow_counts_only_in_a_classic_queue,
    a_policy_gives_exchanges_an_alternate,
    an_invalid_policy_gets_400,
    an_imported_reject_publish_dlx_keeps_the_oldest_messages,
];

fn set(site: &Site, name: &str, definition: Value) {
    site.api.ok(
        "PUT",
        &format!("policies/%2F/{name}"),
        &json!({"pattern": format!("^{name}"), "definition": definition}),
    );
}

#[track_caller]
pub fn expect_policy(site: &Site, queue: &str, policy: &str) {
    let shown = || site.api.ok("GET", &format!("queues/%2F/{queue}"), &Value::Null);
    eventually(&format!("{queue} has the policy {policy}"), || (shown()["policy"] == policy).then_some(()));
}

fn an_imported_policy_dead_letters_for_existing_and_later_queues(site: &Site) {
    let backend = &mut site.backend();
    backend.create_exchange(&Exchange::new("by-policy", "fanout")).unwrap();
    let dead = backend.declare_bound(&Queue::exclusive(""), &[]);
    backend.bind_to("by-policy", &dead, "").unwrap();
    backend.consume(&dead).unwrap();
    backend.declare_bound(&Queue::durable("governed-old"), &["governed.*"]);
    backend.fill("governed-old", &["job"]);
    site.device("phone").publish_ok("governed/u1", "job", 1);

    let policy = json!({
        "vhost": "/", "name": "governed", "pattern": "^governed-", "apply-to": "queues", "priority": 0,
        "definition": {"dead-letter-exchange": "by-policy"},
    });
    assert_eq!(site.api.call("POST", "definitions", &json!({"policies": [policy]})).status, 204);
    assert_eq!(site.api.ok("GET", "policies/%2F/governed", &Value::Null), policy);
    backend.declare(&Queue::durable("governed-old")).unwrap();
    backend.declare(&Queue::durable("governed-new")).unwrap();
    backend.fill("governed-new", &["job"]);
    for (queue, exchange, key) in [
        ("governed-old", "", "governed-old"),
        ("governed-old", "amq.topic", "governed.u1"),
        ("governed-new", "", "governed-new"),
    ] {
        reject_next(backend, queue, false);
        let letter = backend.delivery().message;
        assert_eq!((&*letter.key, deaths(&letter)), (key, vec![death(queue, "rejected", 1, exchange, key)]));
    }
}

fn only_the_best_policy_that_fits_applies(site: &Site) {
    for (name, priority, scope, definition) in [
        ("low", -1, "all", json!({"max-length": 1})),
        ("high", 1, "classic_queues", json!({"message-ttl": 600_000})),
        ("returns", 2, "queues", json!({"delivery-limit": 3})),
        ("exchanges", 3, "exchanges", json!({"max-length": 1})),
    ] {
        let policy =
            json!({"pattern": "choos(?=y)", "apply-to": scope, "priority": priority, "definition": definition});
        assert_eq!(site.api.call("PUT", &format!("policies/%2F/{name}"), &policy).status, 201);
    }
    let backend = &mut site.backend();
    for (queue, policy) in [(Queue::durable("a-choosy"), "high"), (Queue::quorum("b-choosy"), "returns")] {
        backend.declare(&queue).unwrap();
        expect_policy(site, &queue.name, policy);
    }
    backend.fill("a-choosy", &["1", "2", "3"]);
    assert_eq!(backend.inspect("a-choosy").unwrap().messages, 3);
    assert_eq!([(); 2].map(|()| site.api.call("DELETE", "policies/%2F/high", &Value::Null).status), [204, 404]);
    assert_eq!(backend.drain("a-choosy"), ["3"]);
}

fn the_lowest_limit_and_the_declared_target_count(site: &Site) {
    set(site, "capped", json!({"max-length": 3, "dead-letter-exchange": "missing", "dead-letter-routing-key": "x"}));
    for (name, max) in [("capped-guarded", 2), ("capped-long", 4)] {
        let policy = json!({"pattern": name, "apply-to": "queues", "definition": {"max-length": max}});
        site.api.ok("PUT", &format!("operator-policies/%2F/{name}"), &policy);
    }
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("spilled")).unwrap();
    for (name, declared, kept) in [("capped-short", 1, 1), ("capped-long", 9, 3), ("capped-guarded", 9, 2)] {
        backend.declare(&dead_lettering(Queue::durable(name).with("x-max-length", declared), "spilled")).unwrap();
        backend.fill(name, &["job"; 5]);
        assert_eq!(backend.drain(name).len(), kept, "{name}");
    }
    eventually("the others are dead letters", || (backend.inspect("spilled").unwrap().messages == 9).then_some(()));
}

fn a_declared_overflow_counts_only_in_a_classic_queue(site: &Site) {
    set(site, "strict", json!({"max-length": 1, "overflow": "reject-publish"}));
    for (queue, takes_all) in [
        (Queue::durable("strict-silent"), false),
        (Queue::durable("strict-classic").with("x-overflow", "drop-head"), true),
        (Queue::quorum("strict-quorum").with("x-overflow", "drop-head"), false),
    ] {
        let mut backend = site.backend();
        backend.declare(&queue).unwrap();
        let is_taken = |_| backend.publish(&Message::direct(&queue.name, "job")) == Ok(Confirm::Routed);
        assert_eq!((0..10).all(is_taken), takes_all, "{}", queue.name);
    }
}

fn a_policy_gives_exchanges_an_alternate(site: &Site) {
    let backend = &mut site.backend();
    backend.create_exchange(&Exchange::new("leftovers", "fanout")).unwrap();
    let rest = backend.declare_bound(&Queue::exclusive(""), &[]);
    backend.bind_to("leftovers", &rest, "").unwrap();
    backend.create_exchange(&Exchange::new("selective-old", "direct")).unwrap();
    set(site, "selective", json!({"alternate-exchange": "leftovers"}));
    backend.create_exchange(&Exchange::new("selective-new", "direct")).unwrap();
    let arguments = table([("alternate-exchange", "missing".into())]);
    backend.create_exchange(&Exchange { arguments, ..Exchange::new("selective-own", "direct") }).unwrap();
    for name in ["selective-old", "selective-new", "selective-own"] {
        backend.publish(&Message::to(name, "key", name)).unwrap();
    }
    assert_eq!(backend.drain(&rest), ["selective-old", "selective-new"]);
    assert_eq!(site.api.ok("GET", "exchanges/%2F/selective-old", &Value::Null)["policy"], "selective");
    site.api.ok("DELETE", "policies/%2F/selective", &Value::Null);
    assert_eq!(backend.publish(&Message::to("selective-old", "key", "x")), Ok(Confirm::Returned));
}

fn an_invalid_policy_gets_400(site: &Site) {
    for (field, value) in [
        ("pattern", json!("(")),
        ("apply-to", json!("topics")),
        ("priority", json!("high")),
        ("definition", json!({})),
        ("definition", json!({"max-lenght": 1})),
        ("definition", json!({"max-length": "1"})),
        ("definition", json!({"expires": 0})),
    ] {
        let mut policy = json!({"pattern": "^invalid", "definition": {"max-length": 1}});
        policy[field] = value;
        assert_eq!(site.api.call("PUT", "policies/%2F/invalid", &policy).status, 400, "{policy}");
    }
    assert_eq!(site.api.call("GET", "policies/%2F/invalid", &Value::Null).status, 404);
}

fn an_imported_reject_publish_dlx_keeps_the_oldest_messages(site: &Site) {
    let definition = json!({"max-length": 2, "overflow": "reject-publish-dlx"});
    let policy = json!({"vhost": "/", "name": "full", "pattern": "^full", "priority": 0, "definition": definition});
    site.api.ok("POST", "definitions", &json!({"policies": [policy]}));
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("full")).unwrap();
    let is_taken =
        ["1", "2", "3", "4"].map(|body| backend.publish(&Message::direct("full", body)) == Ok(Confirm::Routed));
    assert_eq!(is_taken, [true, true, false, false]);
    assert_eq!(backend.drain("full"), ["1", "2"]);
}
