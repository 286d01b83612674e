//! Kinds of delivery that take their own path through a healthy cluster.

use std::collections::BTreeMap;
use std::sync::Barrier;
use std::time::Duration;
use std::{fs, thread};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Client, Cluster, Role, Version, eventually};

use super::shared::connected_member_gets_the_work_of_an_offline_one;

#[test]
fn exclusive_shared_qos_0_and_large_messages() {
    let options = BrokerOptions::new().set("acl.limit_prefixes", true).set("mqtt.max_packet_size", "16MB");
    Cluster::start(3, |_| options.clone()).run_cases(&[
        exclusive_filter_has_one_holder,
        connected_member_gets_the_work_of_an_offline_one,
        qos_0_reaches_a_persistent_session,
        message_of_10_mb_is_replicated,
    ]);
}

#[test]
fn p2p_and_hashing_plugins() {
    let options = BrokerOptions::new().set("plugins.dir", "plugins").args(&["--enable", "rmqtt-p2p-messaging"]);
    let mut cluster = Cluster::prepare(3, |_| options.clone());
    for node in cluster.ids() {
        let dir = cluster[node].dir().join("plugins");
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("rmqtt-shared-subscription.toml"), "strategy = 'hash_clientid'").unwrap();
        cluster[node].spawn();
    }
    cluster.wait_ready();
    cluster.run_cases(&[hashing_keeps_a_publisher_on_one_member, p2p_reaches_a_persistent_session]);
}

fn exclusive_filter_has_one_holder(cluster: &Cluster) {
    let root = cluster[1].superuser("root");
    for round in 0..18 {
        let filter = format!("$exclusive/lock/{round}");
        // Every pair of nodes, with zero, one and two persistent sessions.
        let mut rivals = [0, 1].map(|n| {
            let connect = root.connect(Version::V5, &format!("rival-{round}-{n}"));
            let connect = if n < round / 6 { connect.persistent(600) } else { connect };
            cluster[1 + (round + n) % 3].connect_when_available(&connect).0
        });
        let barrier = Barrier::new(2);
        let subscribe = |client: &mut Client| client.try_subscribe(&[(&filter, 1)]) == [1];
        let race = |client| {
            barrier.wait();
            subscribe(client)
        };
        let granted = thread::scope(|scope| {
            rivals.each_mut().map(|client| scope.spawn(|| race(client))).map(|thread| thread.join().unwrap())
        });
        assert_ne!(granted[0], granted[1], "round {round}: exactly one client must hold the filter");
        let holder = usize::from(granted[1]);
        rivals[holder].unsubscribe(&[&filter]);
        eventually("the filter is free again", || subscribe(&mut rivals[1 - holder]).then_some(()));
    }
}

fn qos_0_reaches_a_persistent_session(cluster: &Cluster) {
    reaches_online_and_offline(cluster, "chat/ua/#", "chat/ua/x", 0);
}

fn p2p_reaches_a_persistent_session(cluster: &Cluster) {
    reaches_online_and_offline(cluster, "chat/ua/unrelated", "p2p/phone/chat/ua/x", 1);
}

/// Publishes on each node in turn, to a session on the next one. The client then resumes on the third.
fn reaches_online_and_offline(cluster: &Cluster, filter: &str, topic: &str, qos: u8) {
    let root = cluster[1].superuser("root");
    let connect = cluster[1].user("ua").connect(Version::V5, "phone").persistent(600);
    for [first, second, third] in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
        let (mut phone, _) = cluster[second].connect_when_available(&connect);
        phone.subscribe(&[filter]);
        let mut publisher = cluster[first].client(&root, Version::V5, "publisher");
        for qos in 0..=qos {
            (0..10).for_each(|n| publisher.publish_ok(topic, &n.to_string(), qos));
            (0..10).for_each(|n| assert_eq!(phone.expect("chat/ua/x", &n.to_string()).qos, qos));
        }
        phone.disconnect();
        cluster[first].rest.wait_offline("phone");
        publisher.publish_ok(topic, "offline", qos);
        eventually("the message is queued", || cluster[third].rest.session("phone").filter(|s| s["queued"] == 1));
        let (mut phone, _) = cluster[third].connect_when_available(&connect);
        phone.expect("chat/ua/x", "offline");
        phone.disconnect();
        cluster[third].rest.wait_offline("phone");
    }
}

fn message_of_10_mb_is_replicated(cluster: &Cluster) {
    let root = cluster[1].superuser("root");
    let payload = (0..250).collect::<Vec<u8>>().repeat(40_000);
    for role in Role::BOTH {
        let [first, second, third] = cluster.by_role(role);
        let topic = format!("large/{role:?}");
        let connect = root.connect(Version::V5, &format!("{role:?}")).persistent(600);
        cluster[first].connect_when_available(&connect).0.subscribe(&[&topic]);
        let mut clean = cluster[third].client(&root, Version::V311, "clean");
        clean.subscribe(&[&topic]);
        cluster[first].client(&root, Version::V5, "publisher").publish_burst([Publish::new(&topic, &payload, 1)]);
        assert!(clean.message().payload == payload, "the clean session's payload differs");
        let (mut resumed, _) = cluster[second].connect_when_available(&connect);
        assert!(resumed.message().payload == payload, "the persistent session's payload differs");
    }
}

fn hashing_keeps_a_publisher_on_one_member(cluster: &Cluster) {
    const PUBLISHERS: u8 = 18;
    const MESSAGES: usize = 6;
    let root = cluster[1].superuser("root");
    let mut members = [1, 2, 3].map(|node| cluster[node].client(&root, Version::V5, &format!("member{node}")));
    members.iter_mut().for_each(|member| member.subscribe(&["$share/w/jobs/+"]));
    for n in 0..PUBLISHERS {
        let jobs = (0..MESSAGES).map(|job| Publish::new(format!("jobs/{n}"), job.to_string(), 1));
        cluster[1 + n % 3].client(&root, Version::V5, &format!("publisher{n}")).publish_burst(jobs);
    }
    let mut received = BTreeMap::<_, Vec<usize>>::new();
    eventually("all jobs arrive", || {
        for (index, member) in members.iter_mut().enumerate() {
            while let Ok(job) = member.message_within(Duration::from_millis(10)) {
                received.entry((index, job.topic.clone())).or_default().push(job.text().parse().unwrap());
            }
        }
        (received.values().flatten().count() >= usize::from(PUBLISHERS) * MESSAGES).then_some(())
    });
    assert!(received.values().all(|jobs| jobs.iter().copied().eq(0..MESSAGES)), "{received:?}");
    let used = || received.keys().map(|(member, _)| member);
    assert_ne!(used().min(), used().max(), "one member got every publisher");
}
