//! Nodes are killed, paused or partitioned, and then return.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Answer, Event, Packet};
use ciqadamq_tests::{Account, Client, Cluster, Role, Version, eventually};

/// A node that is not the leader of the routing cluster, and not `but`.
fn follower(cluster: &Cluster, but: u8) -> u8 {
    let leader = cluster.routes_leader(1).unwrap();
    cluster.ids().find(|n| *n != leader && *n != but).unwrap()
}

/// Makes the leader fail while clients keep connecting to the other nodes. No login may be refused.
fn connects_go_on_without(take_away: fn(&mut Cluster, u8)) {
    let mut cluster = Cluster::start_default();
    let ua = cluster[1].user("ua");
    let [leader, _, _] = cluster.by_role(Role::Leader);
    let others: Vec<_> = cluster.ids().filter(|n| *n != leader).map(|n| (n, cluster[n].tcp)).collect();
    let stop = AtomicBool::new(false);
    let (refused, slowest, count) = (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        for (node, addr) in &others {
            for worker in 0..2 {
                let (stop, refused, slowest, count, ua) = (&stop, &refused, &slowest, &count, &ua);
                scope.spawn(move || {
                    for i in 0.. {
                        if stop.load(Ordering::Relaxed) {
                            break;
                        }
                        let connect = ua.connect(Version::V5, &format!("n{node}w{worker}i{i}"));
                        let since = Instant::now();
                        let answer = Client::connect(&connect, *addr);
                        slowest.fetch_max(since.elapsed().as_millis() as u64, Ordering::Relaxed);
                        count.fetch_add(1, Ordering::Relaxed);
                        match answer.is_accepted() {
                            true => answer.accepted().0.disconnect(),
                            false => {
                                refused.fetch_add(1, Ordering::Relaxed);
                            }
                        }
                        thread::sleep(Duration::from_millis(5));
                    }
                });
            }
        }
        thread::sleep(Duration::from_millis(300));
        take_away(&mut cluster, leader);
        eventually("another leader", || {
            let seen: Vec<_> = others.iter().map(|(node, _)| cluster.routes_leader(*node)).collect();
            seen.iter().all(|l| l.is_some() && *l != Some(leader)).then_some(())
        });
        let before = count.load(Ordering::Relaxed);
        eventually("clients still come in", || (count.load(Ordering::Relaxed) > before + 50).then_some(()));
        stop.store(true, Ordering::Relaxed);
    });
    let (refused, slowest) = (refused.into_inner(), slowest.into_inner());
    println!("{} connects, slowest {slowest} ms", count.into_inner());
    assert_eq!(refused, 0, "CONNECTs were refused");
}

#[test]
fn no_connect_is_refused_when_the_leader_is_killed() {
    connects_go_on_without(|cluster, leader| cluster.kill(leader));
}

#[test]
fn no_connect_is_refused_when_the_leader_is_paused() {
    connects_go_on_without(|cluster, leader| cluster.stop(leader));
}

#[test]
fn user_changes_missed_by_a_down_node_apply_from_its_first_login() {
    let mut cluster = Cluster::start_default();
    let away = 3;
    let (gone, stays) = (cluster[1].user("ua"), cluster[1].user("ub"));
    let (mut device, _) = cluster[away].connect(&gone.connect(Version::V5, "phone").persistent(600)).accepted();
    device.subscribe(&["chat/ua/#"]);
    cluster.kill(away);
    cluster[1].rest.delete_user(&gone.username);
    let new = cluster[2].user("uc");
    cluster[away].spawn();
    let is_back = AtomicBool::new(false);
    let addr = cluster[away].tcp;
    let tries = thread::scope(|scope| {
        let trying = scope.spawn(|| {
            let mut tries = 0;
            while !is_back.load(Ordering::Relaxed) {
                let connect = gone.connect(Version::V5, "phone").persistent(600);
                let Ok(mut client) = Client::open(&connect, addr) else {
                    thread::sleep(Duration::from_millis(10));
                    continue;
                };
                client.send(&connect.encode());
                // The node may not take clients yet.
                let answer = client.next(Duration::from_millis(500));
                assert!(!matches!(answer, Event::Packet(Packet::Connack { code: 0, .. })), "a deleted user got in");
                tries += 1;
            }
            tries
        });
        cluster.wait_ready();
        let verdict = |account: &Account| {
            eventually("a verdict", || match cluster[away].connect(&account.connect(Version::V5, &account.userid)) {
                Answer::Accepted(..) => Some(true),
                // A node is briefly unavailable after a real or suspected pause.
                Answer::Closed => None,
                Answer::Refused(_) => Some(false),
            })
        };
        let verdicts = [&gone, &new, &stays].map(verdict);
        is_back.store(true, Ordering::Relaxed);
        assert_eq!(verdicts, [false, true, true]);
        trying.join().unwrap()
    });
    assert!(tries > 0);
    cluster[1].rest.wait_gone("phone");
}

