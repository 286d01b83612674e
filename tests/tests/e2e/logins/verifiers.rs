//! Fast verifiers: a password is hashed once in a cluster, whichever node its devices reconnect to.

use std::{fs, thread};

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::mqtt::reason;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Version, eventually};
use serde_json::{Value, json};

const PEPPER: &str = "the pepper of this cluster";
const HASHED: &str = "ciqadamq_auth_logins_hashed_total";
const RECEIVED: &str = "ciqadamq_auth_verifiers_received_total";
const OTHER_PEPPERS: &str = "ciqadamq_auth_peers_with_other_pepper";

fn peppered() -> BrokerOptions {
    BrokerOptions::new().set("auth.pepper", PEPPER)
}

fn create(node: &Broker, count: usize) -> Vec<Account> {
    (0..count).map(|n| node.user(&format!("u{n}"))).collect()
}

/// Creates many users. They share one password, so that they can be imported at once.
fn create_many(node: &Broker, count: usize) -> Vec<Account> {
    let first = node.user("first");
    let hash = node.rest.get("/internal/users-full").json()["users"][0]["password_hash"].take();
    let account = |n| Account { username: format!("u{n}"), userid: format!("u{n}"), ..first.clone() };
    let others: Vec<_> = (1..count).map(account).collect();
    let row = |user: &Account| json!({"username": user.username, "userid": user.userid, "password_hash": hash});
    fs::write(node.dir().join("users"), Value::from_iter(others.iter().map(row)).to_string()).unwrap();
    node.cli("users import users", 0);
    [others, vec![first]].concat()
}

/// Logs each user in, and returns how many passwords the node hashed for that.
fn hashes_for(node: &Broker, users: &[Account]) -> usize {
    let before = node.rest.metric(HASHED, &[]);
    let log_in = |user: &Account| node.connect_when_available(&user.connect(Version::V5, &user.userid)).0.disconnect();
    thread::scope(|scope| {
        for some in users.chunks(64) {
            scope.spawn(move || some.iter().for_each(log_in));
        }
    });
    (node.rest.metric(HASHED, &[]) - before) as usize
}

#[track_caller]
fn wait_for(node: &Broker, metric: &str, value: usize) {
    eventually(&format!("{metric} is {value}"), || (node.rest.metric(metric, &[]) as usize == value).then_some(()));
}

#[test]
fn no_password_is_hashed_after_a_failover_or_on_a_node_that_lost_its_verifiers() {
    let mut cluster = Cluster::start_lean(3, |_| peppered());
    // More than one batch.
    let users = create_many(&cluster[1], 520);
    // Only the first user was created with its password.
    assert_eq!(hashes_for(&cluster[1], &users), users.len() - 1);
    wait_for(&cluster[2], RECEIVED, users.len());
    wait_for(&cluster[3], RECEIVED, users.len());
    cluster.kill(1);
    assert_eq!(hashes_for(&cluster[2], &users), 0);

    fs::remove_dir_all(cluster[1].dir().join("data/verifiers")).unwrap();
    cluster[1].start_again();
    wait_for(&cluster[1], RECEIVED, users.len());
    assert_eq!(hashes_for(&cluster[1], &users[..20]), 0);
}

#[test]
fn a_node_that_missed_a_new_password_refuses_the_old_one_and_learns_the_new_one() {
    let mut cluster = Cluster::start_lean(3, |_| peppered());
    let old = create(&cluster[1], 1);
    wait_for(&cluster[3], RECEIVED, 1);
    assert_eq!(hashes_for(&cluster[3], &old), 0);
    wait_for(&cluster[2], RECEIVED, 1);
    cluster[3].sigterm();
    cluster[1].rest.change_user(&old[0].username, &json!({"password": "new"}));
    let new = [Account { password: "new".into(), ..old[0].clone() }];
    assert_eq!(hashes_for(&cluster[1], &new), 0);

    cluster[3].start_again();
    wait_for(&cluster[3], RECEIVED, 1);
    wait_for(&cluster[2], RECEIVED, 2);
    for node in cluster.nodes() {
        assert_eq!(hashes_for(node, &new), 0);
        assert_eq!(node.connect(&old[0].connect(Version::V5, "old")).refused(), reason::BAD_CREDENTIALS);
    }
}

