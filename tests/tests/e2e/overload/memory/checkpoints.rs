//! The messages that a node has accepted before its alarm, and a checkpoint's copy of the state, stay within its limit.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::fixtures::with_userids;
use ciqadamq_tests::mqtt::{Event, Packet, Publish};
use ciqadamq_tests::{Cgroup, Client};

use super::{clean, connect, options, persistent, subscriber};

/// A copy of all their sessions takes more than the memory above the alarm.
const USERS: usize = 25_000;
const ROOM_SIZE: usize = 500;
const PUBLISHERS: usize = 20;
/// The unacknowledged messages of each publisher.
const IN_FLIGHT: usize = 60;
const CHECKPOINTS_AFTER_THE_ALARM: f64 = 10.0;

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_short_messages_for_many_sessions_fill_the_memory_beside_checkpoints() {
    let cgroup = Cgroup::with_memory(128 << 20);
    // This limit causes a checkpoint every five seconds, if a session has ended since the last.
    let node = Native::start(options().cgroup(&cgroup).set("mqtt.erase_within_secs", 10));
    let userids: Vec<_> = (0..USERS).map(|number| format!("{number:036}")).collect();
    leave_sessions(&node, &userids);

    let room = |members: &[String]| with_userids(Publish::new("chat/{userid}/m", "text", 1), &members.join(","));
    let mut messages = userids.chunks(ROOM_SIZE).map(room).cycle();
    let mut backends: Vec<_> = (0..PUBLISHERS).map(|_| connect(&node, &clean(&node, ""))).collect();
    for backend in &mut backends {
        messages.by_ref().take(IN_FLIGHT).for_each(|message| _ = backend.send_publish(&message));
    }
    let checkpoints = || node.broker.rest.metric("ciqadamq_session_store_checkpoints_total", &[]);
    let mut at_first_alarm = None;
    while at_first_alarm.is_none_or(|first| checkpoints() < first + CHECKPOINTS_AFTER_THE_ALARM) {
        let published = backends.iter_mut().try_for_each(|backend| keep_publishing(backend, &mut messages));
        assert!(cgroup.kills() == 0 && published.is_ok(), "{} kills; a backend got {published:?}", cgroup.kills());
        // The node may refuse this login for lack of memory. Otherwise its session ends at once.
        drop(node.broker.connect(&clean(&node, "passing")));
        if at_first_alarm.is_none() && node.broker.log().contains("memory alarm: publishers are paused") {
            at_first_alarm = Some(checkpoints());
        }
    }
}

fn leave_sessions(node: &Native, userids: &[String]) {
    connect(node, &clean(node, "first")).disconnect();
    thread::scope(|scope| {
        for userids in userids.chunks(USERS / 50) {
            scope.spawn(move || {
                for userid in userids {
                    subscriber(node, &persistent(node, userid), &format!("chat/{userid}/m")).disconnect();
                }
            });
        }
    });
}

/// Sends one message for each acknowledgement, for a moment.
fn keep_publishing(backend: &mut Client, messages: &mut impl Iterator<Item = Publish>) -> Result<(), Box<Event>> {
    let end = Instant::now() + Duration::from_millis(50);
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        match backend.next(left) {
            Event::Packet(Packet::Ack { code: 0, .. }) => _ = backend.send_publish(&messages.next().unwrap()),
            Event::Timeout => {}
            other => return Err(other.into()),
        }
    }
    Ok(())
}