#[test]
fn a_killed_leader_that_restarts_at_once_joins_the_others() {
    let mut cluster = Cluster::start_default();
    let leader = cluster.routes_leader(1).unwrap();
    cluster.kill(leader);
    cluster[leader].spawn();
    cluster.wait_ready();
    let seen: Vec<_> = cluster.ids().map(|n| cluster.routes_leader(n)).collect();
    assert!(seen[0].is_some() && seen.iter().all(|l| *l == seen[0]), "{seen:?}");
}

#[test]
fn two_of_three_killed_and_started_again_serve_without_an_operator() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let users: Vec<Account> = (0..20).map(|n| cluster[1 + n % 3].user(&format!("u{n}"))).collect();
    let leader = cluster.routes_leader(1).unwrap();
    let survivor = follower(&cluster, 0);
    let dead: Vec<u8> = cluster.ids().filter(|n| *n != survivor).collect();
    assert!(dead.contains(&leader));
    for node in &dead {
        cluster.kill(*node);
    }
    eventually("the survivor notices", || (!cluster[survivor].is_ready()).then_some(()));
    let since = Instant::now();
    for node in &dead {
        cluster[*node].spawn();
    }
    cluster.wait_ready();
    println!("serves again after {:?}", since.elapsed());
    for (number, user) in users.iter().enumerate() {
        let node = 1 + number as u8 % 3;
        assert!(cluster[node].connect(&user.connect(Version::V5, &user.userid)).is_accepted(), "{user:?}, node {node}");
    }
    eventually("the returned nodes share a routing leader", || {
        cluster.routes_leader(dead[0]).filter(|leader| cluster.routes_leader(dead[1]) == Some(*leader))
    });
    let mut device = cluster[1].client(&ua, Version::V5, "device");
    device.subscribe(&["chat/ua/#"]);
    cluster[2].client(&root, Version::V5, "backend").publish_ok("chat/ua/x", "hello", 1);
    device.expect("chat/ua/x", "hello");
}

#[test]
fn a_node_that_was_paused_for_a_while_disconnects_its_clients_and_accepts_them_again() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let victim = follower(&cluster, 0);
    let other = follower(&cluster, victim);
    let mut device = cluster[victim].client(&ua, Version::V5, "device");
    device.subscribe(&["chat/ua/#"]);
    let mut publisher = cluster[other].client(&root, Version::V5, "backend");
    cluster.stop(victim);
    // The acknowledgement does not depend on a clean subscriber's node.
    publisher.publish_ok("chat/ua/x", "paused", 1);
    cluster[other].rest.wait_gone("device");
    cluster.resume(victim);
    device.expect_closed();
    cluster.wait_ready();
    let (mut device, _) = cluster[victim].connect_when_available(&ua.connect(Version::V5, "device"));
    device.subscribe(&["chat/ua/#"]);
    publisher.publish_ok("chat/ua/x", "hello", 1);
    device.until("chat/ua/x", "hello");
}

#[test]
fn a_node_that_is_cut_off_refuses_logins_and_rejoins_after_the_partition() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let cut = cluster.routes_leader(1).unwrap();
    let other = follower(&cluster, cut);
    let mut device = cluster[cut].client(&ua, Version::V5, "device");
    device.subscribe(&["chat/ua/#"]);
    cluster.cut_off(cut);
    eventually("the others elect a leader", || cluster.routes_leader(other).filter(|l| *l != cut));
    assert!(!cluster[cut].connect(&ua.connect(Version::V5, "late")).is_accepted(), "a minority lets nobody in");
    assert!(device.ping(), "who is connected stays");
    let (mut late, _) = cluster[other].connect(&ua.connect(Version::V5, "late")).accepted();
    late.subscribe(&["chat/ua/#"]);
    cluster.mend(cut);
    cluster.wait_ready();
    let mut publisher = cluster[other].client(&root, Version::V5, "backend");
    publisher.publish_ok("chat/ua/x", "hello", 1);
    late.expect("chat/ua/x", "hello");
    // The node may have had to restart.
    let mut device = cluster[cut].client(&ua, Version::V5, "device2");
    device.subscribe(&["chat/ua/#"]);
    eventually("its subscription on the publisher's node", || {
        publisher.publish_ok("chat/ua/x", "again", 1);
        device.message_within(Duration::from_millis(200)).ok().filter(|message| message.text() == "again")
    });
}

