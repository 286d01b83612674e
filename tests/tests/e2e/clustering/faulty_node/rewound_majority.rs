//! Two nodes are started from old copies of their disks, and serve. The third, which has led a later term, returns.

use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Role, eventually_within};

use super::site::{PATIENCE, Site, create_superuser, has_line};
use super::store::{self, Queue};

/// More terms than the rewound nodes need for their election.
const LATER_TERMS: u64 = 3;

#[test]
fn restarted_leader_of_a_forgotten_term_takes_the_majoritys_data() {
    majority_keeps_its_data(Cluster::kill, |cluster, node| cluster[node].spawn());
}

#[test]
fn paused_leader_of_a_forgotten_term_takes_the_majoritys_data() {
    majority_keeps_its_data(|cluster, node| cluster.stop(node), |cluster, node| cluster.resume(node));
}

/// The copies and the lost messages are of one term, so only the record of its commit shows the third node the loss.
#[test]
fn a_node_that_was_stopped_in_order_reports_the_messages_that_a_rewound_majority_has_lost() {
    let (mut site, [leader, follower, intact]) = Site::start(options());
    let queue = Queue::create(&site.cluster[leader]);
    let epoch = queue.watch_epoch(&site.cluster[leader]);
    site.assert_one_state();
    [leader, follower].into_iter().for_each(|node| store::back_up(&site.cluster, node));
    Queue::publish(&mut queue.backend(&site.cluster[leader]), 0..20);
    site.assert_one_state();

    site.cluster[intact].sigterm();
    [leader, follower].into_iter().for_each(|node| site.cluster.kill(node));
    for node in [leader, follower] {
        store::rewind(&site.cluster[node]);
        site.cluster[node].spawn();
    }
    [leader, follower].into_iter().for_each(|node| site.cluster[node].wait_ready().unwrap());
    site.cluster[intact].spawn();
    eventually_within(PATIENCE, "the intact node reports the loss", || {
        has_line(&site.cluster[intact].log(), "ERROR", "at least 20").then_some(())
    });
    site.cluster.wait_ready();
    queue.expect_new_epoch(&site.cluster[leader], &epoch);
}

/// Both histories have a term with the same number, leader and start, so the third node's log seems to continue the others'.
#[test]
fn a_majority_that_has_repeated_a_term_keeps_its_data_across_a_restart() {
    let (mut site, _) = Site::start(options());
    let queue = Queue::create(&site.cluster[1]);
    site.assert_one_state();
    restart_first_two(&mut site.cluster, store::copy_data);
    site.cluster[3].start_again();
    // Each is an entry, so that the forgotten term is the longer one.
    let mut backend = queue.backend(&site.cluster[1]);
    (0..50).for_each(|number| Queue::publish(&mut backend, number..number + 1));
    site.assert_one_state();

    restart_first_two(&mut site.cluster, store::rewind);
    Queue::publish(&mut queue.backend(&site.cluster[1]), 100..105);
    site.cluster.kill(1);
    site.cluster.kill(2);
    site.cluster[1].spawn();
    site.cluster[3].spawn();
    site.cluster.wait_why(1, "node 3 has another history");
    site.cluster[2].spawn();
    site.cluster.wait_ready();
    site.assert_one_state();
    for node in site.cluster.nodes() {
        assert_eq!(queue.read(node), Vec::from_iter(100..105));
    }
}

#[test]
fn two_nodes_from_before_the_cluster_grew_take_the_data_of_the_other_three() {
    let (mut cluster, queue, deleted) = grow_to_five_and_rewind_two();
    [3, 4, 5].into_iter().for_each(|node| cluster[node].spawn());
    [1, 2].into_iter().for_each(|node| wait_until_repaired(&cluster[node], &deleted));
    cluster.wait_ready();
    for node in cluster.nodes() {
        assert_eq!(queue.read(node), Vec::from_iter(0..50));
    }
}

