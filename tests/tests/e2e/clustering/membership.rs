//! Cluster membership: which nodes vote on the routes, how non-members behave, and long outages.

use std::fs;
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Cluster, Outcome, Version, eventually};
use serde_json::json;

/// Waits until these nodes agree on who votes on the routes.
#[track_caller]
fn wait_voters(cluster: &Cluster, nodes: &[u8], voters: &[u8]) {
    let voters = json!(voters);
    eventually("the voters of the routes", || {
        nodes.iter().all(|node| cluster.rafts(*node)["routes"]["voters"] == voters).then_some(())
    });
}

/// Logs in on a node and subscribes. Both need a majority of the voters.
#[track_caller]
fn serves(cluster: &Cluster, node: u8) {
    let user = cluster[node].user(&format!("at{node}"));
    cluster[node].client(&user, Version::V5, &format!("at{node}")).subscribe(&[&format!("chat/at{node}/#")]);
    cluster[node].rest.delete_user(&user.username);
}

#[test]
fn a_node_removed_while_down_has_no_vote_on_the_routes() {
    let mut cluster = Cluster::start(4, |_| BrokerOptions::new());
    wait_voters(&cluster, &[1, 2, 3, 4], &[1, 2, 3, 4]);
    let users = &cluster[1].rest.get("/api/v1/cluster").json()["nodes"][0]["rafts"];
    assert!(users["users"]["term"].is_u64() && users["routes"].get("term").is_none(), "{users}");
    assert_eq!(cluster[4].sigterm().code, Some(0));
    wait_voters(&cluster, &[1, 2, 3], &[1, 2, 3, 4]);
    cluster.order(1, &["cluster", "remove", "4"]);
    wait_voters(&cluster, &[1, 2, 3], &[1, 2, 3]);
    cluster.wait_session_voters(&[1, 2, 3]);
    // Two of three voters are a majority, whereas two of four would not be.
    let away = cluster.routes_leader(1).unwrap();
    cluster.kill(away);
    for node in (1..=3).filter(|node| *node != away) {
        serves(&cluster, node);
    }
    cluster[away].spawn();
    cluster[away].wait_ready().unwrap();
    wait_voters(&cluster, &[1, 2, 3], &[1, 2, 3]);
}

/// Follows the procedure in `docs/operating/cluster.md`. The sessions of the removed node's clients survive.
#[test]
fn nothing_is_sent_to_a_removed_node() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let (mut phone, _) = cluster[3].connect(&ua.connect(Version::V5, "phone").persistent(600)).accepted();
    phone.subscribe(&["chat/ua/#"]);
    assert_eq!(cluster[3].sigterm().code, Some(0));
    cluster.order(1, &["cluster", "remove", "3"]);
    wait_voters(&cluster, &[1, 2], &[1, 2]);
    cluster.wait_session_voters(&[1, 2]);
    for node in [1, 2] {
        cluster[node].sigterm();
        let mut config = fs::read_to_string(cluster[node].config()).unwrap();
        while let Some(at) = config.find(", \"3@") {
            let end = at + config[at..].find(']').unwrap();
            config.replace_range(at..end, "");
        }
        fs::write(cluster[node].config(), config).unwrap();
    }
    for node in [1, 2] {
        cluster[node].spawn();
    }
    for node in [1, 2] {
        cluster[node].wait_ready().unwrap();
    }
    let mut backend = cluster[1].client(&root, Version::V5, "backend");
    for _ in 0..5 {
        backend.publish_ok("chat/ua/x", "queued", 1);
    }
    let (mut phone, _) = cluster[2].connect(&ua.connect(Version::V5, "phone").persistent(600)).accepted();
    phone.expect("chat/ua/x", "queued");
    assert_eq!(cluster[1].rest.metric("ciqadamq_cluster_forward_dropped_total", &[]), 0.0);
}

#[test]
fn removing_the_leader_of_the_routes_leaves_a_working_cluster() {
    let mut cluster = Cluster::start(4, |_| BrokerOptions::new());
    let leader = cluster.routes_leader(1).unwrap();
    let rest: Vec<u8> = cluster.ids().filter(|node| *node != leader).collect();
    cluster.order(rest[0], &["cluster", "remove", &leader.to_string()]);
    wait_voters(&cluster, &rest, &rest);
    for node in &rest {
        eventually("they have another leader", || cluster.routes_leader(*node).filter(|new| *new != leader));
        serves(&cluster, *node);
    }
    // The removed node restarts by itself and does not rejoin.
    cluster.wait_why(leader, "this node will join once it is a member");
    cluster.wait_why(leader, "this node was removed from the cluster");
    wait_voters(&cluster, &rest, &rest);
    assert!(cluster[leader].runs());
}

