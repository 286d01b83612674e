//! Publishes 1, 2, 3, ... with one exchange open at a time.

use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use super::{PATIENCE, Session, TOPICS};
use crate::mqtt::{Event, Packet, Publish, kind, publish};

const PACE: Duration = Duration::from_millis(10);
/// How many messages a publisher may be ahead of the slowest subscriber. This keeps the queues below the limit in
/// [`super::Traffic::options`].
const AHEAD_MAX: u32 = 5_000;
/// After one packet in this many, the client reconnects to a random node without reading the response.
const MOVE_ONE_IN: u64 = 100;

pub(super) fn run(mut session: Session, qos: u8) -> Option<()> {
    let (progress, stream) = (session.progress.clone(), usize::from(qos) - 1);
    let mut number = 0;
    while !progress.finishing.load(Relaxed) && !progress.stopped.load(Relaxed) {
        thread::sleep(PACE);
        if number < progress.received_by_all(stream) + AHEAD_MAX {
            number += 1;
            // Reuse Packet Identifiers early: if the broker forgets a PUBREL, it drops the next message with that
            // identifier as a duplicate, and the subscribers see a gap.
            let packet_id = (number % 50 + 1) as u16;
            exchange(&mut session, Publish::new(TOPICS[stream], number.to_string(), qos), packet_id)?;
            progress.acknowledged[stream].store(number, Relaxed);
        }
    }
    Some(())
}

fn exchange(session: &mut Session, mut message: Publish, packet_id: u16) -> Option<()> {
    let mut awaited = if message.qos == 1 { kind::PUBACK } else { kind::PUBREC };
    let mut releases = 0;
    loop {
        let moves = session.random.below(MOVE_ONE_IN) == 0;
        let client = session.client()?;
        if awaited == kind::PUBCOMP {
            client.ack(kind::PUBREL, packet_id);
            releases += 1;
        } else {
            client.send(&publish(client.version, &message, packet_id));
            message.dup = true;
        }
        match if moves { Event::Closed } else { client.next(PATIENCE) } {
            Event::Packet(Packet::Ack { kind, id, code, .. }) if (kind, id) == (awaited, packet_id) => match code {
                0 if kind == kind::PUBREC => awaited = kind::PUBCOMP,
                0 => return Some(()),
                // Packet Identifier not found: an earlier PUBREL took effect.
                0x92 if releases > 1 => return Some(()),
                // The node has no quorum, or its disk is failing or full.
                0x80 | 0x97 => session.close(),
                _ => panic!("{session}: packet type {kind} has code {code:#04x} for {message:?}"),
            },
            Event::Closed | Event::Packet(Packet::Disconnect { .. }) => session.close(),
            other => panic!("{session}: expected packet type {awaited} for {message:?}, got {other:?}"),
        }
    }
}