#[test]
fn nodes_whose_histories_have_both_changed_the_members_keep_their_data_and_report_the_split() {
    let (mut cluster, queue, deleted) = grow_to_five_and_rewind_two();
    // The removal gets a higher index in both logs than the growth has.
    Queue::publish(&mut queue.backend(&cluster[1]), 100..200);
    (0..20).for_each(|_| _ = create_superuser(&cluster[1]));
    cluster.remove(3, 1);
    cluster.wait_session_voters(&[1, 2]);
    [3, 4, 5].into_iter().for_each(|node| cluster[node].spawn());
    for node in [3, 4, 5] {
        cluster[node].wait_ready().unwrap();
        cluster.wait_why(node, "session-conflict");
    }
    eventually_within(PATIENCE, "status has the remedy", || {
        cluster[3].rest.get("/api/v1/problems").text().contains("The cluster is split").then_some(())
    });

    [1, 2].into_iter().for_each(|node| cluster.destroy(node, "data"));
    for node in [1, 2] {
        cluster.remove(node, 3);
        cluster[node].spawn();
        cluster.add(node, 3);
    }
    cluster.wait_ready();
    for node in cluster.nodes() {
        assert_eq!(queue.read(node), Vec::from_iter(0..50));
        assert_eq!(node.rest.get(&format!("/api/v1/users/{}", deleted.username)).status, 404);
    }
    assert!(!cluster[3].rest.get("/api/v1/problems").text().contains("session-conflict"));
}

/// Only nodes 1 and 2 run afterwards. They lack the queue's 50 messages, and still have the deleted user.
fn grow_to_five_and_rewind_two() -> (Cluster, Queue, Account) {
    let mut cluster = Cluster::start(5, |_| options());
    cluster.wait_session_voters(&[1, 2, 3, 4, 5]);
    for (node, voters) in [(5, &[1, 2, 3, 4][..]), (4, &[1, 2, 3])] {
        cluster.destroy(node, "data");
        cluster.remove(node, 1);
        cluster.wait_session_voters(voters);
    }
    let deleted = create_superuser(&cluster[1]);
    let queue = Queue::create(&cluster[1]);
    // The rewound nodes will repeat this election, so both histories get entries with the same ids.
    restart_first_two(&mut cluster, store::copy_data);
    cluster[3].start_again();
    for node in [4, 5] {
        cluster[node].spawn();
        cluster.add(node, 1);
    }
    cluster.wait_ready();
    cluster.wait_session_voters(&[1, 2, 3, 4, 5]);
    // The users' log sees a conflict only between different terms.
    cluster.ids().for_each(|node| cluster.kill(node));
    cluster.launch();
    cluster[1].rest.delete_user(&deleted.username);
    Queue::publish(&mut queue.backend(&cluster[1]), 0..50);

    restart_first_two(&mut cluster, store::rewind);
    (cluster, queue, deleted)
}

#[test]
fn two_removed_nodes_and_a_rewound_one_do_not_outvote_the_other_two() {
    let mut cluster = Cluster::start(5, |_| options());
    cluster.wait_session_voters(&[1, 2, 3, 4, 5]);
    let deleted = create_superuser(&cluster[1]);
    let queue = Queue::create(&cluster[1]);
    [4, 5].into_iter().for_each(|node| cluster.kill(node));
    store::back_up(&cluster, 3);
    [4, 5].into_iter().for_each(|node| cluster.remove(node, 1));
    cluster.wait_session_voters(&[1, 2, 3]);
    cluster[1].rest.delete_user(&deleted.username);
    Queue::publish(&mut queue.backend(&cluster[1]), 0..50);

    [1, 2, 3].into_iter().for_each(|node| _ = cluster[node].sigterm());
    store::rewind(&cluster[3]);
    [3, 4, 5].into_iter().for_each(|node| cluster[node].spawn());
    cluster[3].wait_ready().unwrap();
    [1, 2].into_iter().for_each(|node| cluster[node].spawn());
    wait_until_repaired(&cluster[3], &deleted);
    for node in [1, 2, 3] {
        assert_eq!(queue.read(&cluster[node]), Vec::from_iter(0..50), "node {node}");
    }
    eventually_within(PATIENCE, "the removed nodes stop serving", || {
        [4, 5].iter().all(|node| !cluster[*node].is_ready()).then_some(())
    });
}

