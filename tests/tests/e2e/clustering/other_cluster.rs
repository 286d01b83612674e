//! A staging site has our replication token, and the name of our node 2 leads to its node 2 for a while.

use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Version, eventually_within, random_token};

const PATIENCE: Duration = Duration::from_secs(60);
const MEMBERS_CHANGED: &str = "the members of the session log have changed";

#[test]
fn a_node_of_another_cluster_is_unreachable_until_the_name_leads_to_ours_again() {
    let options = BrokerOptions::new().set("api.repl_token", random_token());
    let mut ours = Cluster::prepare(3, |_| options.clone());
    let mut staging = Cluster::prepare(2, |_| options.clone());
    let (api, links) = (ours.detour_api(2), ours.detour(2));
    let (our_links, staging_links) = (links.target(), staging.detour(2));
    ours.launch();
    ours.wait_session_voters(&[1, 2, 3]);
    let root = ours[1].superuser("root");
    let changes = count(&ours, MEMBERS_CHANGED);

    // The staging site is still forming.
    staging[2].spawn();
    api.redirect(staging[2].rest.addr);
    ours.kill(2);
    wait_for_status(&ours[1], "belongs to no cluster yet");
    staging[1].spawn();
    staging.wait_ready();
    let cause = "the node at this address belongs to another cluster";
    wait_for_status(&ours[1], &format!("Node 2 does not report its state: not reachable: {cause}"));
    api.redirect(ours[2].rest.addr);
    ours[2].spawn();
    ours.wait_ready();

    // Our nodes go on forwarding to a node that has just fallen silent.
    let mut watcher = staging[2].watch();
    let mut publisher = ours[1].connect_when_available(&root.connect(Version::V5, "publisher")).0;
    let mut subscriber = ours[2].connect_when_available(&root.connect(Version::V5, "subscriber")).0;
    subscriber.subscribe(&["private"]);
    api.redirect(staging[2].rest.addr);
    links.redirect(staging_links.addr);
    ours.kill(2);
    eventually_within(PATIENCE, "the staging node refuses our link", || {
        publisher.send_publish(&Publish::new("private", "ours", 0));
        staging[2].log().contains("it may belong to another cluster").then_some(())
    });
    assert_eq!(watcher.seen(), []);
    wait_for_status(&ours[3], "give each cluster its own tokens");

    ours[2].spawn();
    api.redirect(ours[2].rest.addr);
    links.redirect(our_links);
    ours.wait_ready();
    let mut subscriber = ours[2].connect_when_available(&root.connect(Version::V5, "subscriber")).0;
    subscriber.subscribe(&["private"]);
    publisher.publish_ok("private", "back", 1);
    subscriber.until("private", "back");
    assert_eq!(count(&ours, MEMBERS_CHANGED), changes, "our node 2 was removed");
    assert_eq!(count(&staging, "installed a snapshot") + count(&staging, "set aside"), 0);
    assert!(staging.nodes().iter().all(Broker::is_ready));
}

/// A container can get the address of one that has ended.
#[test]
fn a_node_does_not_respond_in_the_place_of_another_of_its_cluster() {
    let mut cluster = Cluster::prepare_lean(3, |_| BrokerOptions::new());
    let api = cluster.detour_api(2);
    cluster.launch();
    cluster.wait_session_voters(&[1, 2, 3]);

    api.redirect(cluster[3].rest.addr);
    cluster.kill(2);
    let cause = "another node of this cluster has this address";
    wait_for_status(&cluster[1], &format!("Node 2 does not report its state: not reachable: {cause}"));

    api.redirect(cluster[2].rest.addr);
    cluster[2].spawn();
    wait_for_status(&cluster[1], "no problems");
}

#[track_caller]
fn wait_for_status(node: &Broker, text: &str) {
    let config = node.config().display().to_string();
    eventually_within(PATIENCE, &format!("`ciqadamq status` says: {text}"), || {
        let output = String::from_utf8(node.run(&["--config", &config, "status"]).stdout).unwrap();
        output.contains(text).then_some(())
    });
}

fn count(cluster: &Cluster, text: &str) -> usize {
    cluster.nodes().iter().map(|node| node.log().matches(text).count()).sum()
}
