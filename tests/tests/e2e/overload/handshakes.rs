//! A storm of TLS handshakes on the recommended site. Its figures are a benchmark too: see perf/README.md.

mod phones;

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Event, Packet, Publish};
use ciqadamq_tests::openssl::site_certificate;
use ciqadamq_tests::{Broker, BrokerOptions, Cgroup, Client, Cluster, Role, Signal, SiteOptions, Version};

use self::phones::Phones;

const PHONES: usize = 6000;
const ADDRESSES: u8 = 200;
const TOPIC: &str = "chat/sleeper/inbox";
const PUBLISH_PAUSE: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(180);

/// A publisher's experience. A failure does not panic, so that an older binary's figures are printed too.
struct Wait {
    longest: Duration,
    failure: Option<Event>,
}

#[test]
#[ignore = "wants the machine for itself, cgroup v1 and 7,000 open files"]
fn publishers_continue_while_6000_phones_reconnect_to_nodes_in_a_cgroup() {
    let cgroups = [(); 3].map(|()| Cgroup::with_cpu(1.0));
    let plan = SiteOptions { tls: site_certificate(2048), ..SiteOptions::default() };
    // Cheap hashes only shorten the creation of the users. A login uses the fast verifier.
    let options = BrokerOptions::new().set("auth.argon2.m_cost", 64).set("auth.argon2.t_cost", 1);
    let mut cluster = Cluster::prepare_site(&plan, |n| options.clone().cgroup(&cgroups[usize::from(n) - 1]));
    cluster.launch();
    cluster.wait_session_voters(&[1, 2, 3]);
    let mut phones = Phones::new(&cluster, plan.tls.ca.as_ref().unwrap(), PHONES, ADDRESSES);

    let [leader, mut follower, mut stopping] = cluster.by_role(Role::Leader);
    if cluster.rafts(leader)["users"]["leader"] == stopping {
        std::mem::swap(&mut follower, &mut stopping);
    }
    let survivors = [&cluster[leader], &cluster[follower]];
    phones.connect(cluster[stopping].tcp);
    let publishers = publishers(survivors);
    let terms_before = terms(survivors);

    let (storm, longest_waits) = thread::scope(|scope| {
        let storm = scope.spawn(|| phones.fail_over(survivors.map(|node| node.tcp)));
        let longest_waits = thread::scope(|scope| {
            let publishing = publishers.map(|client| scope.spawn(|| longest_wait(client, || storm.is_finished())));
            cluster[stopping].signal(Signal::Term);
            publishing.map(|thread| thread.join().unwrap())
        });
        (storm.join().unwrap(), longest_waits)
    });

    let [on_leader, on_follower] = longest_waits.each_ref().map(|wait| wait.longest);
    let elections = terms(survivors) - terms_before;
    println!(
        "{PHONES} phones back after {:.2?} and {} retries; longest wait of a publisher: {on_leader:.0?} on the leader, \
         {on_follower:.0?} on the follower; {elections} elections",
        storm.took, storm.retries
    );
    for Wait { failure, .. } in longest_waits {
        assert!(failure.is_none(), "in place of a PUBACK: {failure:?}");
    }
    assert_eq!(elections, 0.0);
    assert!(on_leader.max(on_follower) < storm.took / 4, "a publisher has waited for much of the storm");
    phones.ping();
}

/// A client on each node. Their topic has an offline subscriber, so each message needs a commit.
fn publishers(nodes: [&Broker; 2]) -> [Client; 2] {
    let sleeper = nodes[0].user("sleeper").connect(Version::V5, "sleeper").persistent(3600);
    let (mut sleeper, _) = nodes[0].connect_when_available(&sleeper);
    sleeper.subscribe(&[TOPIC]);
    sleeper.disconnect();
    let backend = nodes[0].superuser("backend");
    nodes.map(|node| node.connect_when_available(&backend.connect(Version::V5, &format!("backend{}", node.pid()))).0)
}

fn longest_wait(mut publisher: Client, is_over: impl Fn() -> bool) -> Wait {
    let mut longest = Duration::ZERO;
    while !is_over() {
        let sent = Instant::now();
        publisher.send_publish(&Publish::new(TOPIC, "hello", 1));
        let response = publisher.next(PATIENCE);
        longest = longest.max(sent.elapsed());
        if !matches!(response, Event::Packet(Packet::Ack { code: 0, .. })) {
            return Wait { longest, failure: Some(response) };
        }
        thread::sleep(PUBLISH_PAUSE);
    }
    Wait { longest, failure: None }
}

/// The sum of both raft groups' highest terms.
fn terms(nodes: [&Broker; 2]) -> f64 {
    let highest = |name| nodes.iter().map(|node| node.rest.metric(name, &[])).fold(0.0, f64::max);
    highest("ciqadamq_sessions_raft_term") + highest("ciqadamq_users_raft_term")
}