#[track_caller]
fn wait_until_repaired(node: &Broker, deleted: &Account) {
    eventually_within(PATIENCE, "the rewound node gives way in both logs", || {
        let has_diverged = has_line(&node.log(), "ERROR", "sessions have diverged") && node.is_ready();
        (has_diverged && node.rest.get(&format!("/api/v1/users/{}", deleted.username)).status == 404).then_some(())
    });
}

/// The routing plugin ends its process if it meets the leader of an earlier routing raft, which drops the node's clients.
fn options() -> BrokerOptions {
    BrokerOptions::new().without_routing_plugin()
}

/// Kills all nodes, and starts the first two after a change of their disks.
fn restart_first_two(cluster: &mut Cluster, change: fn(&Broker)) {
    for node in cluster.ids() {
        if cluster[node].runs() {
            cluster.kill(node);
        }
    }
    for node in [1, 2] {
        change(&cluster[node]);
        cluster[node].spawn();
    }
    for node in [1, 2] {
        cluster[node].wait_ready().unwrap();
    }
}

fn majority_keeps_its_data(leave: fn(&mut Cluster, u8), come_back: fn(&mut Cluster, u8)) {
    let (mut site, _) = Site::start(options());
    let queue = Queue::create(&site.cluster[1]);
    site.assert_one_state();
    site.cluster.ids().for_each(|node| store::back_up(&site.cluster, node));
    pass_terms(&mut site.cluster);
    let forgotten = create_superuser(&site.cluster[1]);
    Queue::publish(&mut queue.backend(&site.cluster[1]), 0..5);
    site.assert_one_state();

    let [stale, a, b] = site.cluster.by_role(Role::Leader);
    leave(&mut site.cluster, stale);
    for node in [a, b] {
        site.cluster.kill(node);
        store::rewind(&site.cluster[node]);
    }
    for node in [a, b] {
        site.cluster[node].spawn();
    }
    for node in [a, b] {
        site.cluster[node].wait_ready().unwrap();
    }
    let kept = create_superuser(&site.cluster[a]);
    let mut backend = queue.backend(&site.cluster[a]);
    Queue::publish(&mut backend, 100..150);

    come_back(&mut site.cluster, stale);
    let has_reported = |node: u8, text: &str| has_line(&site.cluster[node].log(), "ERROR", text);
    eventually_within(PATIENCE, "a node reports a divergence of its sessions", || {
        site.cluster.ids().find(|node| has_reported(*node, "sessions have diverged"))
    });
    assert!(!has_reported(a, "diverged") && !has_reported(b, "diverged"), "the majority gave up its data");
    assert!(has_reported(stale, "at least 5"), "the error does not count the lost messages");

    site.assert_one_state();
    Queue::publish(&mut backend, 150..151);
    for node in [a, b, stale] {
        let broker = &site.cluster[node];
        assert_eq!(queue.read(broker), Vec::from_iter(100..151), "node {node}");
        let status = |name: &str| broker.rest.get(&format!("/api/v1/users/{name}")).status;
        assert_eq!([status(&kept.username), status(&forgotten.username)], [200, 404], "node {node}");
        assert_eq!(broker.dir().join("data/users/diverged").exists(), node == stale, "node {node}");
        assert_eq!(store::set_aside(broker, "raft.").len(), usize::from(node == stale), "node {node}");
    }
}

/// Pauses leaders until both logs have gone through [`LATER_TERMS`] elections.
fn pass_terms(cluster: &mut Cluster) {
    let field = |node: u8, group: &str, name: &str| cluster.rafts(node)[group][name].as_u64().unwrap_or_default();
    let goals = ["sessions", "users"].map(|group| (group, field(1, group, "term") + LATER_TERMS));
    for (group, goal) in goals {
        while field(1, group, "term") < goal {
            let leader = eventually_within(PATIENCE, "the nodes agree on a leader", || {
                let leader = field(1, group, "leader");
                (leader > 0 && cluster.ids().all(|node| field(node, group, "leader") == leader)).then_some(leader)
            });
            let other = leader as u8 % 3 + 1;
            cluster.stop(leader as u8);
            eventually_within(PATIENCE, "another node leads", || {
                (![0, leader].contains(&field(other, group, "leader"))).then_some(())
            });
            cluster.resume(leader as u8);
        }
    }
    cluster.wait_ready();
}
