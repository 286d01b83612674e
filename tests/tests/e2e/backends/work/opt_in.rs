//! A site that declares no work queue, turns the idempotency keys off, or holds its cluster at version 7.

use super::*;
use crate::backends::rooms::online;

#[test]
fn a_site_without_keys_has_plain_groups_and_an_ordinary_property() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.idempotency_keys", 0));
    let bob = broker.user("bob");
    assert_eq!(broker.rest.put(PATH, &json!({})).json().get("work"), None);
    let mut worker = broker.clean_client(&broker.superuser("backend"), "worker");
    worker.auto_ack = false;
    assert_eq!(worker.try_subscribe(&[(SHARED, 2)]), [2]);
    let mut tab = online(&broker, &bob);
    send(&mut tab, 0..4);
    respond(&mut worker, "0", UNSPECIFIED_ERROR);
    assert_eq!(worker.texts_until(TOPIC, "3"), ["1", "2"]);

    for key in ["k", "k", ""] {
        worker.publish_burst([keyed(key, "hello", 1)]);
        let message = json!({"topic": INBOX, "payload": "hello", "properties": {"user_properties": [[KEY, key]]}});
        assert_eq!(post(&broker, &message).json(), json!({"published": 1, "unmatched": []}));
        for _ in 0..2 {
            assert_eq!(tab.expect(INBOX, "hello").user_properties(), [(KEY, key)]);
        }
    }
    worker.disconnect();
    broker.rest.wait_gone("worker");
    assert_eq!(broker.rest.group("workers")["backlog"], 3, "the failure code discards its message");
}

#[test]
fn the_features_need_cluster_version_8_and_keys_can_be_turned_off() {
    let mut broker = Broker::start(BrokerOptions::new().set("cluster.version_max", 7));
    let bob = broker.user("bob");
    let message = keyed_json("k", "hello");
    for response in [broker.rest.put(PATH, &json!({"work": {}})), post(&broker, &message)] {
        assert!(response.status == 503 && response.text().contains("cluster version 8"), "{}", response.text());
    }
    assert_eq!(broker.rest.group("workers"), Value::Null);
    assert!(!broker.resume_session(&bob, "phone").may_subscribe(EPOCH));

    broker.set("cluster.version_max", 8);
    broker.set("mqtt.idempotency_keys", 0);
    broker.restart();
    eventually("version 8 starts", || (broker.rest.put(PATH, &json!({"work": {}})).status == 201).then_some(()));
    broker.resume_session(&bob, "phone").subscribe_to_epoch();
    let response = post(&broker, &message);
    assert!(response.status == 503 && response.text().contains("mqtt.idempotency_keys"), "{}", response.text());
}
