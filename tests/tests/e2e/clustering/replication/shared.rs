//! The work of a shared group goes to its connected members.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, Client, Cluster, Connect, Role, Version, WAIT};

fn worker(node: &Broker, connect: &Connect) -> Client {
    let (mut worker, _) = node.connect_when_available(connect);
    worker.subscribe(&["$share/w/chatsync"]);
    worker
}

fn publish_jobs(publisher: &mut Client, batch: &str) -> BTreeSet<String> {
    let jobs: BTreeSet<_> = (0..40).map(|n| format!("{batch} {n}")).collect();
    publisher.publish_burst(jobs.iter().map(|job| Publish::new("chatsync", job, 1)));
    jobs
}

#[track_caller]
fn expect_jobs(worker: &mut Client, mut jobs: BTreeSet<String>) {
    while !jobs.is_empty() {
        match worker.message_within(WAIT) {
            Ok(job) => assert!(jobs.remove(&job.text()), "{} is repeated", job.text()),
            Err(event) => panic!("{event:?}: {} jobs are missing: {jobs:?}", jobs.len()),
        }
    }
}

#[test]
fn living_worker_gets_the_jobs_of_a_killed_node() {
    let mut cluster = Cluster::start_default();
    let connect = cluster[1].superuser("root").connect(Version::V5, "");
    for role in Role::BOTH {
        let [victim, second, third] = cluster.by_role(role);
        let [_dead, mut living] = [victim, second].map(|node| worker(&cluster[node], &connect));
        let (mut publisher, _) = cluster[third].connect_when_available(&connect);
        cluster.kill(victim);
        // The node is dead but not yet marked down.
        thread::sleep(Duration::from_millis(300));
        expect_jobs(&mut living, publish_jobs(&mut publisher, &format!("{role:?}")));
        living.disconnect();
        cluster[victim].start_again();
    }
}

pub(super) fn connected_member_gets_the_work_of_an_offline_one(cluster: &Cluster) {
    let root = cluster[1].superuser("root");
    let mut leaving = worker(&cluster[3], &root.connect(Version::V5, "leaving").persistent(600).receive_maximum(5));
    leaving.auto_ack = false;
    let mut publisher = cluster[2].client(&root, Version::V5, "publisher");
    let mut jobs = publish_jobs(&mut publisher, "online");
    leaving.message();
    leaving.cut();
    cluster[2].rest.wait_offline("leaving");
    jobs.extend(publish_jobs(&mut publisher, "offline"));
    let mut connected = worker(&cluster[1], &root.connect(Version::V311, "connected"));
    jobs.extend(publish_jobs(&mut publisher, "joined"));
    expect_jobs(&mut connected, jobs);
}
