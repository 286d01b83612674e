//! Nodes that die, pause, restart or install a snapshot.

use super::*;

fn say(text: &str) -> Request {
    Request::Publish(Box::new(message("t", Q1, text)), None)
}

#[test]
fn sessions_survive_the_loss_of_a_minority() {
    for (nodes, lost) in [(3, &[0][..]), (3, &[1]), (3, &[2]), (5, &[0, 3])] {
        let mut cluster = Cluster::new(nodes);
        for (name, node) in numbers(9).iter().zip(lost.iter().cycle()) {
            cluster.subscriber(*node, persistent(name), "t");
        }
        cluster.publish_numbers("t", Q2, 20);
        lost.iter().for_each(|node| cluster.stop(*node));
        for name in numbers(9) {
            let client = cluster.connect(cluster.leader, persistent(&name)).unwrap();
            assert!(client.is_present);
            assert_eq!(cluster.drain(client), numbers(20));
        }
        assert_eq!(cluster.publish(message("t", Q1, "more")), Ok(Reply::Published(9)));
    }
}

#[test]
fn a_rolling_restart_keeps_the_session_and_the_order() {
    let mut cluster = Cluster::new(3);
    let mut device = cluster.subscriber(0, persistent("device"), "t");
    for node in 0..3 {
        cluster.stop(node);
        cluster.publish(message("t", Q2, &node.to_string())).unwrap();
        cluster.restart(node);
        assert_eq!(cluster.head.state.session("device").unwrap().connection(), None);
        assert_eq!(cluster.replicas[node].events, [], "the replay fired hooks");
        device = cluster.connect((node + 1) % 3, persistent("device")).unwrap();
    }
    assert_eq!(cluster.drain(device), numbers(3));
}

#[test]
fn a_device_that_returns_to_a_restarted_node_gets_what_was_acknowledged_meanwhile() {
    let mut cluster = Cluster::new(3);
    cluster.subscriber(2, persistent("device"), "t");
    cluster.stop(2);
    let moving = cluster.replicas[1].attach(persistent("device")).unwrap();
    cluster.publish(message("t", Q1, "meanwhile")).unwrap();
    let moved = cluster.connack(1, moving).unwrap();
    cluster.restart(2);
    cluster.advance(3000);
    let device = cluster.connect(2, persistent("device")).unwrap();
    assert!(cluster.was_closed(moved, CloseReason::TakenOver));
    assert_eq!(cluster.drain(device), ["meanwhile"]);
}

#[test]
fn the_living_worker_gets_all_that_is_published_after_a_node_dies() {
    for qos in [Q1, Q2] {
        let mut cluster = Cluster::new(3);
        let living = cluster.subscriber(0, clean("a"), "$share/w/chatsync");
        cluster.subscriber(2, clean("b"), "$share/w/chatsync");
        cluster.stop(2);
        cluster.publish_numbers("chatsync", qos, 40);
        let mut work = cluster.drain(living);
        assert_eq!(work.len(), 20);
        cluster.mark_down(2);
        work.extend(cluster.drain(living));
        work.sort_by_key(|text| text.parse::<u8>().unwrap());
        assert_eq!(work, numbers(40));
    }
}

#[test]
fn a_connected_member_gets_the_work_of_an_offline_one_except_sent_qos_2() {
    let mut cluster = Cluster::new(3);
    let leaving = cluster.subscriber(2, persistent("b"), "$share/w/t");
    cluster.publish(message("t", Q1, "one")).unwrap();
    cluster.publish(message("t", Q2, "two")).unwrap();
    assert_eq!(cluster.packets(leaving), ["one q1 #1"]);
    let staying = cluster.subscriber(0, clean("a"), "$share/w/t");
    assert_eq!(cluster.packets(leaving), ["two q2 #2"]);
    cluster.detach(leaving, LOST);
    cluster.publish_numbers("t", Q1, 2);
    assert_eq!(cluster.drain(staying), ["one", "0", "1"]);
    let back = cluster.connect(1, persistent("b")).unwrap();
    assert_eq!(cluster.packets(back), ["two q2 #2 dup"]);
}

