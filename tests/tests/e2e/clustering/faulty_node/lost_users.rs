//! A node that has lost its users, and still has its sessions, stops nobody else.

use std::fs;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Outcome, Version, eventually_within};

use super::site::{PATIENCE, Site};

/// Follows "The user store is damaged" in the manual, up to the commands that add the node again.
fn restart_without_users(site: &mut Site, node: u8) {
    assert_eq!(site.cluster[node].sigterm().code, Some(0));
    let data = site.cluster[node].dir().join("data");
    fs::rename(data.join("users"), data.join("users.damaged")).unwrap();
    site.cluster[node].spawn();
    site.cluster[node].rest.wait_listening();
    site.cluster.wait_why(node, "this node was a member and has lost its data");
}

fn applied_index(site: &Site, node: u8) -> Option<u64> {
    site.cluster.rafts(node)["sessions"]["applied_index"].as_u64()
}

#[test]
fn node_without_users_leaves_the_election_to_the_others() {
    let (mut site, [a, b, c]) = Site::start(BrokerOptions::new());
    // Between equal logs, the higher node id would win.
    let (healthy, faulty) = (b.min(c), b.max(c));
    let root = site.cluster[a].superuser("root");
    restart_without_users(&mut site, faulty);
    eventually_within(PATIENCE, "the node has all entries", || {
        (applied_index(&site, faulty) == applied_index(&site, a)).then_some(())
    });

    site.cluster.stop(a);
    eventually_within(PATIENCE, "the healthy follower leads", || (site.leader(healthy) == Some(healthy)).then_some(()));
    let (mut client, _) = site.cluster[healthy].connect_when_available(&root.connect(Version::V5, "backend"));
    assert_eq!(client.publish(&Publish::new("state", "stored", 1).retained()), Outcome::Acked(0));
    site.cluster.resume(a);
    site.assert_serving([a, healthy]);
    assert!(!site.cluster[faulty].is_ready());

    site.cluster.remove(faulty, healthy);
    site.cluster.add(faulty, healthy);
    site.assert_recovered();
    site.assert_serving([faulty, a]);
}

#[test]
fn node_without_users_hands_over_if_only_it_can_win() {
    let (mut site, [a, b, c]) = Site::start(BrokerOptions::new());
    let root = site.cluster[a].superuser("root");
    restart_without_users(&mut site, c);
    let (mut client, _) = site.cluster[a].connect_when_available(&root.connect(Version::V5, "backend"));
    site.cluster.kill(b);
    assert_eq!(client.publish(&Publish::new("state", "only on A and C", 1).retained()), Outcome::Acked(0));

    site.cluster.kill(a);
    site.cluster[b].spawn();
    eventually_within(PATIENCE, "B leads", || {
        site.cluster[b].rest.wait_listening();
        (site.leader(b) == Some(b)).then_some(())
    });
    assert!(site.cluster[c].rest.metric("ciqadamq_sessions_step_downs_total", &["not_serving"]) >= 1.0);
    site.cluster[a].spawn();
    let (mut client, _) = site.cluster[b].connect_when_available(&root.connect(Version::V5, "reader"));
    client.subscribe(&["state"]);
    client.expect("state", "only on A and C");
}
