//! The store counts its memory, sessions keep to their part of it, and a lower limit deletes nothing.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Outcome, Version, eventually};

use super::{QUOTA_EXCEEDED, backend, numbers, store};

const KEY: &str = "mqtt.msg_max_memory_bytes";
const DEVICES: usize = 20;

/// Leaves an absent device for each of several users.
fn absent_devices(broker: &Broker) -> Vec<Account> {
    let users: Vec<_> = numbers(DEVICES).iter().map(|number| broker.user(&format!("user{number}"))).collect();
    for user in &users {
        broker.leave_session(user, &user.userid, &[&format!("chat/{}/#", user.userid)]);
    }
    users
}

/// The devices get the texts in turn.
fn text(number: usize) -> Publish {
    Publish::new(format!("chat/user{}/texts", number % DEVICES), number.to_string(), 1)
}

#[test]
fn a_store_refuses_at_its_limit_of_memory_and_shows_all_three_limits() {
    let broker = Broker::start(BrokerOptions::new().set(KEY, 150_000));
    absent_devices(&broker);
    let mut backend = backend(&broker);
    backend.publish_burst((0..2000).map(text));
    let refused = (2000..3000).find(|number| backend.publish(&text(*number)) == Outcome::Acked(QUOTA_EXCEEDED));

    let status = store(&broker);
    assert_eq!(status["messages"].as_u64(), Some(refused.unwrap() as u64));
    assert_eq!((&status["memory_bytes_max"], &status["memory_limit_derived"]), (&150_000.into(), &false.into()));
    let used = broker.rest.metric("ciqadamq_session_store_used", &["memory_bytes"]);
    assert!((149_950.0..=150_000.0).contains(&used), "{used}");
    let limits = ["messages", "memory_bytes"].map(|unit| broker.rest.metric("ciqadamq_session_store_limit", &[unit]));
    assert_eq!(limits, [2e6, 150e3]);
    let page = broker.cli("store status", 0);
    assert!(page.contains(" of 150000 (99 %)") && page.contains("oldest message") && page.contains("MEMORY"), "{page}");

    let problem = broker.rest.wait_for_problem("refused", "").to_string();
    assert!(problem.contains("146.5 KiB of memory") && problem.contains(KEY), "{problem}");
    let oldest_secs = || broker.rest.metric("ciqadamq_session_store_oldest_seconds", &[]);
    eventually("the metric has the age of the first text", || (oldest_secs() >= 1.0).then_some(()));
}

#[test]
fn a_lower_limit_drops_nothing_and_is_named_until_the_store_has_shrunk() {
    for (key, field, limit) in [("mqtt.msg_max_msgs", "messages_max", 1200), (KEY, "memory_bytes_max", 140_000)] {
        let mut broker = Broker::start(BrokerOptions::new().set("mqtt.store_overflow", "drop_oldest"));
        let users = absent_devices(&broker);
        let sender = broker.superuser("backend");
        broker.client(&sender, Version::V5, "backend").publish_burst((0..3000).map(text));
        broker.set(key, limit);
        broker.restart();

        broker.client(&sender, Version::V5, "backend").publish_burst((3000..3020).map(text));
        let problem = broker.rest.wait_for_problem("limit_waits", "").to_string();
        assert!(problem.contains(key) && problem.contains("ciqadamq sessions purge"), "{problem}");
        for (first, user) in users.iter().enumerate() {
            let mut device = broker.resume_session(user, &user.userid);
            for number in (first..3020).step_by(DEVICES) {
                assert_eq!(device.message().text(), number.to_string());
            }
            device.disconnect();
        }
        eventually("the limit is in force", || (store(&broker)[field] == limit).then_some(()));
        assert!(!broker.rest.get("/api/v1/problems").text().contains("limit_waits"));
    }
}

#[test]
fn an_app_that_takes_a_new_client_id_at_each_start_stops_no_chat() {
    let options = BrokerOptions::new().set(KEY, 200_000).set("mqtt.store_overflow", "drop_oldest");
    let broker = Broker::start(options.set("limits.sessions_per_user", 0));
    let (ann, bob) = (broker.user("ann"), broker.user("bob"));
    broker.leave_session(&bob, "phone", &["chat/bob/#"]);
    let mut backend = backend(&broker);
    backend.publish_ok("chat/bob/texts", "before", 1);
    for page in 0..150 {
        broker.leave_session(&ann, &format!("page-{page}"), &["chat/ann/#"]);
    }
    backend.publish_ok("chat/bob/texts", "after", 1);

    let mut phone = broker.resume_session(&bob, "phone");
    assert_eq!([phone.message().text(), phone.message().text()], ["before", "after"]);
    let sessions = broker.rest.metric("ciqadamq_session_store_sessions", &[]);
    assert!((30.0..70.0).contains(&sessions), "{sessions}");
    let problem = broker.rest.wait_for_problem("many_sessions", "").to_string();
    assert!(problem.contains("reuse its client id") && problem.contains(KEY), "{problem}");
}

