//! An online-only message reaches the connected subscribers, and is stored nowhere.

use ciqadamq_tests::amqp::{self, Confirm, Queue, table};
use ciqadamq_tests::{Cluster, Version};

use super::*;
use crate::backends::rooms::online;

const ROOM_SIZE: usize = 500;
/// The members that have a session. Each costs the test a password hash.
const WITH_SESSION: usize = 25;
const COMMITTED: &str = "ciqadamq_session_store_stored_total";

fn typing(topic: &str, text: &str) -> Value {
    json!({"topic": topic, "payload": text, "online_only": true})
}

#[test]
fn typing_in_a_room_of_500_stores_nothing_for_the_offline_members() {
    let broker = Broker::start_default();
    let userids: Vec<_> = (0..ROOM_SIZE).map(|number| format!("{number:08}-7c1e-4b7a-9d52-3f6a8e0c41b9")).collect();
    let users: Vec<_> = userids[..WITH_SESSION].iter().map(|userid| broker.user(userid)).collect();
    let inbox = |userid: &str| ROOM.replace("{userid}", userid);
    for user in &users {
        let mut phone = broker.resume_session(user, &user.userid);
        phone.subscribe(&[&inbox(&user.userid)]);
        phone.disconnect();
        broker.rest.wait_offline(&user.userid);
    }
    let mut reader = broker.resume_session(&users[0], &userids[0]);
    let committed = broker.rest.metric(COMMITTED, &[]);

    let mut message = typing(ROOM, "typing");
    message["userids"] = json!(userids);
    assert_eq!(post(&broker, &message)["no_session"].as_array().unwrap().len(), ROOM_SIZE - WITH_SESSION);
    reader.expect(&inbox(&userids[0]), "typing");
    assert_eq!(stored_messages(&broker), 0);
    assert_eq!(broker.rest.metric(COMMITTED, &[]), committed);

    post(&broker, &json!({"topic": ROOM, "payload": "ordinary", "userids": userids}));
    assert_eq!(stored_messages(&broker), 1);
    broker.resume_session(&users[1], &userids[1]).expect(&inbox(&userids[1]), "ordinary");
}

#[test]
fn clean_and_persistent_devices_on_every_node_get_it_after_the_earlier_text() {
    let cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    cluster.nodes().iter().for_each(|node| node.rest.wait_for_cluster_version(9));
    let users = ["ann", "bob"].map(|userid| cluster[1].user(userid));
    let mut devices = Vec::new();
    for user in &users {
        let inbox = ROOM.replace("{userid}", &user.userid);
        cluster[2].leave_session(user, &format!("{}-asleep", user.userid), &[&inbox]);
        for node in cluster.ids() {
            let phone = cluster[node].resume_session(user, &format!("{}-phone{node}", user.userid));
            let tab = cluster[node].clean_client(user, &format!("{}-tab{node}", user.userid));
            for mut device in [phone, tab] {
                device.subscribe(&[&inbox]);
                devices.push((inbox.clone(), device));
            }
        }
    }

    let mut backend = cluster[1].clean_client(&cluster[1].superuser("root"), "backend");
    backend.send_publish(&to_users("ann,bob", "text", 1));
    backend.send_publish(&to_users("ann,bob,cy", "room", 0).with_user_property(ONLINE_ONLY, "true"));
    backend.send_publish(&Publish::new(INBOX, "alone", 0).with_user_property(ONLINE_ONLY, "true"));
    for (inbox, device) in &mut devices {
        device.expect(inbox, "text");
        assert_eq!(device.expect(inbox, "room").user_properties(), []);
        if inbox == INBOX {
            device.expect(inbox, "alone");
        }
    }
    post(&cluster[1], &json!({"topic": ROOM, "payload": "end", "qos": 1, "userids": ["ann", "bob"]}));
    for (inbox, device) in &mut devices {
        device.expect(inbox, "end");
    }
    assert_eq!(cluster[3].resume_session(&users[1], "bob-asleep").texts_until(INBOX, "end"), ["text"]);
}

#[test]
fn no_stream_group_or_queue_keeps_it() {
    let node = Native::start(BrokerOptions::new().set("mqtt.stream_subscribers", 2));
    let broker = &node.broker;
    let bob = broker.user("bob");
    broker.leave_session(&bob, "asleep", &[INBOX]);
    let mut phone = broker.resume_session(&bob, "phone");
    phone.subscribe(&[INBOX]);
    broker.leave_session(&node.root, "absent", &[&format!("$share/absent/{INBOX}")]);
    let mut member = broker.resume_session(&node.root, "member");
    member.subscribe(&[&format!("$share/plain/{INBOX}")]);
    assert_eq!(broker.rest.put("/api/v1/groups/work%2Fchat%2F%23", &json!({"work": {}})).status, 201);
    let mut channel = node.backend();
    channel.declare_bound(&Queue::durable("archive"), &[INBOX_KEY]);

    post(broker, &typing(INBOX, "http"));
    let message = amqp::Message::new(INBOX_KEY, "amqp").with(|all| {
        all.delivery_mode = Some(1);
        all.headers = table([(ONLINE_ONLY, amqp::Value::Bool(true))]);
    });
    assert_eq!(channel.publish(&message), Ok(Confirm::Routed));
    for subscriber in [&mut phone, &mut member] {
        subscriber.expect(INBOX, "http");
        assert_eq!(subscriber.expect(INBOX, "amqp").user_properties(), []);
    }
    assert_eq!(stored_messages(broker), 0);

    // The message does not follow an earlier one of its batch into the log.
    let text = json!({"topic": INBOX, "payload": "text", "qos": 1});
    post(broker, &json!({"messages": [text, typing(INBOX, "typing")]}));
    phone.expect(INBOX, "text");
    phone.expect(INBOX, "typing");
    post(broker, &json!({"topic": INBOX, "payload": "end", "qos": 1}));
    assert_eq!(broker.resume_session(&bob, "asleep").texts_until(INBOX, "end"), ["text"]);
    assert_eq!(channel.drain("archive"), ["text", "end"]);
}

#[test]
fn a_full_store_does_not_stop_it() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 4));
    let bob = broker.user("bob");
    broker.leave_session(&bob, "asleep", &[INBOX]);
    let mut tab = online(&broker, &bob);
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    broker.fill_store(&mut backend, 4);
    let mut message = typing(ROOM, "typing");
    message["userids"] = json!(["bob", "cy"]);
    assert_eq!(post(&broker, &message)["no_session"], json!([{"message": 0, "userid": "cy"}]));
    tab.expect(INBOX, "typing");
    assert_eq!(stored_messages(&broker), 4);
}
