//! Each phone of a crowd gets its own picture, and then a text. No phone waits for another.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Cgroup, Client, Host, WAIT, eventually, eventually_within};

use super::backend::Backend;
use super::phones::{CLEAN, PERSISTENT, Phone, Session, TICK, with_own_topics};
use super::{assert_peak_within_limit, clean, connect, limited, options, picture, shed_connections, subscriber};

const PICTURE_BYTES: usize = 500_000;
/// 256 kbit/s.
const SLOW_BYTES_PER_SEC: usize = 32_000;
/// A slow phone of a test reads no further, so that its picture never makes room for another.
const SLOW_BYTES_MAX: usize = 150_000;

#[test]
fn fast_clean_sessions_stay_when_the_pictures_of_slow_ones_exceed_the_memory() {
    let node = Native::start(limited());
    serve_the_fast_phones(&node, 450, CLEAN, SLOW_BYTES_MAX);
    assert_peak_within_limit(&node.broker);
}

#[test]
fn a_large_node_that_is_two_thirds_full_writes_to_all_phones_at_once() {
    const LIMIT_BYTES: i64 = 4 << 30;
    let host = Host::build();
    let node = Native::start(host.run(options().set("limits.memory_bytes", LIMIT_BYTES)));
    // The reading is fixed, so it includes room for the pictures.
    host.set_resident_bytes(Some(LIMIT_BYTES / 100 * 71));
    assert_all_have_begun(&node, &serve_the_fast_phones(&node, 540, PERSISTENT, SLOW_BYTES_MAX));
}

#[test]
fn silent_phones_hold_no_pictures_and_delay_no_fast_one() {
    let node = Native::start(limited());
    assert_all_have_begun(&node, &serve_the_fast_phones(&node, 360, PERSISTENT, 0));
    assert_peak_within_limit(&node.broker);
}

#[test]
fn clean_sessions_hold_no_retained_pictures() {
    let node = Native::start(limited());
    let (picture, mut backend) = (picture(2 * PICTURE_BYTES), connect(&node, &clean(&node, "backend")));
    let subscribe = |name: String| {
        backend.publish_burst([Publish::new(&name, &picture, 1).retained()]);
        subscriber(&node, &clean(&node, &name), &name)
    };
    let phones: Vec<_> = (0..200).map(|number| format!("phone/{number}")).map(subscribe).collect();
    assert!(phones.into_iter().rev().all(|mut phone| phone.message().payload == picture));
    assert_eq!(shed_connections(&node), 0.0);
    assert_peak_within_limit(&node.broker);
}

#[test]
fn a_short_memory_costs_a_slow_phone_its_connection_only_if_no_store_has_its_picture() {
    const LIMIT_BYTES: i64 = 256 << 20;
    const PHONES: usize = 16;
    // The last picture is a Retained Message, which the next one replaces.
    for (qos, is_retained, is_stored) in [(1, false, true), (0, false, false), (0, true, false)] {
        let host = Host::build();
        let options = limited().set("mqtt.durability", "memory").set("mqtt.max_packet_size", 3_000_000);
        let node = Native::start(host.run(options));
        host.set_resident_bytes(Some(LIMIT_BYTES / 2));
        let (video, mut backend) = (picture(2_000_000), connect(&node, &clean(&node, "backend")));
        let mut phones = Vec::new();
        for (client, topic) in with_own_topics(&node, PHONES, PERSISTENT) {
            let message = |payload: &[u8]| Publish { retain: is_retained, ..Publish::new(&topic, payload, qos) };
            backend.publish(&message(&video));
            backend.publish(&message(b"text"));
            phones.push(Phone::new(client));
        }
        phones.iter().for_each(Phone::limit_receive_buffer);
        assert_all_have_begun(&node, &phones);

        host.set_resident_bytes(Some(LIMIT_BYTES / 100 * 80));
        eventually_within(8 * WAIT, "a phone is disconnected or has its video", || {
            thread::sleep(TICK);
            let rate = if is_stored { 16 * SLOW_BYTES_PER_SEC } else { 2 * SLOW_BYTES_PER_SEC };
            phones.iter_mut().for_each(|phone| phone.read(&video, rate));
            (shed_connections(&node) > 0.0 || phones.iter().any(Phone::has_message)).then_some(())
        });
        assert_eq!(shed_connections(&node) == 0.0, is_stored, "QoS {qos}, retained: {is_retained}");
    }
}

/// Every ninth phone is fast. Returns the others, which read slowly up to `bytes_max`.
fn serve_the_fast_phones(node: &Native, phones: usize, session: Session, bytes_max: usize) -> Vec<Phone> {
    let (mut slow, mut receivers) = (Vec::new(), Vec::new());
    for (number, (client, topic)) in with_own_topics(node, phones, session).into_iter().enumerate() {
        if number % 9 == 8 {
            receivers.push((topic, Some(client)));
        } else {
            receivers.push((topic, None));
            slow.push(Phone::new(client));
        }
    }
    slow.iter().for_each(Phone::limit_receive_buffer);
    let (picture, mut backend) = (&picture(PICTURE_BYTES), Backend::connect(node));
    thread::scope(|scope| {
        let (running, has_ended) = mpsc::channel::<()>();
        let reading = scope.spawn(move || {
            while has_ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let unfinished = slow.iter_mut().filter(|phone| phone.received_bytes < bytes_max);
                unfinished.for_each(|phone| phone.read(picture, SLOW_BYTES_PER_SEC));
            }
            slow
        });
        for (topic, fast) in &mut receivers {
            backend.publish(&both(topic, picture));
            fast.iter_mut().for_each(|fast| expect_both(fast, picture));
        }
        assert!(receivers.iter_mut().flat_map(|(_, fast)| fast).all(Client::ping));
        drop(running);
        reading.join().unwrap()
    })
}

