//! Checks the documented capacity. Each test needs the whole machine for minutes, and a release build in
//! `CIQADAMQ_BIN`:
//!
//! `cargo nextest run --workspace --run-ignored only -E 'test(/^size::/)' --no-capture -j1`
//!
//! `CIQADAMQ_SHARE`, such as `0.1`, scales the sizes and the memory limits.

mod cluster;

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Version, WAIT};

/// Longer than any of these tests.
const LATER_SECS: u32 = 7_200;
/// Connections that fill a broker side by side.
const AT_ONCE: usize = 32;
/// The messages that one connection has in flight at once.
const ON_THE_WAY: usize = 200;

fn share(of: usize) -> usize {
    let share: f64 = std::env::var("CIQADAMQ_SHARE").ok().and_then(|share| share.parse().ok()).unwrap_or(1.0);
    (of as f64 * share) as usize
}

/// Long expiry times, no session limit, and no fsync per message, so that the store fills quickly.
fn options() -> BrokerOptions {
    BrokerOptions::new()
        .set("mqtt.session_expiry_secs", i64::from(LATER_SECS))
        .set("mqtt.message_expiry_secs", i64::from(LATER_SECS))
        .set("mqtt.durability", "interval")
        .set("limits.sessions_per_user", 0)
}

fn topic(session: usize) -> String {
    format!("chat/ua/{session}")
}

fn name(session: usize) -> String {
    format!("session{session}")
}

/// Splits `0..count` among threads. Each calls `f(thread number, its items)`.
fn shared_out(threads: usize, count: usize, f: impl Fn(usize, &mut dyn Iterator<Item = usize>) + Sync) {
    thread::scope(|scope| {
        for n in 0..threads {
            let f = &f;
            scope.spawn(move || f(n, &mut (n..count).step_by(threads)));
        }
    });
}

/// Creates offline sessions, each with its own subscription.
fn make_sessions(broker: &Broker, user: &Account, first: usize, count: usize) {
    shared_out(AT_ONCE, count, |_, part| {
        for session in part.map(|n| first + n) {
            let connect = user.connect(Version::COMMON[session % 2], &name(session)).persistent(LATER_SECS);
            let (mut client, _) = broker.connect(&connect).accepted();
            client.subscribe(&[&topic(session)]);
            client.disconnect();
        }
    });
}

/// Queues messages 0, 1, ... for each session.
fn fill(broker: &Broker, root: &Account, sessions: usize, messages: usize) {
    shared_out(4, sessions, |n, part| {
        let mut publisher = broker.client(root, Version::V5, &format!("publisher{n}"));
        let part: Vec<usize> = part.collect();
        let mut open = 0;
        for message in 0..messages {
            for session in &part {
                publisher.send_publish(&Publish::new(topic(*session), format!("{message:0100}"), 1));
                open += 1;
                while open >= ON_THE_WAY {
                    acknowledged(&mut publisher);
                    open -= 1;
                }
            }
        }
        (0..open).for_each(|_| acknowledged(&mut publisher));
    });
}

fn acknowledged(publisher: &mut Client) {
    match publisher.next(WAIT) {
        Event::Packet(Packet::Ack { kind: kind::PUBACK, code: 0, .. }) => {}
        other => panic!("in place of PUBACK: {other:?}"),
    }
}

/// The broker's peak resident memory.
fn peak_kb(broker: &Broker) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.split_whitespace().next().unwrap().parse().unwrap()
}

fn metric(broker: &Broker, name: &str) -> u64 {
    broker.rest.metric(&format!("ciqadamq_session_store_{name}"), &[]) as u64
}

