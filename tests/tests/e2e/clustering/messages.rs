//! Subscriptions, groups and Retained Messages across nodes. The tests in [`super::cluster`] run these cases.

use std::thread;

use ciqadamq_tests::chatsync::{SHARED, TOPIC, numbers};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Cluster, Version, eventually};

pub fn a_device_repeats_its_subscription_on_any_node_without_a_commit(cluster: &Cluster) {
    const FILTER: &str = "chat/ua/#";
    const INBOX: &str = "chat/ua/x";
    // The nodes also commit by themselves now and then.
    const REPEATS: usize = 12;

    let root = cluster[1].superuser("root");
    let mut backends: Vec<_> =
        cluster.ids().map(|n| cluster[n].client(&root, Version::V5, &format!("backend{n}"))).collect();
    let connect = cluster[1].user("ua").connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = cluster[1].connect(&connect).accepted();
    phone.subscribe(&[FILTER]);
    let mut commits = 0;
    for (round, node) in [2, 3, 1].into_iter().cycle().take(REPEATS).enumerate() {
        // In every other round the old connection is still open, as after a change of the network.
        let old = if round % 2 == 0 {
            Some(phone)
        } else {
            phone.disconnect();
            None
        };
        let (resumed, connack) = cluster[node].connect(&connect).accepted();
        assert!(connack.session_present);
        phone = resumed;
        commits += cluster[node].rest.commits_during(|| phone.subscribe(&[FILTER]));
        // The message is published on the node of the old connection. At QoS 0 it bypasses the log.
        let text = round.to_string();
        backends[round % 3].publish_ok(INBOX, &text, (round / 2 % 2) as u8);
        phone.until(INBOX, &text);
        drop(old);
    }
    assert!(commits < REPEATS / 2, "{commits} commits");
}

pub fn messages_of_an_ended_member_go_to_a_member_on_another_node(cluster: &Cluster) {
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let (mut idle, _) = cluster[1].connect(&root.connect(Version::V5, "idle").receive_maximum(2)).accepted();
    idle.auto_ack = false;
    idle.subscribe(&[SHARED]);

    let jobs = numbers(0..10);
    let mut device = cluster[3].client(&ua, Version::V5, "device");
    jobs.iter().for_each(|job| device.publish_ok(TOPIC, job, 1));
    drop(device);

    let mut busy = cluster[2].client(&root, Version::V5, "busy");
    busy.subscribe(&[SHARED]);
    idle.cut();
    let mut received: Vec<_> = jobs.iter().map(|_| busy.message().text()).collect();
    received.sort();
    assert_eq!(received, jobs);
}

pub fn concurrent_retained_messages_of_two_nodes_converge(cluster: &Cluster) {
    let root = cluster[1].superuser("root");
    let publishers: Vec<_> = [1, 2]
        .map(|node| {
            let mut client = cluster[node].client(&root, Version::V5, &format!("backend{node}"));
            thread::spawn(move || {
                for n in 0..90 {
                    // Both nodes write the same topics, as when a Will races with its client's return. Every seventh
                    // message clears its topic.
                    let text = if n % 7 == u32::from(node) { String::new() } else { format!("{n} of node {node}") };
                    client.publish(&Publish::new(format!("t/{}", n % 30), &text, 1).retained());
                }
            })
        })
        .into_iter()
        .collect();
    publishers.into_iter().for_each(|publisher| publisher.join().unwrap());
    eventually("all nodes retain the same", || {
        let all: Vec<_> = cluster.ids().map(|node| cluster[node].retained_messages(&root)).collect();
        (all[0] == all[1] && all[1] == all[2]).then_some(())
    });
}
