//! The faults that are injected into nodes.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::{Cluster, DiskError, Host, Random, eventually_within};

use crate::ledger::Ledger;

/// How long an injected disk error may take to hit a call. A node reads its files only when the backlog's device
/// connects to it, or when it compacts them.
const FIRST_ERROR_WITHIN: Duration = Duration::from_secs(90);

/// Injects one random fault, and waits until the cluster has recovered.
pub fn one(cluster: &mut Cluster, hosts: &[Host], ledger: &Ledger, random: &mut Random) {
    thread::sleep(random.millis(500, 2500));
    let any = 1 + random.below(3) as u8;
    let raft = ["sessions", "sessions", "routes", "users"][random.below(4) as usize];
    let leader = cluster.rafts(any)[raft]["leader"].as_u64().map_or(any, |node| node as u8);
    let began = Instant::now();
    let can_cut = cluster.can_cut();
    let victims: Vec<u8> = match random.below(22) {
        0..=2 => kill(cluster, ledger, &[any], random.millis(0, 3000)),
        3..=4 => kill(cluster, ledger, &[leader], random.millis(0, 3000)),
        5..=6 => stop(cluster, ledger, any, random.millis(300, 6000)),
        7..=8 => stop(cluster, ledger, leader, random.millis(300, 6000)),
        10 if can_cut => cut(cluster, ledger, any, random.millis(500, 12_000)),
        11 if can_cut => cut(cluster, ledger, leader, random.millis(500, 12_000)),
        13..=14 => lose_disk(cluster, ledger, any, random),
        15..=16 => lose_disk(cluster, ledger, leader, random),
        17..=21 => {
            let error = DiskError::ALL[random.below(4) as usize];
            let nodes = match random.below(4) {
                0 => cluster.ids().collect(),
                1 => vec![leader],
                _ => vec![any],
            };
            fail_disks(hosts, ledger, &nodes, error, random.millis(300, 4000))
        }
        _ => {
            let other = cluster.ids().find(|n| *n != any && random.below(2) == 0).unwrap_or(any % 3 + 1);
            kill(cluster, ledger, &[any, other], random.millis(0, 2000))
        }
    };
    cluster.wait_ready();
    println!("  {victims:?} back after {:?}", began.elapsed());
}

/// Each kind of disk error on one node, so that even a short run has them all.
pub fn each_disk_error(cluster: &mut Cluster, hosts: &[Host], ledger: &Ledger, random: &mut Random) {
    for error in DiskError::ALL {
        let node = 1 + random.below(3) as u8;
        fail_disks(hosts, ledger, &[node], error, random.millis(300, 1500));
        cluster.wait_ready();
    }
}

/// The errors last for `time` after the first one. No node is restarted.
fn fail_disks(hosts: &[Host], ledger: &Ledger, nodes: &[u8], error: DiskError, time: Duration) -> Vec<u8> {
    println!("disk error {error:?} on {nodes:?} for {time:?}");
    let hosts = || nodes.iter().map(|node| &hosts[usize::from(*node) - 1]);
    let failed_calls = || hosts().map(Host::failed_calls).sum::<i32>();
    let disturb = || nodes.iter().for_each(|node| ledger.disturb(*node));
    let before = failed_calls();
    hosts().for_each(|host| host.set_disk_error(Some(error)));
    eventually_within(FIRST_ERROR_WITHIN, "a call meets the disk error", || {
        disturb();
        (failed_calls() > before).then_some(())
    });
    thread::sleep(time);
    hosts().for_each(|host| host.set_disk_error(None));
    disturb();
    nodes.to_vec()
}

fn kill(cluster: &mut Cluster, ledger: &Ledger, nodes: &[u8], pause: Duration) -> Vec<u8> {
    println!("kill {nodes:?}, start after {pause:?}");
    for node in nodes {
        ledger.disturb(*node);
        cluster.kill(*node);
    }
    thread::sleep(pause);
    for node in nodes {
        cluster[*node].spawn();
    }
    nodes.to_vec()
}

/// A node that loses only its sessions rejoins by itself. One that loses its users needs the operator.
fn lose_disk(cluster: &mut Cluster, ledger: &Ledger, node: u8, random: &mut Random) -> Vec<u8> {
    // Without its last old member, a mixed cluster starts the next version, and the old node could not return.
    let is_replaced = random.below(2) == 0 && cluster[node].binary.is_none();
    let dir = if is_replaced { "data" } else { "data/sessions" };
    println!("kill {node} and delete {dir}");
    ledger.disturb(node);
    cluster.destroy(node, dir);
    thread::sleep(random.millis(0, 3000));
    if is_replaced {
        cluster.replace(node, node % 3 + 1);
    } else {
        cluster[node].spawn();
    }
    ledger.disturb(node);
    vec![node]
}

fn stop(cluster: &mut Cluster, ledger: &Ledger, node: u8, pause: Duration) -> Vec<u8> {
    println!("stop {node} for {pause:?}");
    ledger.disturb(node);
    cluster.stop(node);
    thread::sleep(pause);
    cluster.resume(node);
    ledger.disturb(node);
    vec![node]
}

fn cut(cluster: &mut Cluster, ledger: &Ledger, node: u8, pause: Duration) -> Vec<u8> {
    println!("cut {node} off for {pause:?}");
    ledger.disturb(node);
    cluster.cut_off(node);
    thread::sleep(pause);
    cluster.mend(node);
    ledger.disturb(node);
    vec![node]
}