fn both(topic: &str, picture: &[u8]) -> [Publish; 2] {
    [Publish::new(topic, picture, 1), Publish::new(topic, "text", 1)]
}

fn expect_both(phone: &mut Client, picture: &[u8]) {
    for expected in [picture, b"text"] {
        assert!(phone.message_within(12 * WAIT).unwrap().payload == expected);
    }
}

#[track_caller]
fn assert_all_have_begun(node: &Native, phones: &[Phone]) {
    eventually("the broker writes to all phones", || phones.iter().all(Phone::has_begun).then_some(()));
    assert_eq!(shed_connections(node), 0.0);
}

/// Benchmarks. They print their figures, and assert only that no reader and no node is lost.
mod in_a_cgroup {
    use super::*;

    const PHONES: usize = 900;
    const LIMIT_BYTES: u64 = 256_000_000;

    #[test]
    #[ignore = "a benchmark, which needs the right to create a cgroup"]
    fn fast_slow_and_silent_phones_get_their_own_pictures() {
        within_the_limit(|node| {
            let (phones, topics): (Vec<_>, Vec<_>) = with_own_topics(node, PHONES, PERSISTENT).into_iter().unzip();
            let (picture, mut backend) = (&picture(PICTURE_BYTES), connect(node, &clean(node, "backend")));
            thread::scope(|scope| {
                let (mut fast, mut silent, mut slow) = (Vec::new(), Vec::new(), Vec::new());
                for (number, mut phone) in phones.into_iter().enumerate() {
                    match number % 9 {
                        0 | 1 => silent.push(phone),
                        2..8 => slow.push((number, Phone::new(phone))),
                        _ => fast.push(scope.spawn(move || {
                            expect_both(&mut phone, picture);
                            (number, Instant::now())
                        })),
                    }
                }
                let slow = scope.spawn(|| read_slowly(slow, picture));
                let send = |topic: &String| {
                    backend.publish_burst(both(topic, picture));
                    Instant::now()
                };
                let acknowledged: Vec<_> = topics.iter().map(send).collect();
                let fast = fast.into_iter().map(|phone| phone.join().unwrap()).collect();
                for (kind, arrivals) in [("fast", fast), ("slow", slow.join().unwrap())] {
                    let waits = arrivals.iter().map(|(number, at)| at.saturating_duration_since(acknowledged[*number]));
                    println!("longest wait of a {kind} phone: {:.2?}", waits.max().unwrap());
                }
                println!("a slow link needs {:.1} s", PICTURE_BYTES as f64 / SLOW_BYTES_PER_SEC as f64);
            });
        });
    }

    #[test]
    #[ignore = "a benchmark, which needs the right to create a cgroup"]
    fn fast_phones_all_stop_in_the_middle_of_a_picture() {
        within_the_limit(|node| {
            let mut phones = with_own_topics(node, PHONES, PERSISTENT);
            let (picture, mut backend) = (picture(2 * PICTURE_BYTES), connect(node, &clean(node, "backend")));
            for (phone, topic) in &mut phones {
                rustix::net::sockopt::set_socket_recv_buffer_size(phone.stream.socket().unwrap(), 96 * 1024).unwrap();
                // The first picture shows the broker that the link is fast.
                backend.send_publish(&Publish::new(&*topic, &picture, 0));
                assert!(phone.message().payload == picture);
                backend.publish_burst(both(topic, &picture));
            }
            phones.iter_mut().for_each(|(phone, _)| expect_both(phone, &picture));
        });
    }

    fn within_the_limit(story: fn(&Native)) {
        let cgroup = Cgroup::with_memory(LIMIT_BYTES);
        let node = Native::start(options().cgroup(&cgroup));
        let mut highest_use: f64 = 0.0;
        thread::scope(|scope| {
            let running = scope.spawn(|| story(&node));
            while !running.is_finished() {
                highest_use = highest_use.max(node.broker.rest.metric("ciqadamq_memory_used_bytes", &[]));
                thread::sleep(Duration::from_millis(250));
            }
        });
        println!("highest use seen: {:.0} MB; connections shed: {}", highest_use / 1e6, shed_connections(&node));
        assert!(highest_use < LIMIT_BYTES as f64 && cgroup.kills() == 0);
    }

    /// Returns the time at which each phone has both messages.
    fn read_slowly(mut phones: Vec<(usize, Phone)>, picture: &[u8]) -> Vec<(usize, Instant)> {
        let (mut arrivals, began) = (Vec::new(), Instant::now());
        while !phones.is_empty() {
            thread::sleep(TICK);
            phones.iter_mut().for_each(|(_, phone)| phone.read(picture, SLOW_BYTES_PER_SEC));
            assert!(!phones.iter().any(|(_, phone)| phone.is_disconnected) && began.elapsed() < 30 * WAIT);
            for (number, mut phone) in phones.extract_if(.., |(_, phone)| phone.has_message()) {
                assert_eq!(phone.next_payload(), b"text");
                arrivals.push((number, Instant::now()));
            }
        }
        arrivals
    }
}
