//! Which logins may be members, and what happens to the messages of one that ends.

use std::collections::BTreeSet;

use ciqadamq_tests::{BrokerOptions, eventually};

use super::*;

const NOT_AUTHORIZED: u8 = 0x87;
const NEWS: &str = "$share/workers/fanout/news";
const NEWS_PATH: &str = "/api/v1/groups/workers%2Ffanout%2Fnews";

#[test]
fn a_user_who_may_read_the_filter_can_neither_join_nor_be_adopted() {
    let broker = Broker::start_default();
    let (backend, ann) = (broker.superuser("backend"), broker.user("ann"));
    broker.leave_session(&ann, "phone", &[NEWS]);
    let response = broker.rest.put(NEWS_PATH, &json!({}));
    assert!(response.status == 409 && response.text().contains("phone"), "{}", response.text());
    assert_eq!(broker.rest.group("workers")["declaration"], Value::Null);

    let mut phone = broker.resume_session(&ann, "phone");
    phone.unsubscribe(&[NEWS]);
    assert_eq!(broker.rest.put(NEWS_PATH, &json!({})).status, 201);
    let mut worker = broker.clean_client(&backend, "worker");
    numbers(0..5).iter().for_each(|text| worker.publish_ok("fanout/news", text, 1));
    assert_eq!(phone.try_subscribe(&[(NEWS, 1), ("fanout/end", 1)]), [NOT_AUTHORIZED, 1]);
    let is_explained =
        |line: &str| ["WARN", "phone", NEWS, "limits.trusted_users"].iter().all(|part| line.contains(part));
    eventually("the log explains the refusal", || broker.log().lines().any(is_explained).then_some(()));
    let question = json!({"username": ann.username, "action": "subscribe", "topic": NEWS});
    let verdict = broker.rest.call("POST", "/api/v1/acl/check", Some(&question));
    assert!(verdict.text().contains("limits.trusted_users"), "{}", verdict.text());
    assert_eq!(broker.client(&ann, Version::V311, "tablet").try_subscribe(&[(NEWS, 1)]), [0x80]);
    worker.publish_ok("fanout/end", "end", 1);
    phone.expect("fanout/end", "end");
    worker.subscribe(&[NEWS]);
    numbers(0..5).iter().for_each(|text| _ = worker.expect("fanout/news", text));
}

#[test]
fn a_trusted_user_joins_only_where_it_may_read_and_leaves_with_its_trust_or_its_right() {
    let options =
        BrokerOptions::new().set("limits.trusted_users", ["nobody"]).set("acl.fanout_prefixes", ["fanout", "early"]);
    let broker = Broker::start(options);
    let (backend, gateway) = (broker.superuser("backend"), broker.user("gateway"));
    broker.reload(&[("nobody", &gateway.username)], "configuration reloaded");
    for path in [PATH, NEWS_PATH, "/api/v1/groups/other%2Fearly%2Fx"] {
        assert_eq!(broker.rest.put(path, &json!({})).status, 201);
    }
    let mut member = broker.resume_session(&gateway, "gateway");
    member.auto_ack = false;
    assert_eq!(member.try_subscribe(&[(SHARED, 1), (NEWS, 1), ("$share/other/early/x", 1)]), [NOT_AUTHORIZED, 1, 1]);
    broker.reload(&[("early", "late")], "configuration reloaded");
    eventually("the member without the right leaves", || (broker.rest.group("other")["members"] == 0).then_some(()));

    let mut worker = broker.clean_client(&backend, "worker");
    worker.publish_ok("fanout/news", "held", 1);
    member.expect("fanout/news", "held");
    broker.reload(&[(&gateway.username, "nobody")], "configuration reloaded");
    member.expect_closed();
    let mut member = broker.resume_session(&gateway, "gateway");
    assert_eq!(member.try_subscribe(&[(NEWS, 1)]), [NOT_AUTHORIZED]);
    worker.subscribe(&[NEWS]);
    worker.expect("fanout/news", "held");
}

#[test]
fn the_messages_of_an_ended_member_return_under_every_strategy() {
    for strategy in ["round_robin", "sticky", "local", "hash_clientid", "hash_topic"] {
        let broker = Broker::start_with_plugin(
            BrokerOptions::new(),
            "rmqtt-shared-subscription",
            &format!("strategy = '{strategy}'"),
        );
        let backend = broker.superuser("backend");
        declare(&broker);
        let connect = backend.connect(Version::V5, "hung").persistent(600).receive_maximum(4);
        let mut hung = broker.connect_when_available(&connect).0;
        hung.auto_ack = false;
        assert_eq!(hung.try_subscribe(&[(SHARED, 2)]), [2]);
        let mut sender = broker.clean_client(&backend, "sender");
        for (text, qos) in numbers(0..10).iter().zip([2, 1].into_iter().cycle()) {
            sender.publish_ok(TOPIC, text, qos);
        }
        hung.expect(TOPIC, "0");
        assert!(broker.rest.delete("/api/v1/sessions/hung").status < 300);
        let returned = BTreeSet::from_iter(work_off(&broker, &backend));
        assert_eq!(returned, BTreeSet::from_iter(numbers(0..10)), "{strategy}");
    }
}
