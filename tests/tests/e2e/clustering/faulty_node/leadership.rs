//! Leadership goes to a node through which the majority can commit. A leads when each test begins.

use std::time::Duration;

use ciqadamq_tests::{Traffic, WAIT, eventually_within, happens_within};

use super::site::{PATIENCE, Site};
use super::store::Queue;

#[test]
fn leader_with_slow_syncs_steps_down() {
    leader_with_delayed_syncs(Duration::from_secs(2));
}

#[test]
fn leader_whose_syncs_hang_steps_down() {
    leader_with_delayed_syncs(Duration::MAX);
}

fn leader_with_delayed_syncs(delay: Duration) {
    let (mut site, [a, b, c]) = Site::start(Traffic::options());
    let traffic = site.traffic(&[b, c]);
    site.host(a).set_sync_delay(delay);
    wait_for_leader(&site, [b, c]);
    site.assert_serving([b, c]);
    traffic.wait_progress();
    assert_stepped_down(&site, a);
    site.host(a).set_sync_delay(Duration::ZERO);
    traffic.finish();
    site.assert_recovered();
    site.assert_serving([a, b]);
}

#[test]
fn leader_is_elected_although_a_voter_syncs_slowly() {
    let (mut site, [a, b, c]) = Site::start(Traffic::options());
    let queue = Queue::create(&site.cluster[a]);
    Queue::publish(&mut queue.backend(&site.cluster[a]), 0..3);
    site.host(b).set_sync_delay(Duration::from_secs(1));
    site.cluster.kill(a);
    wait_for_leader(&site, [b, c]);
    site.assert_serving([b, c]);
    assert!(site.host(b).delayed_syncs() > 0);
    site.host(b).set_sync_delay(Duration::ZERO);
    site.cluster[a].spawn();
    site.assert_recovered();
    assert_eq!(queue.read(&site.cluster[a]), [0, 1, 2]);
}

#[test]
fn link_that_works_one_way_moves_the_leadership() {
    let (mut site, [a, b, c]) = Site::start(Traffic::options());
    let traffic = site.traffic(&[b, c]);
    let starts = site.host(a).starts();
    let partition = site.cluster.block_calls(&[(b, a), (c, a)]);
    wait_for_leader(&site, [b, c]);
    site.assert_serving([b, c]);
    traffic.wait_progress();
    assert_eq!(site.host(a).starts(), starts, "the leadership moved because A restarted its process");
    drop(partition);
    traffic.finish();
    site.assert_recovered();
    site.assert_serving([a, b]);
}

/// Only B reaches both others, so all three can serve if it leads.
#[test]
fn link_cut_between_the_leader_and_one_follower_moves_the_leadership() {
    let (mut site, [a, b, c]) = Site::start(Traffic::options());
    let traffic = site.traffic(&[b, c]);
    let partition = site.cluster.partition(a, &[c]);
    wait_for_leader(&site, [b, c]);
    site.assert_serving([b, c]);
    traffic.wait_progress();
    assert_eq!(site.leader(b), Some(b));
    drop(partition);
    traffic.finish();
    site.assert_recovered();
    site.assert_serving([a, c]);
}

#[test]
fn stopping_leader_hands_over_first() {
    let (mut site, [a, b, c]) = Site::start(Traffic::options());
    let queue = Queue::create(&site.cluster[a]);
    let mut backend = queue.backend(&site.cluster[b]);
    let traffic = site.traffic(&[b, c]);
    let logged = site.cluster[a].log().len();
    assert_eq!(site.cluster[a].sigterm().code, Some(0));
    Queue::publish(&mut backend, 0..3);
    site.assert_serving([b, c]);
    assert!(site.cluster[a].log()[logged..].contains("stepping down"), "A stopped without handing over");
    site.cluster[a].spawn();
    traffic.finish();
    site.assert_recovered();
    assert_eq!(queue.read(&site.cluster[a]), [0, 1, 2]);
}

#[track_caller]
fn wait_for_leader(site: &Site, nodes: [u8; 2]) {
    eventually_within(PATIENCE, "B or C leads the session log", || site.have_own_leader(nodes).then_some(()));
}

#[track_caller]
fn assert_stepped_down(site: &Site, node: u8) {
    let node = &site.cluster[node];
    let is_counted = happens_within(WAIT, || node.rest.metric("ciqadamq_sessions_step_downs_total", &[]) >= 1.0);
    assert!(is_counted, "the leader did not step down by itself");
    assert!(node.log().contains("stepping down"));
}
