//! The events that trigger push notifications.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread;

use ciqadamq_tests::mqtt::{Answer, Publish};
use ciqadamq_tests::{Broker, Client, Cluster, Connect, Outcome, Role, Version, eventually};
use serde_json::json;

const WORKERS: &str = "$share/push/$events/offline/+";
const USERS: usize = 10;
const MESSAGES: usize = 400;
/// Messages in flight together.
const WINDOW: usize = 20;

/// Publishes each number once, and returns those that were acknowledged. `progress` gets the end of each window.
fn publish_numbers(addr: SocketAddr, connect: &Connect, progress: &mpsc::Sender<usize>) -> BTreeSet<usize> {
    let mut acknowledged = BTreeSet::new();
    for start in (0..MESSAGES).step_by(WINDOW) {
        let mut client = eventually("the publisher connects", || match Client::connect(connect, addr) {
            Answer::Accepted(client, _) => Some(client),
            _ => None,
        });
        let send = |n| (n, client.send_publish(&Publish::new(format!("chat/u{}/m", n % USERS), format!("{n}"), 1)));
        let sent: Vec<_> = (start..start + WINDOW).map(send).collect();
        progress.send(start + WINDOW).unwrap();
        for (n, packet_id) in sent {
            match client.finish_publish(1, packet_id) {
                Outcome::Acked(0) => acknowledged.extend([n]),
                Outcome::Closed(_) => break,
                _ => {}
            }
        }
    }
    acknowledged
}

#[test]
fn a_worker_gets_one_event_for_each_acknowledged_message_across_a_leaders_crash() {
    let mut cluster = Cluster::start_default();
    cluster.wait_session_voters(&[1, 2, 3]);
    let [leader, second, third] = cluster.by_role(Role::Leader);
    let root = cluster[1].superuser("root");
    for n in 0..USERS {
        let user = cluster[1].user(&format!("u{n}"));
        for device in ["phone", "tablet"] {
            cluster[second].leave_session(&user, &format!("u{n}-{device}"), &[&format!("chat/u{n}/#")]);
        }
    }
    // The worker dies with the leader before it has acknowledged anything, so QoS 1 has no reason to repeat an event.
    let mut doomed = cluster[leader].resume_session(&root, "worker");
    doomed.subscribe(&[WORKERS]);
    doomed.auto_ack = false;

    let addr = cluster[second].tcp;
    let connect = root.connect(Version::V5, "publisher");
    let (progress, windows) = mpsc::channel();
    let publisher = thread::spawn(move || publish_numbers(addr, &connect, &progress));
    doomed.message();
    windows.iter().find(|sent| *sent >= MESSAGES / 4).unwrap();
    cluster.kill(leader);
    let acknowledged = publisher.join().unwrap();
    assert!(acknowledged.contains(&0) && acknowledged.contains(&(MESSAGES - 1)), "{acknowledged:?}");

    let mut worker = cluster[third].resume_session(&root, "worker");
    let mut backend = cluster[third].client(&root, Version::V5, "backend");
    backend.publish_ok("chat/u0/m", "end", 1);
    let mut notified = BTreeSet::new();
    loop {
        let event = worker.message().event("offline");
        let Ok(n) = event["payload"].as_str().unwrap().parse::<usize>() else { break };
        assert_eq!(event["topic"], format!("chat/u{}/m", n % USERS));
        assert_eq!(event["userid"], format!("u{}", n % USERS));
        assert!(notified.insert(n), "two events for message {n}");
    }
    println!("{} messages were acknowledged, and {} have an event", acknowledged.len(), notified.len());
    let missing: Vec<_> = acknowledged.difference(&notified).collect();
    assert!(missing.is_empty(), "no event for {missing:?}");
}

#[test]
fn only_a_stored_message_that_no_connected_device_gets_is_an_event() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let absent = broker.user("ua");
    let present = broker.user("ub");
    broker.leave_session(&absent, "ua-phone", &["chat/ua/#", "fanout/#"]);
    broker.leave_session(&present, "ub-phone", &["chat/ub/#"]);
    let mut tablet = broker.resume_session(&present, "ub-tablet");
    tablet.subscribe(&["chat/ub/#"]);
    broker.leave_session(&root, "worker", &[WORKERS]);

    let mut backend = broker.client(&root, Version::V5, "backend");
    backend.publish_ok("chat/ua/m", "QoS 0", 0);
    backend.publish_ok("fanout/news", "broadcast", 1);
    backend.publish_ok("chat/ub/m", "another device is online", 1);
    assert_eq!(backend.publish(&Publish::new("chat/ua/m", [0xff, 0], 2)), Outcome::Acked(0));
    let groups = broker.rest.get("/api/v1/groups").json();
    let group = json!({"name": "push", "filter": "$events/offline/+", "members": 1, "online": 0, "backlog": 1});
    assert_eq!(groups, json!({"groups": [group]}));

    let event = broker.resume_session(&root, "worker").message().event("offline");
    let expected = json!({
        "userid": "ua", "topic": "chat/ua/m", "qos": 2, "at": event["at"], "payload": "/wA=", "payload_encoding": "base64",
        "payload_bytes": 2, "truncated": false, "reason": "offline", "expires_at": event["expires_at"],
    });
    assert_eq!(event, expected);
}
