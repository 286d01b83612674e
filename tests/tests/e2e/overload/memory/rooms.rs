//! A picture reaches a room of slow phones in about the time that one link needs.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Cgroup, Version, WAIT, eventually};

use super::phones::{BYTES_PER_SEC, CLEAN, PERSISTENT, Phone, Room, Session, TICK, read_all, with_own_messages};
use super::{clean, connect, limited, options, payload, persistent, shed_connections, subscriber};

const PICTURE_BYTES: usize = 500_000;

#[test]
fn a_picture_reaches_200_slow_phones_with_persistent_sessions() {
    send_a_picture_to_200_phones(PERSISTENT);
}

#[test]
fn a_picture_reaches_200_slow_phones_with_clean_sessions() {
    send_a_picture_to_200_phones(CLEAN);
}

fn send_a_picture_to_200_phones(session: Session) {
    let node = Native::start(limited());
    let mut room = Room::join(&node, 200, session);
    let mut worker = subscriber(&node, &persistent(&node, "worker"), "$share/workers/chatsync");
    let outsider = node.broker.user("outsider").connect(Version::V5, "outsider").keep_alive(0);
    let mut outsider = subscriber(&node, &session(outsider), "chat/outsider/#");
    let mut backend = connect(&node, &clean(&node, "backend"));
    let picture = payload(0, 1, PICTURE_BYTES);
    backend.publish_burst([room.message(&picture)]);

    // No phone reads yet, so nobody here has waited for one.
    eventually("the broker writes to all phones", || room.phones.iter().all(Phone::has_begun).then_some(()));
    backend.publish_burst(["chatsync", "chat/outsider/m"].map(|topic| Publish::new(topic, &picture, 1)));
    assert!(worker.message().payload == picture);
    assert!(outsider.message().payload == picture);

    read_all(&mut room.phones, &picture, 8 * WAIT);
    assert_eq!(shed_connections(&node), 0.0);
    assert!(room.phones.into_iter().all(|phone| phone.has_message() && phone.ping()));
}

/// A benchmark. It prints its times, and asserts only that no phone is lost.
mod in_a_cgroup {
    use super::*;

    const PHONES: usize = 1000;
    const STALLED: usize = 200;

    /// The receivers that do not read.
    #[derive(Debug, Clone, Copy)]
    enum Stalled {
        None,
        InTheRoom,
        WithOwnPictures,
    }

    #[test]
    #[ignore = "a benchmark, which needs the right to create a cgroup"]
    fn a_picture_reaches_1000_phones() {
        println!("one link needs {} s", PICTURE_BYTES / BYTES_PER_SEC);
        println!("| sessions | stalled receivers | phones reached | disconnected | seconds | highest use, MB |");
        let mut has_lost_phones = false;
        for (name, session) in [("persistent", PERSISTENT), ("clean", CLEAN)] {
            for stalled in [Stalled::None, Stalled::InTheRoom, Stalled::WithOwnPictures] {
                has_lost_phones |= measure(name, session, stalled) < PHONES;
            }
        }
        assert!(!has_lost_phones);
    }

    /// Prints one row, and returns the number of phones that have the picture and are still connected.
    fn measure(name: &str, session: Session, stalled: Stalled) -> usize {
        let cgroup = Cgroup::with_memory(512_000_000);
        let node = Native::start(options().cgroup(&cgroup));
        let in_room = if matches!(stalled, Stalled::InTheRoom) { STALLED } else { 0 };
        let mut room = Room::join(&node, in_room + PHONES, session);
        let mut backend = connect(&node, &clean(&node, "backend"));
        let _others =
            matches!(stalled, Stalled::WithOwnPictures).then(|| with_own_messages(&node, STALLED, PICTURE_BYTES));
        let picture = payload(0, 1, PICTURE_BYTES);
        let message = room.message(&picture);
        let mut phones = room.phones.split_off(in_room);

        let began = Instant::now();
        backend.send_publish(&message);
        let mut highest_use: f64 = 0.0;
        let elapsed = thread::scope(|scope| {
            let reading = scope.spawn(|| {
                read_all(&mut phones, &picture, Duration::from_secs(60));
                began.elapsed()
            });
            while !reading.is_finished() {
                highest_use = highest_use.max(node.broker.rest.metric("ciqadamq_memory_used_bytes", &[]));
                thread::sleep(5 * TICK);
            }
            reading.join().unwrap()
        });

        let reached = phones.iter().filter(|phone| phone.has_message()).count();
        let mut disconnected = phones.iter().filter(|phone| phone.is_disconnected).count();
        let silent = phones.into_iter().filter(Phone::has_message).map(Phone::ping).filter(|answers| !answers).count();
        disconnected += silent;
        let (seconds, megabytes) = (elapsed.as_secs_f64(), highest_use / 1e6);
        println!("| {name} | {stalled:?} | {reached} | {disconnected} | {seconds:.1} | {megabytes:.0} |");
        assert_eq!(cgroup.kills(), 0);
        reached - silent
    }
}