#[test]
fn a_node_that_is_no_member_yet_has_no_vote_on_the_routes() {
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new());
    let config = cluster[1].config();
    let of_a_cluster = fs::read_to_string(&config).unwrap();
    fs::write(&config, of_a_cluster.replace("enabled = true", "enabled = false")).unwrap();
    cluster[1].spawn();
    cluster[1].wait_ready().unwrap();
    assert_eq!(cluster[1].sigterm().code, Some(0));
    fs::write(&config, of_a_cluster).unwrap();
    for node in cluster.ids() {
        cluster[node].spawn();
    }
    for node in [2, 3] {
        cluster.wait_why(node, "this node is not a member yet; to add it");
        cluster.wait_why(node, "routes: this node will join once it is a member");
    }
    // The only member serves alone.
    cluster[1].wait_ready().unwrap();
    wait_voters(&cluster, &[1], &[1]);
    serves(&cluster, 1);
    for (node, voters) in [(2, &[1, 2][..]), (3, &[1, 2, 3][..])] {
        cluster.order(1, &["cluster", "add", &node.to_string(), &format!("http://{}", cluster[node].rest.addr)]);
        cluster[node].wait_ready().unwrap();
        wait_voters(&cluster, voters, voters);
        cluster.wait_session_voters(voters);
    }
    cluster.wait_ready();
}

#[test]
fn a_node_exits_and_names_the_cluster_port_that_is_already_in_use() {
    for key in ["grpc_laddr", "raft_laddr"] {
        let mut cluster = Cluster::prepare(2, |_| BrokerOptions::new());
        let config = fs::read_to_string(cluster[1].config()).unwrap();
        let line = config.lines().find_map(|line| line.strip_prefix(&format!("{key} = "))).unwrap();
        let _used = TcpListener::bind(line.trim_matches('"')).unwrap();
        cluster[1].spawn();
        let exit = cluster[1].wait();
        assert_eq!(exit.code, Some(1), "{}", cluster[1].log());
        let log = cluster[1].log();
        assert!(log.contains(&format!("cluster.{key}: ")) && log.contains("cannot be opened"), "{log}");
        assert!(!log.contains("restarting"), "{log}");
    }
}

#[test]
fn a_node_with_another_replication_token_says_so_and_does_not_look_for_a_quorum() {
    let mut cluster = Cluster::start(3, |_| BrokerOptions::new().set("api.repl_token", "the-token-of-all-the-nodes"));
    assert_eq!(cluster[3].sigterm().code, Some(0));
    let config = cluster[3].config();
    let of_all = fs::read_to_string(&config).unwrap();
    fs::write(&config, of_all.replace("the-token-of-all-the-nodes", "a-token-of-its-own-for-one")).unwrap();
    cluster[3].spawn();
    cluster.wait_why(3, "api.repl_token must be the same on all nodes");
    assert_eq!(cluster[3].sigterm().code, Some(0));
    fs::write(&config, of_all).unwrap();
    cluster[3].spawn();
    cluster.wait_ready();
}

/// The other nodes log once that a node is down, and suppress Raft's error for each failed message.
#[test]
fn a_dead_node_is_not_logged_at_every_heartbeat() {
    let mut cluster = Cluster::start_default();
    let leader = cluster.routes_leader(1).unwrap();
    let away = leader % 3 + 1;
    let before = cluster[leader].log().len();
    cluster.kill(away);
    let is_down = || cluster[leader].rest.metric("ciqadamq_cluster_node_up", &[&away.to_string()]) == 0.0;
    eventually("it is marked down", || is_down().then_some(()));
    thread::sleep(Duration::from_secs(5));
    let log = cluster[leader].log()[before..].to_owned();
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains("WARN")).collect();
    assert!(warnings.len() < 10, "{} warnings:\n{}", warnings.len(), warnings.join("\n"));
}

