//! An AMQP client's frames, against a broker whose queues never run empty.
//!
//! The input is a series of records: a kind, a channel, a length and so many bytes. Kinds 1 to 8 become frames of that
//! type, kind 9 makes the broker delete a queue, and any other is sent as it is. An odd first byte skips the handshake.

#![no_main]

#[path = "../../crates/ciqadamq-amqp/src"]
#[allow(dead_code, unused_imports, reason = "the connection's task uses the rest")]
mod amqp {
    pub mod protocol;
}

use std::collections::{BTreeMap, BTreeSet};

use amq_protocol::frame::parse_frame;
use ciqadamq_core::{Assignment, ExchangeName, PublishOutcome, QueueError, QueueProgress, QueueReply, QueueRequest};

use self::amqp::protocol::{Config, Connection, Content, Delivery, Event};

const HEADER: &[u8] = b"AMQP\x00\x00\x09\x01";
/// `start-ok`, `tune-ok` and `open`, and then `channel.open` on channels 1 and 2.
const HANDSHAKE: [(u8, &[u8]); 5] = [
    (0, b"\0\x0a\0\x0b\0\0\0\0\x05PLAIN\0\0\0\x04\0u\0p\0"),
    (0, b"\0\x0a\0\x1f\0\0\0\0\x10\0\0\0"),
    (0, b"\0\x0a\0\x28\x01/\0\0"),
    (1, b"\0\x14\0\x0a\0"),
    (2, b"\0\x14\0\x0a\0"),
];
/// The most messages that a queue assigns after one record.
const BURST: u64 = 3;

struct Broker {
    amqp: Connection,
    /// The number of assignments and the credit of each queue.
    queues: BTreeMap<u64, (u64, u64)>,
    unsettled: BTreeSet<u64>,
    positions: u64,
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Some((mode, mut records)) = data.split_first() else { return };
    let reply_prefix = "amq.rabbitmq.reply-to.a".into();
    let name_prefix = "amq.gen-a".into();
    let config = Config {
        body_bytes_max: 1000,
        upload_bytes_min: 100,
        name_prefix,
        reply_prefix,
        product: "ciqadamq",
        version: "0",
    };
    let amqp = Connection::new(config);
    let mut broker = Broker { amqp, queues: BTreeMap::new(), unsettled: BTreeSet::new(), positions: 0 };
    if mode % 2 == 0 {
        broker.receive(HEADER);
        HANDSHAKE.iter().for_each(|(channel, method)| broker.receive(&frame(1, *channel, method)));
        assert!(broker.amqp.is_running());
    }
    while let Some((&[kind, channel, len], rest)) = records.split_first_chunk() {
        let (bytes, later) = rest.split_at(rest.len().min(len.into()));
        records = later;
        match kind {
            1..=8 => broker.receive(&frame(kind, channel % 4, bytes)),
            9 => broker.delete(channel.into()),
            _ => broker.receive(bytes),
        }
    }
});

fn frame(kind: u8, channel: u8, payload: &[u8]) -> Vec<u8> {
    [&[kind, 0, channel, 0, 0, 0, payload.len() as u8], payload, &[0xCE]].concat()
}

/// Checks the first frame. The key and the properties of a returned message need not be UTF-8, which the parser demands.
fn skip_frame(output: &[u8]) -> &[u8] {
    const RETURN: &[u8] = b"\0\x3c\0\x32";
    let len = u32::from_be_bytes([output[3], output[4], output[5], output[6]]) as usize;
    let (first, rest) = output.split_at(len + 8);
    let is_echo = first[0] == 2 || first[0] == 1 && first[7..].starts_with(RETURN);
    assert!(first.ends_with(&[0xCE]) && (is_echo || parse_frame(first).is_ok()), "the output is a series of frames");
    rest
}

impl Broker {
    fn receive(&mut self, bytes: &[u8]) {
        self.amqp.receive(bytes);
        while let Some(event) = self.amqp.poll_event() {
            self.handle(event);
        }
        self.take_flow();
        for (queue, (assigned, limit)) in self.queues.clone() {
            (0..limit.saturating_sub(assigned).min(BURST)).for_each(|_| self.assign(queue));
        }
        for delivery in self.amqp.next_deliveries() {
            self.deliver(delivery);
        }
        let written = self
            .amqp
            .write_with(|parts, rest| [&*std::mem::take(parts).piece(usize::MAX), std::mem::take(rest)].concat());
        let mut output = written.as_slice();
        if self.amqp.is_closed() && output == HEADER {
            // The response to another protocol's header is not a frame.
            output = &[];
        }
        while !output.is_empty() {
            output = skip_frame(output);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Login { .. } => self.amqp.accept_login(),
            Event::Open { .. } => self.amqp.accept_open(),
            Event::UpdateSecret(_) => self.amqp.accept_secret(),
            Event::Exchange(call) => self.amqp.complete_exchange(*call, Ok(())),
            Event::Close => self.amqp.accept_close(),
            Event::Upload(_) => self.amqp.allocate_upload(),
            Event::Publish(published) => {
                assert!(published.body.len() <= 1000);
                let outcomes = [PublishOutcome::Routed, PublishOutcome::Unroutable, PublishOutcome::Refused];
                let mut progress = QueueProgress::default();
                progress.outcomes.push(outcomes[published.key.len() % outcomes.len()]);
                self.amqp.progress(progress);
            }
            Event::Request(request) => {
                let mut reply = QueueReply::default();
                reply.id = request.queue.len() as u64;
                if request.request == QueueRequest::Get {
                    self.assign(reply.id);
                }
                let result = if reply.id == 3 { Err(QueueError::NotFound) } else { Ok(reply) };
                if let Some(delivery) = self.amqp.complete(request, result) {
                    self.deliver(delivery);
                }
            }
        }
    }

    fn assign(&mut self, queue: u64) {
        self.positions += 1;
        self.unsettled.insert(self.positions);
        self.queues.entry(queue).or_default().0 += 1;
        let mut progress = QueueProgress::default();
        progress.assignments.push(Assignment { queue, position: self.positions, bytes: 10, deliveries: 0 });
        self.amqp.progress(progress);
    }

    fn delete(&mut self, queue: u64) {
        self.queues.remove(&queue);
        let mut progress = QueueProgress::default();
        progress.deleted.push(queue);
        self.amqp.progress(progress);
    }

    /// Every seventh message has expired.
    fn deliver(&mut self, delivery: Delivery) {
        let position = delivery.assignment.position;
        assert!(self.unsettled.contains(&position), "a settled message is delivered");
        let content = Content {
            exchange: ExchangeName::Mqtt,
            key: "k".into(),
            properties: vec![0; 2],
            body: "b".into(),
            reader: None,
        };
        let has_expired = position.is_multiple_of(7) && self.unsettled.remove(&position);
        self.amqp.deliver(delivery, (!has_expired).then_some(content));
    }

    fn take_flow(&mut self) {
        let flow = self.amqp.take_flow();
        for (queue, limit) in flow.credits {
            self.queues.entry(queue).or_default().1 = limit;
        }
        for position in flow.settlements.into_iter().flat_map(|(_, positions)| positions) {
            assert!(self.unsettled.remove(&position), "a message is settled twice");
        }
    }
}
