//! Sessions resume on the surviving nodes, and on the lost node when it returns.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::{BrokerOptions, Cluster, Role, WAIT, eventually_within, request};

use super::devices::Devices;

/// A step of a test. It gets the victim and the two survivors.
type Step = fn(&mut Cluster, [u8; 3]);

pub(super) fn survives(fail: Step, recover: Step) {
    let mut cluster = Cluster::start_default();
    let mut devices = Devices::create(&cluster[1]);
    for role in Role::BOTH {
        let nodes @ [victim, second, third] = cluster.by_role(role);
        let _online = devices.load(&cluster[victim]);
        fail(&mut cluster, nodes);
        devices.publish(&cluster[second], 10);
        devices.check(&cluster[third]);
        devices.publish(&cluster[third], 10);
        recover(&mut cluster, nodes);
        cluster.wait_ready();
        cluster.wait_session_voters(&nodes);
        devices.check(&cluster[victim]);
    }
}

#[test]
fn sessions_survive_a_killed_node() {
    survives(|cluster, [victim, ..]| cluster.kill(victim), |cluster, [victim, ..]| cluster[victim].spawn());
}

#[test]
fn sessions_survive_a_paused_node() {
    survives(|cluster, [victim, ..]| cluster.stop(victim), |cluster, [victim, ..]| cluster.resume(victim));
}

/// The devices return 3 s after `/ready`. That gives an outdated copy of their sessions on the node time to take
/// effect.
#[test]
fn sessions_survive_a_stopped_node_and_return_to_it() {
    survives(
        |cluster, [victim, ..]| assert_eq!(cluster[victim].sigterm().code, Some(0)),
        |cluster, [victim, ..]| {
            cluster[victim].start_again();
            thread::sleep(Duration::from_secs(3));
        },
    );
}

#[test]
fn sessions_survive_a_removed_node() {
    survives(
        |cluster, [victim, second, third]| {
            cluster.order(second, &["cluster", "remove", &victim.to_string()]);
            cluster.wait_session_voters(&[second, third]);
        },
        |cluster, [victim, second, _]| {
            cluster.destroy(victim, "data");
            cluster[victim].spawn();
            cluster.add(victim, second);
        },
    );
}

#[test]
fn sessions_survive_a_lost_disk() {
    survives(
        |cluster, [victim, ..]| cluster.destroy(victim, "data"),
        |cluster, [victim, second, _]| cluster.replace(victim, second),
    );
}

#[test]
fn sessions_survive_the_loss_of_two_nodes_of_five() {
    let mut cluster = Cluster::start(5, |_| BrokerOptions::new());
    let [leader, follower, third, fourth, _] = cluster.by_role(Role::Leader);
    let mut devices = Devices::create(&cluster[leader]);
    let _online = devices.load(&cluster[follower]);
    devices.publish(&cluster[leader], 10);
    cluster.destroy(leader, "data/sessions");
    cluster.stop(follower);
    devices.check(&cluster[third]);
    devices.publish(&cluster[fourth], 10);
    cluster[leader].spawn();
    cluster.resume(follower);
    cluster.wait_ready();
    devices.check(&cluster[leader]);
    devices.check(&cluster[follower]);
}

#[test]
fn a_cluster_shrinks_to_a_single_node_and_keeps_its_sessions() {
    let mut cluster = Cluster::start_default();
    let mut devices = Devices::create(&cluster[1]);
    let leader = cluster.rafts(1)["users"]["leader"].as_u64().unwrap() as u8;
    let (second, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let without_cluster = |config: std::path::PathBuf| {
        let mut is_kept = true;
        let text = std::fs::read_to_string(&config).unwrap();
        let lines = text.split_inclusive('\n').filter(|line| {
            if line.starts_with('[') {
                is_kept = !line.starts_with("[cluster");
            }
            is_kept
        });
        std::fs::write(&config, lines.collect::<String>()).unwrap();
    };
    drop(devices.load(&cluster[leader]));
    cluster.kill(leader);
    cluster.order(last, &["cluster", "remove", &leader.to_string()]);
    cluster.wait_session_voters(&[second.min(last), second.max(last)]);
    // The node stops before the other groups have removed it.
    cluster.order(second, &["cluster", "remove", &second.to_string()]);
    cluster.kill(second);
    let (rest, bearer) = (&cluster[last].rest, format!("Bearer {}", cluster[last].rest.token));
    eventually_within(4 * WAIT, "the routes have one voter", || {
        // The node restarts meanwhile.
        let view = request(rest.addr, "GET", "/api/v1/cluster", &[("Authorization", &bearer)], None).ok()?.json();
        (view["nodes"][usize::from(last) - 1]["rafts"]["routes"]["voters"] == serde_json::json!([last])).then_some(())
    });
    cluster[last].wait_ready().unwrap();
    devices.check(&cluster[last]);

    drop(devices.load(&cluster[last]));
    cluster[last].sigterm();
    without_cluster(cluster[last].config());
    cluster[last].spawn();
    cluster[last].wait_ready().unwrap();
    devices.check(&cluster[last]);

    without_cluster(cluster[leader].config());
    cluster[leader].spawn();
    assert_eq!(cluster[leader].wait().code, Some(1));
    assert!(cluster[leader].log().contains("set cluster.enabled = true"), "{}", cluster[leader].log());
}
