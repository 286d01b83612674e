//! When a member of a shared subscription leaves, its undelivered messages go to another member.

use std::time::Duration;

use ciqadamq_tests::mqtt::{Connect, id};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Version, WAIT, eventually};

const JOBS: u32 = 10;

/// Connects a member of the group that acknowledges no message.
fn idle(broker: &Broker, connect: &Connect) -> Client {
    let (mut worker, _) = broker.connect(connect).accepted();
    worker.auto_ack = false;
    worker.subscribe(&["$share/workers/chatsync"]);
    worker
}

fn busy(broker: &Broker, root: &Account) -> Client {
    let mut worker = broker.client(root, Version::V5, "busy");
    worker.subscribe(&["$share/workers/chatsync"]);
    worker
}

fn publish(device: &mut Client, qos: u8) {
    for job in 0..JOBS {
        device.publish_ok("chatsync", &job.to_string(), qos);
    }
}

/// Receives up to `count` jobs, and returns them in their order of arrival. It returns fewer if no more arrive.
fn in_order(worker: &mut Client, count: usize) -> Vec<u32> {
    let mut jobs = Vec::new();
    while jobs.len() < count
        && let Ok(message) = worker.message_within(WAIT)
    {
        jobs.push(message.text().parse().unwrap());
    }
    jobs
}

/// Like [`in_order`], but sorted.
fn jobs(worker: &mut Client, count: usize) -> Vec<u32> {
    let mut jobs = in_order(worker, count);
    jobs.sort_unstable();
    jobs
}

#[test]
fn messages_of_an_ended_member_go_to_another() {
    type End = fn(&Broker, &Connect, Client);
    // The ways in which a member ends: its connection breaks, its session expires, an operator deletes it, or its
    // client makes a clean start while connected or while offline.
    let ends: [(&str, u32, End); 5] = [
        ("broke", 0, |_, _, worker| worker.cut()),
        ("expired", 1, |_, _, worker| worker.cut()),
        ("removed", 600, |broker, _, worker| {
            worker.cut();
            broker.rest.wait_offline("idle");
            assert_eq!(broker.rest.delete("/api/v1/sessions/idle").status, 204);
        }),
        ("replaced", 0, |broker, connect, _worker| drop(broker.connect(connect).accepted())),
        ("begun anew", 600, |broker, connect, worker| {
            worker.cut();
            broker.rest.wait_offline("idle");
            let mut anew = connect.clone();
            anew.clean = true;
            drop(broker.connect(&anew).accepted());
        }),
    ];
    for version in Version::COMMON {
        for (name, expiry_secs, end) in ends {
            let broker =
                Broker::start(BrokerOptions::new().set("mqtt.session_expiry_secs", i64::from(expiry_secs.max(1))));
            let (root, ua) = (broker.superuser("root"), broker.user("ua"));
            let connect = root.connect(version, "idle").receive_maximum(2);
            let connect = if expiry_secs > 0 { connect.persistent(expiry_secs) } else { connect };
            let worker = idle(&broker, &connect);
            let mut busy = busy(&broker, &root);
            publish(&mut broker.client(&ua, version, "device"), 1);
            end(&broker, &connect, worker);
            assert_eq!(jobs(&mut busy, JOBS as usize), (0..JOBS).collect::<Vec<_>>(), "{name} {version:?}");
        }
    }
}

/// MQTT-4.8.2-5: the member may already have received the message, and the broker cannot know.
#[test]
fn a_sent_qos_2_message_is_not_redistributed() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let mut worker = broker.connect(&root.connect(Version::V5, "idle").receive_maximum(2)).accepted().0;
    worker.auto_ack = false;
    assert_eq!(worker.try_subscribe(&[("$share/workers/chatsync", 2)]), [2]);
    let mut busy = broker.client(&root, Version::V5, "busy");
    assert_eq!(busy.try_subscribe(&[("$share/workers/chatsync", 2)]), [2]);
    // A user's message would make the group an input queue, which takes such a message back.
    publish(&mut broker.client(&root, Version::V5, "sender"), 2);
    let sent = [worker.message(), worker.message()].map(|message| message.text().parse::<u32>().unwrap());
    worker.cut();
    let others: Vec<u32> = (0..JOBS).filter(|job| !sent.contains(job)).collect();
    assert_eq!(jobs(&mut busy, others.len()), others);
    assert!(busy.message_within(Duration::from_secs(1)).is_err());
}

