//! Searching users and sessions, and what a page costs.

use std::ops::Range;
use std::{fs, thread};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Version};
use serde_json::json;

use super::column;

const THREADS: usize = 32;
const REQUESTS: u32 = 200;

#[test]
fn searches_combine_with_paging() {
    let broker = Broker::start_default();
    for (name, userid) in [("ab", "u1"), ("aa~", "u1"), ("abd", "u1"), ("abc", "u2"), ("ac", "u2")] {
        leave_session(&broker, &broker.create(name, userid, false, false), name);
    }
    for (query, expected) in [
        ("prefix=ab", &["ab", "abc", "abd"][..]),
        ("prefix=ab&after=a&limit=1", &["ab"]),
        ("prefix=ab&after=ab", &["abc", "abd"]),
        ("prefix=ab&userid=u1", &["ab", "abd"]),
        ("userid=u1&after=aa~&limit=1", &["ab"]),
        ("prefix=b", &[]),
    ] {
        assert_eq!(column(&broker, &format!("users?{query}"), "username"), expected, "{query}");
        assert_eq!(column(&broker, &format!("sessions?{query}"), "clientid"), expected, "{query}");
    }
    assert_eq!(column(&broker, "sessions?username=abc", "clientid"), ["abc"]);
    assert!(column(&broker, "sessions?username=u1", "clientid").is_empty());
}

#[test]
fn sessions_are_filtered_by_their_state() {
    let broker = Broker::start_default();
    let user = broker.user("ua");
    for client_id in ["a", "c", "e"] {
        leave_session(&broker, &user, client_id);
        broker.rest.wait_offline(client_id);
    }
    let _online = ["b", "d"].map(|client_id| broker.client(&user, Version::V5, client_id));
    for (query, expected) in [
        ("online=true", &["b", "d"][..]),
        ("online=false&after=a&limit=1", &["c"]),
        ("online=false&userid=ua", &["a", "c", "e"]),
        ("online=true&prefix=a", &[]),
    ] {
        assert_eq!(column(&broker, &format!("sessions?{query}"), "clientid"), expected, "{query}");
    }
    assert_eq!(broker.rest.get("/api/v1/sessions?online=true&limit=1").json()["next"], "b");
    assert_eq!(broker.rest.get("/api/v1/sessions?online=yes").status, 400);
}

#[test]
fn a_long_search_continues_on_the_next_page() {
    let broker = Broker::start_default();
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    let topics = (0..51_000).map(|n| format!("state/{n:05}/other")).chain(["state/last/wanted".into()]);
    backend.publish_burst(topics.map(|topic| Publish::new(topic, "x", 1).retained()));
    let first = broker.rest.get("/api/v1/retained?filter=state/%2B/wanted").json();
    assert_eq!(first["retained"], json!([]));
    let rest = format!("retained?filter=state/%2B/wanted&after={}", first["next"].as_str().unwrap());
    assert_eq!(column(&broker, &rest, "topic"), ["state/last/wanted"]);
}

#[test]
#[ignore = "creates 100,000 users"]
fn page_cost_does_not_grow_with_users_and_sessions() {
    let broker = Broker::start(BrokerOptions::new().set("limits.sessions_per_user", 0));
    let (crowd, probe) = (broker.user("crowd"), broker.create("zoe", "zoe", false, false));
    let hash = broker.rest.get("/internal/users-full").json()["users"][0]["password_hash"].clone();
    (0..5).for_each(|n| leave_session(&broker, &probe, &format!("zoe{n}")));
    leave_session(&broker, &crowd, "first");
    let pages = [
        "users?limit=50&after=user9",
        "users?limit=50&prefix=user8",
        "users?limit=50&userid=zoe",
        "sessions?limit=50&after=device9",
        "sessions?limit=50&prefix=device8",
        "sessions?limit=50&username=zoe",
        "sessions?limit=50&userid=zoe",
        "sessions/zoe1",
    ];
    let [small, large] = [0..10_000, 10_000..100_000].map(|numbers| {
        in_parallel(numbers, |n| {
            let user = json!({"username": format!("user{n}"), "userid": format!("u{n}"), "password_hash": hash});
            assert_eq!(broker.rest.post("/internal/replicate", &json!({"op": "upsert", "user": user})).status, 204);
            if n % 10 == 0 {
                leave_session(&broker, &crowd, &format!("device{n}"));
            }
        });
        pages.map(|page| cpu_millis(&broker, page))
    });
    for ((page, small), large) in pages.iter().zip(small).zip(large) {
        println!("{page}: {small:.2} ms, then {large:.2} ms");
        assert!(large < 2.0 * small + 0.1, "{page}");
    }
}

fn leave_session(broker: &Broker, user: &Account, client_id: &str) {
    broker.connect(&user.connect(Version::V5, client_id).persistent(7200)).accepted().0.disconnect();
}

fn in_parallel(numbers: Range<usize>, work: impl Fn(usize) + Sync) {
    thread::scope(|scope| {
        for offset in 0..THREADS {
            let part = numbers.clone().skip(offset).step_by(THREADS);
            scope.spawn(|| part.for_each(&work));
        }
    });
}

/// The broker's CPU time for one request. The least of three rounds leaves out background work.
fn cpu_millis(broker: &Broker, page: &str) -> f64 {
    let used = || -> f64 {
        // User and system time, in units of 10 ms.
        let stat = fs::read_to_string(format!("/proc/{}/stat", broker.pid())).unwrap();
        stat.split(' ').skip(13).take(2).map(|ticks| 10.0 * ticks.parse::<f64>().unwrap()).sum()
    };
    let round = |_| {
        let before = used();
        (0..REQUESTS).for_each(|_| assert_eq!(broker.rest.get(&format!("/api/v1/{page}")).status, 200));
        (used() - before) / f64::from(REQUESTS)
    };
    (0..3).map(round).fold(f64::MAX, f64::min)
}
