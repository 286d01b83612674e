//! Messages on `acl.publish_topics` that reach nobody.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually};

use super::{expect_problem, only_problem};

#[test]
fn a_topic_that_no_declared_group_reads_is_listed_until_one_does() {
    let topics = ["chatsync", "chatsync/{userid}", "before/{userid}"];
    let broker = Broker::start(BrokerOptions::new().set("acl.publish_topics", topics));
    let lost = || broker.rest.metric("ciqadamq_backend_lost_total", &["no_subscriber"]);
    let mut phone = broker.client(&broker.user("ann"), Version::V5, "phone");
    let mut backend = super::super::backend(&broker);
    phone.publish_ok("chatsync", "no group is declared", 1);
    assert!(broker.rest.problems().is_empty());

    for (declared, topic, filter) in
        [("chatsync/+", "chatsync", "chatsync"), ("chatsync", "chatsync/ann", "chatsync/+")]
    {
        broker.cli(&format!("groups declare routers/{declared}"), 0);
        [0, 1, 2].into_iter().for_each(|qos| phone.publish_ok(topic, "private", qos));
        let remedy = format!("groups declare workers/{filter}");
        expect_problem(&broker, "no_subscriber", filter, &[topic, "2 messages", &format!("`ciqadamq {remedy}`")]);
        let problem = only_problem(&broker);
        assert_eq!([&problem["severity"], &problem["holder"]], ["warning", "topic"]);

        broker.cli(&remedy, 0);
        assert_eq!(broker.cli("status", 0).trim(), "no problems");
        broker.cli(&format!("groups delete routers/{declared}"), 0);
    }
    assert_eq!(lost(), 4.0);

    phone.publish_burst([Publish::new("before/ann", "waits for its subscribers", 1).retained()]);
    backend.publish_ok("chat/bob/inbox", "for a user without a session", 1);
    backend.subscribe(&["before/+"]);
    phone.publish_ok("before/ann", "for a clean session", 1);
    assert_eq!(lost(), 4.0);

    broker.reload(&[("before/", "after/")], "configuration reloaded");
    phone.publish_ok("after/ann", "private", 1);
    eventually("the new topic counts", || (lost() == 5.0).then_some(()));
}

#[test]
fn presence_is_no_loss_but_input_that_only_its_sender_gets_is() {
    let topics = ["chatsync/{userid}", "presence/{userid}/{clientid}"];
    let broker = Broker::start(BrokerOptions::new().set("acl.publish_topics", topics));
    broker.cli("groups declare workers/chatsync", 0);
    let ann = broker.user("ann");
    let will = Publish::new("presence/ann/tablet", "off", 1);
    broker.connect(&ann.connect(Version::V5, "tablet").will(will)).accepted().0.cut();
    broker.rest.wait_gone("tablet");

    let mut phone = broker.client(&ann, Version::V5, "phone");
    let mut laptop = broker.client(&ann, Version::V5, "laptop");
    laptop.subscribe(&["+/ann/#"]);
    phone.publish_ok("presence/ann/phone", "on", 1);
    phone.publish_ok("chatsync/ann", "private", 1);
    laptop.disconnect();
    broker.rest.wait_gone("laptop");
    phone.publish_burst([Publish::new("presence/ann/phone", "away", 1).retained()]);

    expect_problem(&broker, "no_subscriber", "chatsync/+", &["1 message"]);
    assert_eq!(broker.rest.metric("ciqadamq_backend_lost_total", &["no_subscriber"]), 1.0);
}

#[test]
fn one_senders_echo_hides_no_other_users_loss() {
    let broker = Broker::start(BrokerOptions::new().set("acl.publish_topics", ["chatsync/{userid}"]));
    broker.cli("groups declare workers/chat-sync/+", 0);
    let ann = broker.user("ann");
    let mut laptop = broker.client(&ann, Version::V5, "laptop");
    laptop.subscribe(&["+/ann/#"]);
    broker.client(&ann, Version::V5, "phone").publish_ok("chatsync/ann", "private", 1);
    broker.client(&broker.user("bob"), Version::V5, "other").publish_ok("chatsync/bob", "private", 1);
    expect_problem(&broker, "no_subscriber", "chatsync/+", &["chatsync/bob"]);
}
