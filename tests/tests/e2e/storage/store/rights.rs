//! A lost right ends its subscriptions in the log.

use ciqadamq_tests::rabbitmq::{definitions, import, login};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Version};

use super::{backend, numbers};

const PUSH_EVENTS: &str = "$events/offline/+";

#[track_caller]
fn resume_imported(broker: &Broker, name: &str) -> Client {
    broker.connect(&login(name, name).persistent(600)).accepted().0
}

#[track_caller]
fn leave_imported(broker: &Broker, name: &str, filters: &[&str]) {
    let mut client = resume_imported(broker, name);
    client.subscribe(filters);
    client.disconnect();
    broker.rest.wait_offline(name);
}

#[test]
fn a_topic_that_an_offline_user_has_lost_causes_no_push_event() {
    let broker = Broker::start_default();
    import(&broker, &definitions([("ua", "", r"^(chat\.ua|staff)\.")]), &[]);
    leave_imported(&broker, "ua", &["chat/ua/#", "staff/#"]);
    let mut backend = backend(&broker);
    backend.subscribe(&[PUSH_EVENTS]);
    import(&broker, &definitions([("ua", "", r"^chat\.ua\.")]), &[]);
    backend.publish_ok("staff/m", "secret", 1);
    backend.publish_ok("chat/ua/m", "allowed", 1);
    assert_eq!(backend.message().event("offline")["payload"], "allowed");
    assert_eq!(resume_imported(&broker, "ua").message().text(), "allowed");
}

#[test]
fn a_worker_that_has_lost_the_groups_filter_takes_none_of_its_messages() {
    let broker = Broker::start_default();
    import(&broker, &definitions([("first", "", "(jobs|end)$"), ("second", "", "(jobs|end)$")]), &[]);
    for name in ["first", "second"] {
        leave_imported(&broker, name, &["$share/workers/jobs", "end"]);
    }
    let mut backend = backend(&broker);
    let sent = numbers(100);
    for text in &sent {
        backend.publish_ok("jobs", text, 1);
    }
    import(&broker, &definitions([("first", "", "end$")]), &[]);
    let mut first = resume_imported(&broker, "first");
    backend.publish_ok("end", "end", 1);
    assert_eq!(first.texts_until("end", "end"), [""; 0]);
    let mut second = resume_imported(&broker, "second");
    backend.publish_ok("jobs", "last", 1);
    let mut received = second.texts_until("jobs", "last");
    received.retain(|text| text != "end");
    assert_eq!(received, sent);
}

#[test]
fn a_reload_changes_which_topics_cause_push_events() {
    let broker = Broker::start(BrokerOptions::new().set("acl.fanout_prefixes", ["before"]));
    let ua = broker.user("ua");
    broker.leave_session(&ua, "phone", &["before/#", "chat/ua/#"]);
    broker.reload(&[("before", "after")], "configuration reloaded");
    broker.leave_session(&ua, "tablet", &["after/#"]);
    let mut backend = backend(&broker);
    backend.subscribe(&[PUSH_EVENTS]);
    backend.publish_ok("before/news", "no longer readable", 1);
    backend.publish_ok("after/news", "a broadcast", 1);
    backend.publish_ok("chat/ua/m", "private", 1);
    assert_eq!(backend.message().event("offline")["payload"], "private");
    assert_eq!(
        broker.connect(&ua.connect(Version::V5, "phone").persistent(600)).accepted().0.message().text(),
        "private"
    );
}