#[test]
fn a_will_is_published_once_although_the_first_survivor_pauses() {
    let mut cluster = Cluster::new(5);
    let watcher = cluster.subscriber(1, persistent("watcher"), "will");
    cluster.connect(4, Attach { will: will("gone", 0), ..clean("device") }).unwrap();
    cluster.stop(4);
    cluster.commit(vec![Record::NodeDown(cluster.replicas[4].process)]);
    cluster.apply(0);
    let late = cluster.replicas[0].poll(cluster.now);
    assert_eq!(late.len(), 1);
    cluster.stop(0);
    cluster.advance(2000);
    assert_eq!(cluster.drain(watcher), ["gone"]);
    cluster.commit(late);
    cluster.resume(0);
    cluster.restart(4);
    assert_eq!(cluster.drain(watcher), NOTHING);
}

#[test]
fn nothing_from_a_paused_node_follows_the_messages_of_the_new_connection() {
    let mut cluster = Cluster::new(3);
    let watcher = cluster.subscriber(0, persistent("watcher"), "#");
    let old = cluster.connect(2, Attach { will: will("offline", 0), ..clean("device") }).unwrap();
    cluster.stop(2);
    cluster.replicas[2].node.request(old.id, say("stale")).unwrap();
    cluster.detach(old, LOST);
    let new = cluster.connect(1, clean("device")).unwrap();
    cluster.request(new, say("online")).unwrap();
    cluster.advance(5000);
    cluster.resume(2);
    assert_eq!(cluster.drain(watcher), ["offline", "online"]);
    assert_eq!(cluster.log[new.barrier as usize - 1].1.wills, [message("will", Q2, "offline")]);
}

#[test]
fn a_login_that_waited_on_a_paused_node_does_not_displace_a_newer_one() {
    for refusal in [Refusal::Conflict, Refusal::NodeDown] {
        let mut cluster = Cluster::new(3);
        cluster.connect(0, persistent("device")).unwrap();
        cluster.stop(2);
        let stale = cluster.replicas[2].attach(clean("device")).unwrap();
        if refusal == Refusal::NodeDown {
            cluster.mark_down(2);
        }
        cluster.connect(1, persistent("device")).unwrap();
        cluster.resume(2);
        assert_eq!(cluster.connack(2, stale), Err(refusal));
        assert!(cluster.connect(2, persistent("device")).unwrap().is_present);
    }
}

#[test]
fn a_snapshot_closes_only_connections_with_a_stale_epoch_or_an_unknown_result() {
    let mut cluster = Cluster::new(3);
    let [moved, waiting, idle] = ["moved", "waiting", "idle"].map(|name| cluster.subscriber(2, persistent(name), "t"));
    let request = cluster.replicas[2].node.request(waiting.id, say("once")).unwrap();
    let new = cluster.replicas[2].attach(persistent("new")).unwrap();
    let records = cluster.replicas[2].poll(cluster.now);
    cluster.stop(2);
    cluster.commit(records);
    cluster.connect(0, persistent("moved")).unwrap();
    cluster.install(2);
    cluster.resume(2);
    assert_eq!([moved, waiting, idle].map(|it| cluster.was_closed(it, CloseReason::Snapshot)), [true, true, false]);
    assert_eq!(cluster.reply(2, request), Err(Refusal::Unknown));
    assert!(!cluster.connack(2, new).unwrap().is_present);
    assert_eq!(cluster.drain(idle), ["once"]);
}

#[test]
fn proposals_are_limited_and_apply_once_and_in_order() {
    let mut cluster = Cluster::new(3);
    let client = cluster.subscriber(0, persistent("client"), "t");
    let node = &mut cluster.replicas[0].node;
    let taken = (0..100).take_while(|number| node.request(client.id, say(&number.to_string())).is_ok()).count();
    assert_eq!(node.attach(clean("other")), Err(ProposeError::Full));
    let [first, second] = [(); 2].map(|()| cluster.replicas[0].poll(cluster.now));
    assert!(!second.is_empty());
    cluster.commit([second, first.clone(), first].concat());
    cluster.settle();
    cluster.advance(200);
    assert_eq!(cluster.drain(client), numbers(taken));
}