#[test]
fn a_node_with_another_pepper_is_reported_and_accepts_everybody() {
    let mut cluster = Cluster::start_lean(3, |n| match n {
        3 => BrokerOptions::new().set("auth.pepper", "the pepper of one node"),
        _ => peppered(),
    });
    let users = create(&cluster[1], 5);
    assert_eq!(hashes_for(&cluster[1], &users), 0);
    wait_for(&cluster[1], OTHER_PEPPERS, 1);
    wait_for(&cluster[3], OTHER_PEPPERS, 2);
    assert!(cluster[1].log().contains("give all nodes the same pepper") && !cluster[1].log().contains(PEPPER));
    assert_eq!(hashes_for(&cluster[3], &users), 5);

    cluster[3].set("auth.pepper", PEPPER);
    cluster[3].restart();
    assert!(cluster[3].log().contains("the pepper has changed; fast verifiers deleted"));
    wait_for(&cluster[1], OTHER_PEPPERS, 0);
    wait_for(&cluster[3], RECEIVED, 5);
    assert_eq!(hashes_for(&cluster[3], &users), 0);
}

#[test]
fn exports_and_backups_carry_no_verifier() {
    let mut old = Broker::start_default();
    let users = create(&old, 3);
    let export = old.cli("users export --with-hashes", 0);
    old.set("auth.pepper", PEPPER);
    old.restart();
    assert_eq!(hashes_for(&old, &users), 3);
    assert_eq!(old.cli("users export --with-hashes", 0), export);
    old.cli("backup file", 0);

    let new = Broker::start(peppered());
    fs::copy(old.dir().join("file"), new.dir().join("file")).unwrap();
    new.cli("restore file", 0);
    assert_eq!(hashes_for(&new, &users), 3);
}

#[test]
fn a_pepper_file_locks_nobody_out_and_yields_to_a_configured_pepper() {
    let mut broker = Broker::start(BrokerOptions::new().env("AUTH_PEPPER_FILE", "pepper"));
    let users = create(&broker, 2);
    let file = broker.dir().join("pepper");
    fs::write(&file, format!("{PEPPER}\n")).unwrap();
    for expected in [2, 0] {
        broker.restart();
        assert_eq!(hashes_for(&broker, &users), expected);
    }

    fs::write(&file, "short").unwrap();
    assert!(broker.cli("secrets check", 1).contains("auth.pepper_file: cannot use"));
    broker.set("auth.pepper", PEPPER);
    broker.restart();
    assert_eq!(hashes_for(&broker, &users), 0);
}

#[test]
fn a_broker_with_many_users_and_no_pepper_says_how_long_a_storm_takes() {
    const WARNING: &str = "no pepper is set";
    let mut broker = Broker::start_default();
    create_many(&broker, 1000);
    assert!(!broker.log().contains(WARNING));
    broker.restart();
    let line = eventually("the warning", || broker.log().lines().find(|line| line.contains(WARNING)).map(String::from));
    assert!(line.contains("users=1000") && line.contains("storm_secs="), "{line}");
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_keeps_its_verifiers_through_a_rolling_upgrade() {
    let mut cluster = Cluster::prepare(3, |_| peppered());
    for node in cluster.ids() {
        cluster[node].binary = Some(Release::V2_8.binary());
        cluster[node].spawn();
    }
    cluster.wait_ready();
    cluster.wait_session_voters(&[1, 2, 3]);
    let users = create(&cluster[1], 5);
    hashes_for(&cluster[1], &users);
    wait_for(&cluster[2], RECEIVED, users.len());
    wait_for(&cluster[3], RECEIVED, users.len());
    for node in cluster.ids() {
        cluster[node].binary = None;
        cluster[node].restart();
        cluster.wait_ready();
        for node in cluster.nodes() {
            assert_eq!(hashes_for(node, &users), 0);
        }
    }
}