/// The engine removes a route in the background and retries for a minute. A late removal must not undo the subscription
/// that follows.
#[test]
fn resubscribing_while_there_is_no_leader_keeps_the_route() {
    let cluster = Cluster::start_default();
    let (ua, root) = (cluster[1].user("ua"), cluster[1].superuser("root"));
    let leader = cluster.routes_leader(1).unwrap();
    let here = follower(&cluster, 0);
    // Each removal is retried after a different delay.
    let log_in = |n| cluster[here].client(&ua, Version::V5, &format!("device{n}"));
    let mut devices: Vec<_> = (0..12).map(log_in).collect();
    devices.iter_mut().for_each(|device| device.subscribe(&["chat/ua/#"]));
    let mut publisher = cluster[follower(&cluster, here)].client(&root, Version::V5, "publisher");
    cluster.stop(leader);
    thread::scope(|scope| {
        for device in &mut devices {
            scope.spawn(|| {
                device.unsubscribe(&["chat/ua/#"]);
                device.subscribe(&["chat/ua/#"]);
            });
        }
    });
    let since = Instant::now();
    let mut count = 0;
    while since.elapsed() < Duration::from_secs(7) {
        publisher.publish_ok("chat/ua/x", &count.to_string(), 1);
        devices.iter_mut().for_each(|device| drop(device.expect("chat/ua/x", &count.to_string())));
        count += 1;
    }
    let unrouted = || cluster[here].rest.metric("ciqadamq_cluster_unrouted", &[]);
    eventually("their routes are known", || (unrouted() == 0.0).then_some(()));
}

#[test]
fn a_user_deleted_while_a_node_was_paused_is_refused_when_it_resumes() {
    let mut cluster = Cluster::start_default();
    for (round, still) in [(0, Duration::from_secs(3)), (1, Duration::from_secs(8))] {
        let gone = cluster[1].user(&format!("gone{round}"));
        let connect = gone.connect(Version::V5, "phone");
        // Put the password into that node's cache.
        cluster[3].connect(&connect).accepted().0.disconnect();
        cluster.stop(3);
        thread::sleep(still);
        cluster[1].rest.delete_user(&gone.username);
        let stays = cluster[1].user(&format!("stays{round}"));
        cluster.resume(3);
        let since = Instant::now();
        while since.elapsed() < Duration::from_secs(2) {
            assert!(!cluster[3].connect(&connect).is_accepted(), "in, {:?} after its node went on", since.elapsed());
        }
        cluster[3].connect_when_available(&stays.connect(Version::V5, &stays.userid));
        cluster.wait_ready();
    }
}

#[test]
fn a_node_removed_while_running_refuses_all_logins() {
    for is_leader in [false, true] {
        let cluster = Cluster::start_default();
        let users = &cluster[1].rest.get("/api/v1/cluster").json()["nodes"][0]["rafts"]["users"];
        let leader = users["leader"].as_u64().unwrap() as u8;
        let out = cluster.ids().find(|node| (*node == leader) == is_leader).unwrap();
        let stays = cluster.ids().find(|node| *node != out).unwrap();
        let (ua, gone) = (cluster[stays].user("ua"), cluster[stays].user("gone"));
        cluster[out].connect(&gone.connect(Version::V5, "phone")).accepted().0.disconnect();
        cluster.order(stays, &["cluster", "remove", &out.to_string()]);
        cluster[stays].rest.delete_user(&gone.username);
        for account in [&gone, &ua] {
            let answer = cluster[out].connect(&account.connect(Version::V5, "phone"));
            assert!(!answer.is_accepted(), "{} on node {out}, led: {is_leader}", account.username);
        }
        cluster.wait_why(out, "removed from the cluster");
        assert!(cluster[stays].connect(&ua.connect(Version::V5, "phone")).is_accepted());
        // The node keeps reporting its removal.
        thread::sleep(Duration::from_secs(1));
        cluster.wait_why(out, "removed from the cluster");
    }
}
