//! The memory alarm has a way out, and the list of problems names it.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ciqadamq_tests::memory_alarm::{LIMIT_BYTES, options, raise};
use ciqadamq_tests::mqtt::reason::NO_MATCHING_SUBSCRIBERS;
use ciqadamq_tests::mqtt::{Answer, Event, Packet, Publish};
use ciqadamq_tests::programs::text;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cgroup, Client, Host, Version, eventually, eventually_within};

const QUEUED_KB: u64 = 30_000;
const PATIENCE: Duration = Duration::from_secs(120);

/// The output of a command, whether or not it succeeds.
pub(super) fn run(node: &Broker, args: &[&str]) -> String {
    text(&node.run(&[&["--config", "ciqadamq.toml"], args].concat()))
}

/// The output of `ciqadamq status` on one line.
pub(super) fn status(node: &Broker) -> String {
    run(node, &["status"]).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_worker_gets_in_behind_the_phones_and_a_backup_waits_for_the_purge() {
    let host = Host::build();
    let node = &Broker::start(options(&host).set("mqtt.durability", "memory").set("limits.trusted_users", ["worker"]));
    let root = node.superuser("root");
    let (user, worker) = (node.user("ann"), node.create("worker", "worker", false, false));
    let (mut sleeper, _) = node.connect(&root.connect(Version::V5, "sleeper").persistent(3600)).accepted();
    sleeper.subscribe(&["load"]);
    sleeper.disconnect();
    let mut publisher = node.client(&root, Version::V5, "publisher");
    for _ in 0..QUEUED_KB / 100 {
        publisher.publish_burst([Publish::new("load", vec![1; 100_000], 1)]);
    }
    raise(&host, node);

    let phone = |number: usize| node.connect(&user.connect(Version::V5, &format!("phone-{number}")).keep_alive(0));
    let admitted: Vec<_> = (0..300).map(phone).take_while(|answer| !matches!(answer, Answer::Closed)).collect();
    // A CONNACK would keep MQTT.js from trying again.
    assert!(admitted.len() < 300 && admitted.iter().all(|answer| matches!(answer, Answer::Accepted(..))));

    // Only a trusted name costs a hash, and neither the response nor a quick one tells which name that is.
    let hashed = || node.rest.metric("ciqadamq_auth_logins_hashed_total", &[]);
    let (stranger, before) = (Account { username: "nobody".into(), ..user.clone() }, hashed());
    for (account, client_id, hashes) in [
        (&user, "late", 0.0),
        (&stranger, "late", 0.0),
        (&stranger, "phone-0", 0.0),
        (&worker, "late", 1.0),
        (&root, "late", 2.0),
    ] {
        let (guess, began) = (Account { password: "guess".into(), ..account.clone() }, Instant::now());
        assert!(matches!(node.connect(&guess.connect(Version::V5, client_id)), Answer::Closed), "{}", guess.username);
        assert!(began.elapsed() >= Duration::from_millis(250), "{}", guess.username);
        assert_eq!(hashed() - before, hashes, "{}", guess.username);
    }
    let _superuser = node.connect(&root.connect(Version::V5, "operator")).accepted();
    let _worker = node.connect(&worker.connect(Version::V5, "worker")).accepted();
    let _successor = phone(0).accepted();
    assert!(node.rest.metric("ciqadamq_connect_refused_total", &["memory"]) > 0.0);

    let refusal = run(node, &["backup", "backup"]);
    assert!(refusal.contains("memory alarm") && !node.dir().join("backup").exists(), "{refusal}");

    let problem = status(node);
    for part in ["acknowledges only after it has published", "ciqadamq store status", "ciqadamq sessions purge"] {
        assert!(problem.contains(part), "{problem}");
    }
    assert!(run(node, &["store", "status"]).contains("sleeper"));
    let full_kb = node.resident_kb().unwrap();
    run(node, &["sessions", "purge", "sleeper"]);
    let is_freed = || node.resident_kb().unwrap() < full_kb - QUEUED_KB / 2;
    eventually_within(PATIENCE, "the purge frees the real memory", || is_freed().then_some(()));
    host.set_resident_bytes(None);
    eventually_within(PATIENCE, "the problem ends", || (!status(node).contains("memory")).then_some(()));
    phone(299).accepted();
    let outcome = run(node, &["backup", "backup"]);
    assert!(node.dir().join("backup").exists(), "{outcome}");
}

#[test]
fn in_the_last_of_the_memory_only_consumers_are_read_far_beyond_a_waiting_message() {
    const PINGREQ: [u8; 2] = [0xC0, 0];
    let host = Host::build();
    let node = Broker::start(options(&host));
    let root = node.superuser("root");
    let [mut backend, mut phone] = ["backend", "phone"].map(|name| node.client(&root, Version::V5, name));
    let (mut worker, _) = node.connect(&root.connect(Version::V5, "worker").persistent(3600)).accepted();
    worker.auto_ack = false;
    worker.subscribe(&["jobs"]);
    backend.publish_ok("jobs", "unacknowledged", 1);
    worker.expect("jobs", "unacknowledged");
    raise(&host, &node);

    let send = |client: &mut Client, count| -> Vec<_> {
        (0..count).map(|_| client.send_publish(&Publish::new("load", vec![1; 10_000], 1))).collect()
    };
    send(&mut phone, 5);
    assert!(phone.ping());

    host.set_resident_bytes(Some(LIMIT_BYTES / 100 * 96));
    let is_full = || node.rest.metric("ciqadamq_memory_used_bytes", &[]) >= 0.95 * LIMIT_BYTES as f64;
    eventually("the node has measured its memory", || is_full().then_some(()));
    let mut ids = Vec::new();
    for _ in 0..2 {
        ids.extend(send(&mut backend, 1));
        assert!(backend.ping());
    }
    ids.extend(send(&mut backend, 1));
    backend.send(&PINGREQ);
    send(&mut worker, 5);
    assert!(worker.ping() && phone.ping());
    assert!(matches!(backend.next(Duration::from_millis(300)), Event::Timeout));

    raise(&host, &node);
    assert!(matches!(backend.packet(), Packet::Pingresp));
    host.set_resident_bytes(None);
    for sent in ids {
        assert!(matches!(backend.packet(), Packet::Ack { id, code: NO_MATCHING_SUBSCRIBERS, .. } if id == sent));
    }
}

#[test]
fn an_imported_hash_is_checked_only_if_its_own_memory_fits() {
    let options = BrokerOptions::new().set("limits.memory_bytes", 300 << 20).set("auth.hash_deadline_secs", 3);
    let node = Broker::start(options.with_unavailable_code());
    let row = |name: &str, mib: u32| {
        format!("{name},{name},\"$argon2id$v=19$m={},t=1,p=1$c29tZXNhbHRzb21lc2FsdA${}\"\n", mib << 10, "A".repeat(43))
    };
    let rows = format!("username,userid,password_hash\n{}{}", row("small", 32), row("large", 256));
    fs::write(node.dir().join("users.csv"), rows).unwrap();
    run(&node, &["users", "import", "users.csv"]);
    let user = node.user("ann");
    let refusal = |name: &str| {
        node.connect(&Account { username: name.into(), ..user.clone() }.connect(Version::V5, name)).refused()
    };

    assert_eq!([refusal("small"), refusal("large")], [0x86, 0x88]);
    assert!(node.peak_kb().unwrap() < 300 << 10);
    eventually_within(PATIENCE, "the log has the cause", || node.log().contains("needs more memory").then_some(()));
    node.client(&user, Version::V5, "phone");
}

#[test]
fn check_config_gives_the_level_of_an_alarm_that_a_hash_lowers() {
    let mut node = Broker::start(BrokerOptions::new().set("limits.memory_bytes", 400_000_000));
    assert!(!run(&node, &["check-config"]).contains("memory alarm"));
    node.set("auth.argon2.m_cost", 65_536);
    let output = run(&node, &["check-config"]);
    assert!(output.contains("the memory alarm starts at 317 MB of 400 MB"), "{output}");
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_another_process_is_named_as_the_cause() {
    let cgroup = Cgroup::with_memory(2 << 30);
    let mut node = Broker::start(BrokerOptions::new().cgroup(&cgroup));
    let program = "import sys; open(sys.argv[1], 'w').write('0'); held = b'x' * (1850 << 20); sys.stdin.read()";
    let mut neighbour =
        Command::new("python3").args(["-c", program]).arg(cgroup.members_file()).stdin(Stdio::piped()).spawn().unwrap();
    eventually_within(PATIENCE, "the alarm starts", || node.rest.has_memory_alarm().then_some(()));
    let problem = status(&node);
    assert!(problem.contains("other processes") && problem.contains("limits.memory_bytes"), "{problem}");
    assert!(!problem.contains("purge"), "{problem}");

    node.set("limits.memory_bytes", "512MB");
    node.restart();
    assert!(!node.rest.has_memory_alarm());
    assert!(neighbour.wait().unwrap().success());
    assert_eq!(cgroup.kills(), 0);
}

#[test]
fn other_processes_on_the_machine_raise_the_alarm_and_texts_go_on() {
    let host = Host::build();
    let node = &Broker::start(host.run(BrokerOptions::new()));
    let mut backend = node.client(&node.superuser("root"), Version::V5, "backend");
    backend.subscribe(&["chat/ua/m"]);
    host.set_machine_bytes(4000 << 20, 280 << 20);
    let problem = eventually("the alarm starts", || Some(status(node)).filter(|text| text.contains("other processes")));
    assert!(problem.contains("large messages wait") && !problem.contains("purge"), "{problem}");
    backend.publish_ok("chat/ua/m", "text", 1);
    backend.expect("chat/ua/m", "text");

    host.set_machine_bytes(4000 << 20, 2000 << 20);
    eventually("the alarm ends", || (!node.rest.has_memory_alarm()).then_some(()));
}

#[test]
fn memory_in_swap_counts_as_the_nodes_own() {
    let host = Host::build();
    let node = &Broker::start(options(&host));
    host.set_resident_bytes(Some(LIMIT_BYTES / 100 * 43));
    host.set_swapped_bytes(LIMIT_BYTES / 2);
    let problem =
        eventually("the alarm starts", || Some(status(node)).filter(|text| text.contains("publishers are paused")));
    assert!(!problem.contains("other processes"), "{problem}");
}

#[test]
fn the_end_of_the_alarm_ends_the_waits_of_a_work_queue() {
    let host = Host::build();
    let node = &Broker::start(options(&host));
    run(node, &["groups", "declare", "workers/in", "--work"]);
    let root = node.superuser("root");
    node.client(&root, Version::V5, "publisher").publish_ok("in", "held", 1);
    let join = || {
        let mut worker = node.client(&root, Version::V5, "worker");
        worker.auto_ack = false;
        worker.subscribe(&["$share/workers/in"]);
        worker
    };
    raise(&host, node);

    // Five returns make the lane wait for over four minutes.
    for failures in 1..=5 {
        run(node, &["groups", "failing", "workers/in", "--retry"]);
        join().expect("in", "held");
        eventually("the message returns", || {
            let failing = node.rest.get("/api/v1/groups/workers%2Fin/failed?state=failing").json();
            (failing["messages"][0]["failures"] == failures).then_some(())
        });
    }
    let mut worker = join();
    assert_eq!(worker.pending(), []);
    host.set_resident_bytes(Some(LIMIT_BYTES / 4));
    assert_eq!(worker.message_within(PATIENCE).unwrap().text(), "held");
}