#[test]
#[ignore = "takes more than a minute"]
fn a_node_paused_for_a_minute_catches_up_on_retained_messages() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let leader = cluster.routes_leader(1).unwrap();
    let still = leader % 3 + 1;
    let mut publisher = cluster[leader].client(&root, Version::V5, "backend");
    let mut retain = |topic: &str| {
        let publish = Publish { retain: true, ..Publish::new(topic, topic, 1) };
        assert_eq!(publisher.publish(&publish), Outcome::Acked(0), "{topic}");
    };
    let has = |cluster: &Cluster, topic: &str| {
        let mut device = cluster[still].client(&ua, Version::V5, "device");
        device.subscribe(&[topic]);
        device.message_within(Duration::from_millis(300)).is_ok()
    };
    retain("chat/ua/before");
    eventually("what is retained before", || has(&cluster, "chat/ua/before").then_some(()));
    cluster.stop(still);
    retain("chat/ua/meanwhile");
    thread::sleep(Duration::from_secs(60));
    cluster.resume(still);
    cluster.wait_ready();
    retain("chat/ua/after");
    for topic in ["chat/ua/after", "chat/ua/meanwhile"] {
        eventually("what is retained meanwhile", || has(&cluster, topic).then_some(()));
    }
    assert!(!cluster[still].log().contains("restarting"), "it began anew, which shows nothing");
}

#[test]
#[ignore = "takes more than a minute"]
fn nodes_that_were_cut_from_each_other_for_more_than_a_minute_are_one_cluster_again() {
    let mut cluster = Cluster::start_default();
    let (root, ua, gone) = (cluster[1].superuser("root"), cluster[1].user("ua"), cluster[1].user("gone"));
    let cut = cluster.routes_leader(1).unwrap();
    let other = cut % 3 + 1;
    let (mut phone, _) = cluster[cut].connect(&ua.connect(Version::V5, "phone").persistent(600)).accepted();
    phone.subscribe(&["chat/ua/x"]);
    cluster.cut_off(cut);
    eventually("the others elect a leader", || cluster.routes_leader(other).filter(|leader| *leader != cut));
    cluster[other].rest.delete_user(&gone.username);
    let mut publisher = cluster[other].client(&root, Version::V5, "backend");
    let retained = Publish { retain: true, ..Publish::new("chat/ua/meanwhile", "here", 1) };
    assert_eq!(publisher.publish(&retained), Outcome::Acked(0));
    thread::sleep(Duration::from_secs(65));
    assert!(phone.ping(), "who is connected stays");
    cluster.mend(cut);
    cluster.wait_ready();
    assert!(!cluster[cut].connect(&gone.connect(Version::V5, "gone")).is_accepted(), "a deleted user got in");
    let (mut phone, _) = cluster[cut].connect(&ua.connect(Version::V5, "phone").persistent(600)).accepted();
    phone.subscribe(&["chat/ua/x", "chat/ua/meanwhile"]);
    assert_eq!(phone.until("chat/ua/meanwhile", "here"), []);
    eventually("its subscription on the publisher's node", || {
        publisher.publish_ok("chat/ua/x", "hello", 1);
        phone.message_within(Duration::from_millis(300)).ok()
    });
    let leaders: Vec<_> = cluster.ids().map(|node| cluster.routes_leader(node)).collect();
    assert!(leaders[0].is_some() && leaders.iter().all(|leader| *leader == leaders[0]), "split: {leaders:?}");
}

/// As after damage to its user store, the node starts with no users but still has its sessions.
#[test]
fn messages_reach_the_sessions_of_a_node_that_waits_to_be_added_again() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = cluster[3].connect(&connect).accepted();
    phone.subscribe(&["chat/ua/#"]);
    phone.disconnect();
    cluster[3].sigterm();
    fs::rename(cluster[3].dir().join("data/users"), cluster[3].dir().join("users.damaged")).unwrap();
    cluster[3].spawn();
    cluster.wait_why(3, "this node was a member");
    let mut publishers = [1, 2].map(|node| cluster[node].client(&root, Version::V5, &format!("backend {node}")));
    for (n, publisher) in publishers.iter_mut().enumerate() {
        publisher.publish_ok("chat/ua/x", &format!("while it waits {n}"), 1);
    }
    let url = format!("http://{}", cluster[3].rest.addr);
    cluster.order(1, &["cluster", "remove", "3"]);
    cluster.order(1, &["cluster", "add", "3", &url]);
    cluster.wait_ready();
    publishers[0].publish_ok("chat/ua/x", "end", 1);
    let (mut phone, connack) = cluster[3].connect(&connect).accepted();
    assert!(connack.session_present);
    let mut before: Vec<String> = phone.until("chat/ua/x", "end").iter().map(|message| message.text()).collect();
    before.sort();
    assert_eq!(before, ["while it waits 0", "while it waits 1"]);
}
