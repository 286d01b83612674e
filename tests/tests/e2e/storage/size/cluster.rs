//! Prints the failover time and the cost of offline sessions on three nodes. The released binary works too.

use std::fs;
use std::time::Instant;

use ciqadamq_tests::{Broker, Cluster, Role, Version};

use super::{LATER_SECS, check_sample, fill, make_sessions, options, peak_kb, share};

/// Sessions created on one node before the next takes its turn.
const BATCH: usize = 1_000;
/// The released version keeps a socket for each offline session. A node with this many open files is restarted.
const OPEN_FILES_MAX: usize = 15_000;

/// The time from a node's death until its client has a new message on another node. A paused node stands for a dead
/// machine, whose sockets nobody closes.
#[test]
#[ignore = "measures: needs an idle machine"]
fn failover_time() {
    let mut cluster = Cluster::start_default();
    let root = cluster[1].superuser("root");
    let mut lost = 0;
    for (fault, role) in ["killed", "paused"].into_iter().flat_map(|fault| Role::BOTH.map(|role| (fault, role))) {
        let [victim, second, third] = cluster.by_role(role);
        let name = format!("{role:?}-{fault}");
        let connect = root.connect(Version::V5, &name).persistent(LATER_SECS);
        let (mut old, _) = cluster[victim].connect_when_available(&connect);
        old.subscribe(&[&name]);
        let (mut publisher, _) = cluster[third].connect_when_available(&root.connect(Version::V5, ""));
        let began = Instant::now();
        if fault == "killed" {
            cluster.kill(victim)
        } else {
            cluster.stop(victim)
        }
        let (mut client, connack) = cluster[second].connect_when_available(&connect);
        let (connected, present) = (began.elapsed(), connack.session_present);
        if !present {
            lost += 1;
            client.subscribe(&[&name]);
        }
        publisher.publish_ok(&name, "served", 1);
        client.expect(&name, "served");
        println!("{name}: CONNACK after {connected:.2?}, message after {:.2?}, session {present}", began.elapsed());
        if fault == "killed" {
            cluster[victim].spawn()
        } else {
            cluster.resume(victim)
        }
        cluster.wait_ready();
    }
    assert_eq!(lost, 0, "sessions were lost");
}

#[test]
#[ignore = "measures: needs an idle machine"]
fn offline_sessions_10k() {
    offline_sessions(share(10_000));
}

#[test]
#[ignore = "takes minutes: 100,000 sessions with 10 messages each"]
fn offline_sessions_100k() {
    offline_sessions(share(100_000));
}

fn offline_sessions(sessions: usize) {
    const MESSAGES: usize = 10;
    let began = Instant::now();
    let mut cluster = Cluster::start(3, |_| options());
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    report(&cluster, "empty cluster", began);

    let began = Instant::now();
    for (first, node) in (0..sessions).step_by(BATCH).zip([1, 2, 3].into_iter().cycle()) {
        if fs::read_dir(format!("/proc/{}/fd", cluster[node].pid())).unwrap().count() > OPEN_FILES_MAX {
            println!("restarting node {node} to close its sockets");
            cluster[node].restart();
        }
        make_sessions(&cluster[node], &ua, first, BATCH.min(sessions - first));
    }
    report(&cluster, &format!("{sessions} sessions created"), began);

    let began = Instant::now();
    fill(&cluster[1], &root, sessions, MESSAGES);
    let filled = report(&cluster, &format!("{} messages queued", sessions * MESSAGES), began);

    cluster.kill(2);
    let began = Instant::now();
    cluster[2].spawn();
    cluster.wait_ready();
    let restarted = report(&cluster, "node 2 killed and ready again", began);
    check_sample(&cluster[2], &ua, sessions, MESSAGES);
    assert!(filled.max(restarted) <= 400, "a node uses more than 400 MB");
}

/// Prints a step, and returns the largest resident size in MB.
fn report(cluster: &Cluster, step: &str, began: Instant) -> u64 {
    let each = |kb: fn(&Broker) -> u64| [1, 2, 3].map(|node| kb(&cluster[node]) >> 10);
    let resident = each(|node| node.resident_kb().unwrap());
    println!("{step}: {:.1?}, resident {resident:?} MB, peak {:?} MB", began.elapsed(), each(peak_kb));
    resident.into_iter().max().unwrap()
}
