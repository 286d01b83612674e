//! Only the leader A and the follower B have an acknowledged entry. B forgets it, and then reaches only C.

use std::time::Duration;

use ciqadamq_tests::{BrokerOptions, Partition, Version, eventually_within, happens_within};

use super::site::{PATIENCE, Site, has_line};
use super::store::{self, Queue};

/// Longer than B and C need for an election if B votes.
const ELECTION_WINDOW: Duration = Duration::from_secs(6);

#[test]
fn node_with_a_damaged_log_tail_does_not_vote_and_nothing_is_lost() {
    let (mut site, nodes @ [a, b, c]) = Site::start(BrokerOptions::new());
    let queue = Queue::create(&site.cluster[a]);
    let partition = commit_without_c_and_kill_b(&mut site, &queue, nodes);
    store::find(&site.cluster[b], "log", 0).expect("B has the entry").erase_rest();
    site.cluster[b].spawn();
    wait_for_open_store(&site, b);
    let elected = happens_within(ELECTION_WINDOW, || site.have_own_leader([b, c]));
    drop(partition);

    site.cluster.wait_ready();
    assert_private_messages_stay_private(&site, a, b);
    assert!(!elected, "B and C elected a leader that lacks an acknowledged entry");
    for node in nodes {
        assert_eq!(queue.read(&site.cluster[node]), [0], "node {node}");
    }
    site.assert_recovered();
}

/// B cannot detect this, so the majority loses the entry.
#[test]
fn rewound_majority_makes_the_old_leader_report_the_loss_and_rejoin() {
    let (mut site, nodes @ [a, b, c]) = Site::start(BrokerOptions::new());
    let queue = Queue::create(&site.cluster[a]);
    let epoch = queue.watch_epoch(&site.cluster[a]);
    site.assert_one_state();
    store::back_up(&site.cluster, b);
    let starts = site.host(a).starts();

    let partition = commit_without_c_and_kill_b(&mut site, &queue, nodes);
    store::rewind(&site.cluster[b]);
    site.cluster[b].spawn();
    wait_for_open_store(&site, b);
    eventually_within(PATIENCE, "B and C elect a leader", || site.have_own_leader([b, c]).then_some(()));
    drop(partition);

    let reported = happens_within(PATIENCE, || has_line(&site.cluster[a].log(), "ERROR", "diverged"));
    site.cluster.wait_ready();
    assert_private_messages_stay_private(&site, a, b);
    assert!(reported, "A did not report that it diverged");
    for node in nodes {
        assert_eq!(queue.read(&site.cluster[node]), [0; 0], "node {node}");
    }
    queue.expect_new_epoch(&site.cluster[c], &epoch);
    site.assert_one_state();
    assert_eq!(site.diverged(), [a]);
    let kept = store::set_aside(&site.cluster[a], "raft.diverged-");
    let [kept] = kept.as_slice() else { panic!("A kept these stores: {kept:?}") };
    assert!(store::find_in(kept, 0).is_some(), "the store that A kept lacks the lost message");
    assert_eq!(site.host(a).starts(), starts, "A restarted its process");
}

/// Returns the partitions that separate A from the others.
fn commit_without_c_and_kill_b(site: &mut Site, queue: &Queue, [a, b, c]: [u8; 3]) -> [Partition; 2] {
    let mut backend = queue.backend(&site.cluster[a]);
    assert_eq!(site.leader(a), Some(a), "the leader changed before the fault");
    let from_c = site.cluster.partition(a, &[c]);
    Queue::publish(&mut backend, 0..1);
    site.cluster.kill(b);
    let from_b = site.cluster.partition(a, &[b]);
    assert!(store::find(&site.cluster[c], "log", 0).is_none(), "C received the entry");
    [from_b, from_c]
}

fn wait_for_open_store(site: &Site, node: u8) {
    site.cluster[node].rest.wait_listening();
    let is_open = || site.cluster.rafts(node).get("sessions").map(drop);
    eventually_within(PATIENCE, "the node opens its session store", is_open);
}

/// If the two replicas number their sessions differently, u1's subscription ends up in u0's session.
fn assert_private_messages_stay_private(site: &Site, a: u8, b: u8) {
    let cluster = &site.cluster;
    let root = cluster[b].superuser("root");
    let [u0, u1] = ["u0", "u1"].map(|name| cluster[b].user(name).connect(Version::V5, name).persistent(600));
    let (mut backend, _) = cluster[a].connect_when_available(&root.connect(Version::V5, "backend"));
    let (mut bystander, _) = cluster[a].connect_when_available(&u0);
    let (mut recipient, _) = cluster[b].connect_when_available(&u1);
    recipient.subscribe(&["chat/u1/#"]);
    for number in 0..20 {
        backend.publish_ok("chat/u1/private", &number.to_string(), 1);
    }
    assert_eq!(bystander.pending(), [], "u0 received u1's messages");
    for number in 0..20 {
        recipient.expect("chat/u1/private", &number.to_string());
    }
    bystander.subscribe(&["chat/u0/#"]);
    backend.publish_ok("chat/u0/end", "end", 1);
    assert_eq!(bystander.until("chat/u0/end", "end"), [], "u0 received u1's messages");
}
