//! Messages for a filter with so many persistent subscribers that they are stored once, and a full store.

use std::fs;

use ciqadamq_tests::mqtt::{Outcome, Publish};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Cluster, Connect, Traffic, Version, eventually};

const DEVICES: usize = 6;

fn options() -> BrokerOptions {
    Traffic::options().set("mqtt.stream_subscribers", 4).set("mqtt.max_mqueue_len", 20)
}

/// Creates offline sessions with `fanout/#` and a private filter.
fn devices(node: &Broker) -> Vec<Connect> {
    let user = node.user("ua");
    let create = |number: usize| {
        let connect = user.connect(Version::COMMON[number % 2], &format!("d{number}")).persistent(600);
        let (mut client, _) = node.connect_when_available(&connect);
        client.subscribe(&["fanout/#", &format!("chat/ua/{number}")]);
        client.disconnect();
        connect
    };
    let all = (0..DEVICES).map(create).collect();
    node.rest.wait_offline(&format!("d{}", DEVICES - 1));
    all
}

fn backend(node: &Broker) -> Client {
    node.connect_when_available(&node.superuser("root").connect(Version::V5, "backend")).0
}

fn texts_until_end(client: &mut Client) -> Vec<String> {
    client.until("fanout/end", "end").iter().map(|message| message.text()).collect()
}

#[test]
fn private_messages_outlast_broadcasts_a_crash_and_a_restore() {
    let mut broker = Broker::start(options());
    let devices = devices(&broker);
    let mut backend = backend(&broker);
    backend.publish_ok("chat/ua/0", "private", 1);
    backend.publish_burst((0..50).map(|n| Publish::new("fanout/all", n.to_string(), 1)));
    backend.publish_ok("fanout/all", "qos 0", 0);
    backend.publish_ok("fanout/end", "end", 1);
    let dropped = broker.rest.metric("ciqadamq_messages_dropped_total", &["queue_full"]);
    assert_eq!(dropped as usize, 31 * DEVICES);
    assert_eq!(broker.rest.metric("ciqadamq_session_store_messages", &[]), 22.0);
    assert_eq!(broker.rest.metric("ciqadamq_session_store_owed", &[]) as usize, 21 * DEVICES + 1);
    assert_eq!(broker.rest.session("d0").unwrap()["queued"], 22);

    broker.cli("backup saved", 0);
    let restored = Broker::start(options());
    fs::copy(broker.dir().join("saved"), restored.dir().join("saved")).unwrap();
    restored.cli("restore saved", 0);
    broker.kill9();
    broker.start_again();
    let broadcasts: Vec<String> = (31..50).map(|n| n.to_string()).chain(["qos 0".into()]).collect();
    for node in [&broker, &restored] {
        let first = texts_until_end(&mut node.connect_when_available(&devices[0]).0);
        assert_eq!((&*first[0], &first[1..]), ("private", &broadcasts[..]));
        assert_eq!(texts_until_end(&mut node.connect_when_available(&devices[1]).0), broadcasts);
    }
}

#[test]
fn broadcasts_do_not_overtake_private_messages_at_qos_0() {
    let broker = Broker::start(options());
    let (mut device, _) = broker.connect_when_available(&devices(&broker)[0]);
    let mut backend = backend(&broker);
    let texts: Vec<String> = (0..16).map(|n| n.to_string()).collect();
    for (text, topic) in texts.iter().zip(["fanout/a", "chat/ua/0"].into_iter().cycle()) {
        backend.publish_ok(topic, text, 0);
    }
    backend.publish_ok("fanout/end", "end", 0);
    assert_eq!(texts_until_end(&mut device), texts);
}

#[test]
fn online_devices_get_every_broadcast_in_order_although_their_node_dies() {
    let mut cluster = Cluster::start(3, |_| options());
    let devices = devices(&cluster[1]);
    let mut backend = backend(&cluster[1]);
    let mut online: Vec<Client> = devices.iter().map(|connect| cluster[3].connect_when_available(connect).0).collect();
    for (topic, text, qos) in [("fanout/a", "1", 1), ("chat/ua/0", "2", 0), ("fanout/a", "3", 0), ("chat/ua/0", "4", 1)]
    {
        backend.publish_ok(topic, text, qos);
    }
    backend.publish_ok("fanout/end", "end", 2);
    assert_eq!(texts_until_end(&mut online[0]), ["1", "2", "3", "4"]);
    online[1..].iter_mut().for_each(|client| assert_eq!(texts_until_end(client), ["1", "3"]));

    // More than an offline queue holds, and more than the first window.
    backend.publish_burst((100..200).map(|n| Publish::new("fanout/all", n.to_string(), 1)));
    backend.publish_ok("fanout/last", "last", 1);
    cluster.kill(3);
    let expected: Vec<String> = (100..200).map(|n| n.to_string()).collect();
    for connect in &devices {
        let got = cluster[2].connect_when_available(connect).0.until("fanout/last", "last");
        let new = got.iter().filter(|message| message.topic == "fanout/all").map(|message| message.text());
        assert_eq!(new.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn online_devices_get_a_qos_0_broadcast_without_a_quorum() {
    let mut cluster = Cluster::start(3, |_| options());
    let devices = devices(&cluster[1]);
    let mut backend = backend(&cluster[1]);
    let (mut phone, _) = cluster[1].connect_when_available(&devices[0]);
    cluster.kill(2);
    cluster.kill(3);
    // While the lease lasts, a broadcast goes to the log and waits there. `/ready` can fail before the lease ends.
    backend.publish_ok("fanout/all", "early", 0);
    let has_lease = || cluster[1].rest.metric("ciqadamq_sessions_lease_held", &[]) == 1.0;
    eventually("the lease ends", || (!has_lease()).then_some(()));
    backend.publish_ok("fanout/all", "still here", 0);
    let mut others: Vec<_> = phone.until("fanout/all", "still here").iter().map(|message| message.text()).collect();

    cluster[2].spawn();
    cluster[3].spawn();
    cluster.wait_ready();
    backend.publish_ok("fanout/end", "end", 1);
    others.extend(texts_until_end(&mut phone));
    assert_eq!(others, ["early"]);
}

#[test]
fn a_full_store_serves_online_devices_and_can_drop_the_oldest() {
    for overflow in ["refuse", "drop_oldest"] {
        let broker =
            Broker::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 20).set("mqtt.store_overflow", overflow));
        let user = broker.user("ua");
        let mut online = broker.resume_session(&user, "online");
        online.subscribe(&["chat/ua/online"]);
        let mut backend = backend(&broker);
        // One queue cannot fill the store, so each device has one message.
        for n in 0..=20 {
            let topic = format!("chat/ua/{n}");
            broker.leave_session(&user, &format!("away{n}"), &[&topic]);
            let outcome = backend.publish(&Publish::new(&topic, "kept", 1));
            assert_eq!(outcome, Outcome::Acked(if n == 20 && overflow == "refuse" { 0x97 } else { 0 }));
        }
        backend.publish_ok("chat/ua/online", "hello", 1);
        online.expect("chat/ua/online", "hello");
        let is_empty = |n: &u32| broker.rest.session(&format!("away{n}")).unwrap()["queued"] == 0;
        assert_eq!((0..=20).filter(is_empty).collect::<Vec<_>>(), [if overflow == "refuse" { 20 } else { 0 }]);
    }
}
