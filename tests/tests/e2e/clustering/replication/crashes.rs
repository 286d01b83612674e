//! Nodes restart under [`Traffic`], whose clients move between them at any moment.
//!
//! `CIQADAMQ_SEED` selects the faults. `CIQADAMQ_CRASHES` and `CIQADAMQ_CLUSTERS` size the long run.

use std::thread;

use ciqadamq_tests::{Cluster, Random, Role, Traffic, env_number};

#[test]
fn rolling_restart_keeps_sessions_and_order() {
    let mut cluster = Cluster::start(3, |_| Traffic::options());
    let traffic = Traffic::start(cluster.nodes(), &mut Random::from_env());
    for node in cluster.by_role::<3>(Role::Leader) {
        assert_eq!(cluster[node].sigterm().code, Some(0));
        traffic.wait_progress();
        cluster[node].start_again();
    }
    traffic.finish();
}

#[test]
fn moving_clients_lose_nothing_in_three_crashes() {
    crash_cluster(3, Random::from_env());
}

#[test]
#[ignore = "takes minutes and needs a release build"]
fn moving_clients_lose_nothing_in_three_hundred_crashes() {
    let clusters = env_number("CIQADAMQ_CLUSTERS").unwrap_or(6);
    let each = env_number("CIQADAMQ_CRASHES").unwrap_or(300).div_ceil(clusters);
    let mut random = Random::from_env();
    thread::scope(|scope| {
        for _ in 0..clusters {
            let random = random.fork();
            scope.spawn(move || crash_cluster(each, random));
        }
    });
    println!("{} crashes in {clusters} clusters", each * clusters);
}

/// Kills the leader and a follower in turn. Of every ten crashes, the third takes two nodes.
fn crash_cluster(crashes: u64, mut random: Random) {
    let mut cluster = Cluster::start(3, |_| Traffic::options());
    let traffic = Traffic::start(cluster.nodes(), &mut random);
    for crash in 0..crashes {
        let nodes: [u8; 3] = cluster.by_role(Role::BOTH[crash as usize % 2]);
        let victims = &nodes[..if crash % 10 == 2 { 2 } else { 1 }];
        // Some nodes return before an election, and some after they were marked down.
        let downtime = if random.below(5) == 0 { random.millis(2500, 4500) } else { random.millis(0, 1500) };
        println!("port {}: crash {} of {crashes}: {victims:?} for {downtime:?}", cluster[1].tcp.port(), crash + 1);
        victims.iter().for_each(|node| cluster.kill(*node));
        thread::sleep(downtime);
        victims.iter().for_each(|node| cluster[*node].spawn());
        cluster.wait_ready();
        traffic.wait_progress();
    }
    traffic.finish();
}