/// Messages that a member has acknowledged, or received through another subscription, are not redistributed.
#[test]
fn only_the_groups_undelivered_messages_are_redistributed_in_order() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut device = broker.client(&ua, Version::V5, "device");
    for version in Version::COMMON {
        for qos in 1..=2 {
            let connect = root.connect(version, "first").receive_maximum(5).persistent(600);
            let (mut first, _) = broker.connect(&connect).accepted();
            assert_eq!(first.try_subscribe(&[("$share/workers/chatsync", qos)]), [qos]);
            // A 3.1.1 client gets a copy for each subscription.
            let copies = version.pick(1, 2);
            if copies == 2 {
                assert_eq!(first.try_subscribe(&[("+/#", qos)]), [qos]);
            }
            publish(&mut device, qos);
            assert_eq!(jobs(&mut first, copies * JOBS as usize).len(), copies * JOBS as usize);
            assert!(first.ping());
            first.cut();
            broker.rest.wait_offline("first");
            for job in JOBS..2 * JOBS {
                device.publish_ok("chatsync", &job.to_string(), qos);
            }
            let (mut second, _) = broker.connect(&root.connect(version, "second")).accepted();
            assert_eq!(second.try_subscribe(&[("$share/workers/chatsync", qos)]), [qos]);
            assert_eq!(broker.rest.delete("/api/v1/sessions/first").status, 204);
            assert_eq!(in_order(&mut second, JOBS as usize), (JOBS..2 * JOBS).collect::<Vec<_>>(), "{version:?}");
            assert!(second.message_within(Duration::from_millis(500)).is_err(), "{version:?} QoS {qos}");
            second.disconnect();
            broker.rest.wait_gone("second");
        }
    }
}

/// A member that reconnects gets redistributed messages like any other.
#[test]
fn members_that_die_one_after_the_other_lose_nothing() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let first = idle(&broker, &root.connect(Version::V5, "first").receive_maximum(2));
    publish(&mut broker.client(&ua, Version::V5, "device"), 1);
    let mut second = idle(&broker, &root.connect(Version::V5, "second").receive_maximum(2));
    first.cut();
    broker.rest.wait_gone("first");
    second.message();
    let first = idle(&broker, &root.connect(Version::V5, "first").receive_maximum(2));
    second.stream.reset();
    let mut busy = busy(&broker, &root);
    first.cut();
    assert_eq!(jobs(&mut busy, JOBS as usize), (0..JOBS).collect::<Vec<_>>());
}

/// A worker restarts at once, and gets new jobs before its old ones have been redistributed.
#[test]
fn messages_are_redistributed_even_if_their_member_reconnects_at_once() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let connect = root.connect(Version::V5, "idle").receive_maximum(100);
    let mut device = broker.client(&ua, Version::V5, "device");
    let first = idle(&broker, &connect);
    publish(&mut device, 1);
    first.cut();
    let mut again = idle(&broker, &connect);
    device.publish_ok("chatsync", &JOBS.to_string(), 1);
    assert_eq!(jobs(&mut again, JOBS as usize + 1), (0..=JOBS).collect::<Vec<_>>());
}

/// Jobs that arrive while a member leaves must not be lost.
#[test]
fn nothing_is_lost_while_members_come_and_go() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut busy = busy(&broker, &root);
    let mut device = broker.client(&ua, Version::V5, "device");
    let connect = root.connect(Version::V5, "idle").receive_maximum(20);
    // The 750 jobs fit into one queue, so none is dropped.
    let rounds = 0..15;
    for round in rounds.clone() {
        let worker = idle(&broker, &connect);
        for job in 0..50 {
            device.publish_ok("chatsync", &(50 * round + job).to_string(), 1);
        }
        worker.cut();
    }
    let published = 50 * rounds.len();
    let done = jobs(&mut busy, published);
    let missing: Vec<_> = (0..published as u32).filter(|job| !done.contains(job)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// A message that is too large for its member is skipped and not redistributed, so it must stay neither in the store
/// nor in memory.
#[test]
fn what_is_too_large_for_a_member_leaves_nothing() {
    const KB: u64 = 200;
    const MESSAGES: u32 = 500;
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let mut connect = root.connect(Version::V5, "small");
    connect.properties = connect.properties.int(id::MAXIMUM_PACKET_SIZE, 100);
    let (mut small, _) = broker.connect(&connect).accepted();
    small.subscribe(&["$share/workers/jobs"]);
    let mut backend = broker.client(&root, Version::V5, "backend");
    let payload = "x".repeat(KB as usize * 1024);
    let before = broker.resident_kb().expect("this test needs /proc");
    for _ in 0..MESSAGES {
        backend.publish_ok("jobs", &payload, 1);
    }
    eventually("each message is skipped once, and leaves the store", || {
        let skipped = broker.rest.metric("ciqadamq_delivery_too_large_total", &[]);
        let stored = broker.rest.metric("ciqadamq_session_store_messages", &[]);
        (skipped == f64::from(MESSAGES) && stored == 0.0).then_some(())
    });
    broker.wait_resident_below(before + u64::from(MESSAGES) * KB / 4);
    assert!(small.ping());
}