#[test]
#[ignore = "takes minutes: 100,000 sessions with 10 messages each"]
fn a_hundred_thousand_offline_sessions_are_restored_in_a_gigabyte() {
    let (sessions, messages) = (share(100_000), 10);
    let mut broker = Broker::start(options());
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    println!("empty: {} MB", broker.resident_kb().unwrap() >> 10);
    let began = Instant::now();
    make_sessions(&broker, &ua, 0, sessions);
    println!("{sessions} sessions made in {:?}", began.elapsed());
    let began = Instant::now();
    fill(&broker, &root, sessions, messages);
    println!("{} messages queued in {:?}", sessions * messages, began.elapsed());
    println!("before: {} MB at most, {} MB on disk", peak_kb(&broker) >> 10, metric(&broker, "disk_bytes") >> 20);
    for end in ["SIGKILL", "SIGTERM"] {
        if end == "SIGKILL" {
            broker.kill9();
        } else {
            broker.sigterm();
        }
        let began = Instant::now();
        broker.start_again();
        let took = began.elapsed();
        let (peak, resident) = (peak_kb(&broker), broker.resident_kb().unwrap());
        println!("after {end}: ready in {took:?}, {} MB resident, {} MB at most", resident >> 10, peak >> 10);
        assert_eq!(metric(&broker, "sessions"), sessions as u64);
        assert_eq!(metric(&broker, "owed"), (sessions * messages) as u64);
        assert!(peak < share(1 << 20).max(200_000) as u64, "{peak} kB");
    }
    check_sample(&broker, &ua, sessions, messages);
}

/// Resumes twenty of the sessions and reads their queues.
fn check_sample(broker: &Broker, ua: &Account, sessions: usize, messages: usize) {
    for session in (0..sessions).step_by((sessions / 20).max(1)) {
        let connect = ua.connect(Version::COMMON[session % 2], &name(session)).persistent(LATER_SECS);
        let (mut client, connack) = broker.connect(&connect).accepted();
        assert!(connack.session_present);
        for message in 0..messages {
            client.expect(&topic(session), &format!("{message:0100}"));
        }
    }
}

#[test]
#[ignore = "takes minutes: 10,000 offline clients with 100 messages each"]
fn expired_messages_free_memory_and_disk_without_a_reconnect() {
    let (sessions, messages) = (share(10_000), 100);
    let limit = Duration::from_secs(share(200) as u64 + 40);
    let broker = Broker::start(options().set("mqtt.message_expiry_secs", limit.as_secs() as i64));
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    make_sessions(&broker, &ua, 0, sessions);
    let (memory_before, disk_before) = (broker.resident_kb().unwrap() >> 10, metric(&broker, "disk_bytes") >> 20);
    let began = Instant::now();
    fill(&broker, &root, sessions, messages);
    let left = limit.saturating_sub(began.elapsed());
    println!("{} messages queued in {:?}", sessions * messages, began.elapsed());
    assert!(left > Duration::from_secs(5), "this machine is too slow: they begin to expire in {left:?}");
    assert_eq!(metric(&broker, "owed"), (sessions * messages) as u64);
    let (memory_full, disk_full) = (broker.resident_kb().unwrap() >> 10, metric(&broker, "disk_bytes") >> 20);
    println!("memory {memory_before} MB, full {memory_full} MB; disk {disk_before} MB, full {disk_full} MB");
    // Wait until the last message has expired.
    thread::sleep(limit);
    let expired = Instant::now();
    let (mut memory, mut disk) = (memory_full, disk_full);
    // The log does not shrink, so the disk usage does not return to its starting value.
    let disk_floor = (disk_before + (disk_full - disk_before) / 3).max(150);
    // The engine's queues keep their allocated capacity, so not all memory is returned.
    while memory > memory_before + (memory_full - memory_before) / 2 || disk > disk_floor {
        assert!(expired.elapsed() < Duration::from_secs(120), "still {memory} MB of memory and {disk} MB of disk");
        thread::sleep(Duration::from_secs(1));
        (memory, disk) = (broker.resident_kb().unwrap() >> 10, metric(&broker, "disk_bytes") >> 20);
    }
    println!("after {:?}: memory {memory} MB, disk {disk} MB", expired.elapsed());
    assert_eq!(metric(&broker, "owed"), 0);
    assert_eq!(metric(&broker, "messages"), 0);
    assert_eq!(metric(&broker, "sessions"), sessions as u64);
}