#[test]
fn a_store_that_may_not_drop_refuses_a_new_session_but_not_the_backends() {
    let broker = Broker::start(BrokerOptions::new().set(KEY, 50_000));
    let ann = broker.user("ann");
    let connect = |page: usize| broker.connect(&ann.connect(Version::V5, &format!("page-{page}")).persistent(3600));
    let refused = (0..30).find(|page| connect(*page).into_client().is_none()).unwrap();
    assert_eq!(connect(refused).refused(), QUOTA_EXCEEDED);
    assert_eq!(broker.rest.metric("ciqadamq_connect_refused_total", &["sessions_full"]), 2.0);
    broker.leave_session(&broker.superuser("root"), "worker", &["chatsync/#"]);
    let problem = broker.rest.wait_for_problem("refused", "").to_string();
    assert!(problem.contains("a new session or subscription 2 times") && problem.contains(KEY), "{problem}");

    let mut device = broker.resume_session(&ann, "page-0");
    let codes: Vec<_> = (0..80).map(|number| device.try_subscribe(&[(&format!("chat/ann/{number}"), 1)])[0]).collect();
    assert_eq!([codes[0], codes[79]], [1, QUOTA_EXCEEDED]);
    assert!(device.ping());
}

#[test]
fn many_sessions_are_reported_while_a_rollback_is_still_possible() {
    let broker = Broker::start(BrokerOptions::new().set(KEY, 60_000).set("cluster.version_max", 9));
    absent_devices(&broker);
    let problem = broker.rest.wait_for_problem("many_sessions", "").to_string();
    assert!(problem.contains("The 20 sessions") && problem.contains(KEY), "{problem}");
}

/// The messages alone would fit the limit of memory, but not with their sessions. Together they exceed it by less than
/// a fifth, but the first publish would drop more than a fifth of the messages.
#[test]
fn a_restore_stops_at_a_limit_and_goes_on_when_that_is_raised() {
    let old = Broker::start(BrokerOptions::new().set("cluster.version_max", 9));
    absent_devices(&old);
    backend(&old).publish_burst((0..1000).map(text));
    old.cli("backup site.backup", 0);
    let restore = format!("restore {}", old.dir().join("site.backup").display());

    for (version, key, low, high) in [(10, KEY, 73_000, 200_000), (9, "mqtt.msg_max_msgs", 500, 2000)] {
        let options = BrokerOptions::new().set("mqtt.store_overflow", "drop_oldest").set(key, low);
        let mut broker = Broker::start(options.set("cluster.version_max", version));
        let refusal = broker.cli(&restore, 1);
        assert!(refusal.contains("does not fit") && refusal.contains(key), "{refusal}");
        broker.set(key, high);
        broker.sigterm();
        broker.spawn();
        eventually("the limit is raised", || {
            let status =
                broker.rest.try_call("GET", "/api/v1/store", None).ok().filter(|status| status.status == 200)?;
            ["memory_bytes_max", "messages_max"].iter().any(|field| status.json()[field] == high).then_some(())
        });
        broker.cli(&restore, 0);
        assert_eq!(store(&broker)["messages"], 1000);
    }
}

#[test]
fn a_restore_stops_at_sessions_that_would_get_every_new_subscription_refused() {
    let old = Broker::start(BrokerOptions::new());
    absent_devices(&old);
    old.cli("backup site.backup", 0);
    let sessions_bytes = old.rest.metric("ciqadamq_session_store_used", &["memory_bytes"]) as i64;

    let broker = Broker::start(BrokerOptions::new().set(KEY, sessions_bytes / 4 * 5));
    let refusal = broker.cli(&format!("restore {}", old.dir().join("site.backup").display()), 1);
    assert!(refusal.contains("does not fit") && refusal.contains(KEY), "{refusal}");
}

#[test]
fn without_the_key_the_leader_derives_a_limit_from_the_smallest_voter() {
    let memory = |node: u8| if node == 3 { "256MB" } else { "1GB" };
    let cluster = Cluster::start_lean(3, |node| BrokerOptions::new().set("limits.memory_bytes", memory(node)));
    cluster.wait_session_voters(&[1, 2, 3]);
    for node in cluster.nodes() {
        let mebibytes = || store(node)["memory_bytes_max"].as_u64().unwrap() >> 20;
        eventually("the limit is that of a node of 256 MiB", || (mebibytes() == 105).then_some(()));
        assert_eq!(store(node)["memory_limit_derived"], true);
    }
}
