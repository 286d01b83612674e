//! The state machine alone: frames go in, and frames and events come out.

use amq_protocol::frame::{AMQPContentHeader, WriteContext, gen_frame, parse_frame};
use amq_protocol::protocol::{basic, channel, confirm};
use ciqadamq_core::{Assignment, ExchangeName, PublishOutcome, QueueError, QueueReply, QueueRequest};

use super::*;

const QUEUE: u64 = 7;

struct Peer(Connection);

impl Peer {
    fn new() -> Self {
        Self(Connection::new(Config {
            body_bytes_max: 100,
            upload_bytes_min: 64,
            name_prefix: "amq.gen-a".into(),
            reply_prefix: format!("{DIRECT_REPLY_TO}.a"),
            product: "ciqadamq",
            version: "0",
        }))
    }

    /// A connection that has completed the handshake and opened channel 1.
    fn running() -> Self {
        let mut peer = Self::new();
        // The header arrives byte by byte.
        frames::PROTOCOL_HEADER.iter().for_each(|byte| assert!(peer.bytes(&[*byte]).is_none()));
        let start =
            connection::StartOk { mechanism: "PLAIN".into(), response: "\0ann\0pw".into(), ..Default::default() };
        let login = peer.connection(connection::AMQPMethod::StartOk(start));
        assert!(matches!(login, Some(Event::Login { username, .. }) if username == "ann"));
        peer.0.accept_login();
        peer.connection(connection::AMQPMethod::TuneOk(connection::TuneOk { heartbeat: 10, ..Default::default() }));
        let open = peer.connection(connection::AMQPMethod::Open(connection::Open { virtual_host: "/".into() }));
        assert!(matches!(open, Some(Event::Open { vhost }) if vhost == "/"));
        peer.0.accept_open();
        peer.channel(channel::AMQPMethod::Open(channel::Open {}));
        assert_eq!(peer.methods().len(), 4);
        peer
    }

    fn bytes(&mut self, bytes: &[u8]) -> Option<Event> {
        self.0.receive(bytes);
        self.0.poll_event()
    }

    fn frame(&mut self, frame: &AMQPFrame) -> Option<Event> {
        self.bytes(&gen_frame(frame)(WriteContext::from(Vec::new())).unwrap().into_inner().0)
    }

    fn connection(&mut self, method: connection::AMQPMethod) -> Option<Event> {
        self.frame(&AMQPFrame::Method(0, AMQPClass::Connection(method)))
    }

    fn channel(&mut self, method: channel::AMQPMethod) -> Option<Event> {
        self.frame(&AMQPFrame::Method(1, AMQPClass::Channel(method)))
    }

    fn basic(&mut self, method: basic::AMQPMethod) -> Option<Event> {
        self.frame(&AMQPFrame::Method(1, AMQPClass::Basic(method)))
    }

    fn select_confirms(&mut self) {
        let select = confirm::AMQPMethod::Select(confirm::Select { nowait: true });
        self.frame(&AMQPFrame::Method(1, AMQPClass::Confirm(select)));
    }

    /// Announces a body of this size, and sends these parts of it.
    fn publish(&mut self, body_size: u64, parts: &[&str]) -> Option<Event> {
        self.basic(basic::AMQPMethod::Publish(basic::Publish { exchange: "amq.topic".into(), ..Default::default() }));
        let header = AMQPContentHeader { class_id: 60, body_size, properties: Default::default() };
        let mut event = self.frame(&AMQPFrame::Header(1, header));
        for part in parts {
            assert!(event.is_none());
            event = self.frame(&AMQPFrame::Body(1, part.as_bytes().into()));
        }
        event
    }

    fn consume(&mut self, prefetch_count: u16, result: Result<QueueReply, QueueError>) {
        self.basic(basic::AMQPMethod::Qos(basic::Qos { prefetch_count, global: false }));
        let consume = basic::Consume { queue: "inbox".into(), ..Default::default() };
        let Some(Event::Request(request)) = self.basic(basic::AMQPMethod::Consume(consume)) else {
            panic!("no request")
        };
        self.0.complete(request, result);
    }

    fn outcomes(&mut self, outcomes: &[PublishOutcome]) {
        let progress = QueueProgress { outcomes: outcomes.into(), ..QueueProgress::default() };
        self.0.progress(progress);
    }

    /// Assigns these positions, and returns those that are delivered.
    fn assign(&mut self, positions: &[u64]) -> Vec<u64> {
        let mut progress = QueueProgress::default();
        let assignment = |position: &u64| Assignment { queue: QUEUE, position: *position, bytes: 1, deliveries: 0 };
        progress.assignments = positions.iter().map(assignment).collect();
        self.0.progress(progress);
        let mut delivered = Vec::new();
        for delivery in self.0.next_deliveries() {
            delivered.push(delivery.assignment.position);
            let content = Content {
                exchange: ExchangeName::Mqtt,
                key: "key".into(),
                properties: vec![0, 0],
                body: "x".into(),
                reader: None,
            };
            self.0.deliver(delivery, Some(content));
        }
        delivered
    }

    /// Takes the output. These tests have no large bodies, so it has no parts.
    fn output(&mut self) -> Vec<u8> {
        self.0.write_with(|_, rest| std::mem::take(rest).to_vec())
    }

    /// Takes the output, and returns its methods.
    fn methods(&mut self) -> Vec<AMQPClass> {
        let output = self.output();
        let mut rest = output.as_slice();
        let mut methods = Vec::new();
        while !rest.is_empty() {
            let (later, frame) = parse_frame(rest).unwrap();
            rest = later;
            if let AMQPFrame::Method(_, method) = frame {
                methods.push(method);
            }
        }
        methods
    }

    /// What the last method has closed, and with which code.
    fn closed(&mut self) -> (&'static str, u16) {
        assert!(self.0.poll_event().is_none());
        match self.methods().pop() {
            Some(AMQPClass::Channel(channel::AMQPMethod::Close(close))) => ("channel", close.reply_code),
            Some(AMQPClass::Connection(connection::AMQPMethod::Close(close))) => ("connection", close.reply_code),
            other => panic!("{other:?}"),
        }
    }
}

fn found() -> Result<QueueReply, QueueError> {
    let reply = QueueReply { id: QUEUE, ..QueueReply::default() };
    Ok(reply)
}

#[test]
fn another_protocol_gets_the_amqp_header_and_a_channel_needs_a_login() {
    let mut peer = Peer::new();
    peer.bytes(b"GET / HTTP/1.1\r\n");
    assert_eq!((peer.output(), peer.0.is_closed()), (frames::PROTOCOL_HEADER.to_vec(), true));

    let mut peer = Peer::new();
    peer.bytes(frames::PROTOCOL_HEADER);
    peer.channel(channel::AMQPMethod::Open(channel::Open {}));
    assert_eq!(peer.closed(), ("connection", 503));
    peer.connection(connection::AMQPMethod::CloseOk(connection::CloseOk {}));
    assert!(peer.0.is_closed());
}

#[test]
fn a_large_body_is_announced_before_it_arrives_and_its_end_shows() {
    let mut peer = Peer::running();
    let body = |text: &str| AMQPFrame::Body(1, text.into());
    assert!(matches!(peer.publish(64, &[]), Some(Event::Upload(64))));
    peer.0.allocate_upload();
    assert!(peer.frame(&body("abcd")).is_none());
    assert_eq!(peer.0.uploaded_bytes(), Some(4));
    let rest = peer.frame(&body(&"x".repeat(60)));
    assert!(matches!(rest, Some(Event::Publish(message)) if message.is_upload && message.body.starts_with(b"abcdx")));
    assert_eq!(peer.0.uploaded_bytes(), None);

    assert!(matches!(peer.publish(2, &["ab"]), Some(Event::Publish(message)) if !message.is_upload));
    assert!(matches!(peer.publish(64, &[]), Some(Event::Upload(64))));
    peer.channel(channel::AMQPMethod::Close(channel::Close::default()));
    assert_eq!((peer.0.uploaded_bytes(), peer.0.partial_bytes()), (None, 0));
}

#[test]
fn a_body_is_assembled_and_must_match_its_declared_size() {
    let mut peer = Peer::running();
    assert!(matches!(peer.publish(5, &["he", "llo"]), Some(Event::Publish(message)) if message.body == "hello"));
    assert!(peer.publish(101, &[]).is_none());
    assert_eq!(peer.closed(), ("channel", 406));

    let mut peer = Peer::running();
    assert!(peer.publish(1, &["ab"]).is_none());
    assert_eq!(peer.closed(), ("connection", 501));

    let mut peer = Peer::running();
    peer.publish(2, &["a"]);
    peer.basic(basic::AMQPMethod::Qos(basic::Qos::default()));
    assert_eq!(peer.closed(), ("connection", 505));
}

#[test]
fn consecutive_confirmations_share_a_frame_until_a_refusal() {
    use PublishOutcome::{Refused, Unroutable};
    let mut peer = Peer::running();
    peer.select_confirms();
    (0..4).for_each(|_| assert!(peer.publish(1, &["x"]).is_some()));
    assert_eq!(peer.methods(), []);
    peer.outcomes(&[Unroutable, Unroutable, Refused, Unroutable]);
    let expected = [
        basic::AMQPMethod::Ack(basic::Ack { delivery_tag: 2, multiple: true }),
        basic::AMQPMethod::Nack(basic::Nack { delivery_tag: 3, multiple: false, requeue: false }),
        basic::AMQPMethod::Ack(basic::Ack { delivery_tag: 4, multiple: false }),
    ];
    assert_eq!(peer.methods(), expected.map(AMQPClass::Basic));
}

#[test]
fn a_refusal_without_confirms_closes_its_channel_and_not_a_later_one() {
    let mut peer = Peer::running();
    peer.publish(1, &["x"]);
    peer.publish(1, &["y"]);
    peer.outcomes(&[PublishOutcome::Refused]);
    assert_eq!(peer.closed(), ("channel", 406));
    peer.channel(channel::AMQPMethod::CloseOk(channel::CloseOk {}));
    peer.channel(channel::AMQPMethod::Open(channel::Open {}));
    peer.outcomes(&[PublishOutcome::Refused]);
    assert!(peer.0.poll_event().is_none());
    assert_eq!(peer.methods(), [AMQPClass::Channel(channel::AMQPMethod::OpenOk(channel::OpenOk {}))]);
}

#[test]
fn credit_follows_the_prefetch_and_a_closed_channel_returns_its_messages() {
    let mut peer = Peer::running();
    peer.consume(2, found());
    assert_eq!(peer.0.take_flow().credits, [(QUEUE, 2)]);
    assert_eq!(peer.assign(&[10, 11, 12, 13]), [10, 11]);
    peer.basic(basic::AMQPMethod::Ack(basic::Ack { delivery_tag: 1, multiple: false }));
    assert_eq!(peer.assign(&[]), [12]);
    assert_eq!(peer.0.take_flow().settlements, [(Ending::Remove, vec![10])]);

    let event = peer.channel(channel::AMQPMethod::Close(channel::Close::default()));
    assert!(matches!(event, Some(Event::Request(request)) if request.request == QueueRequest::Cancel));
    assert_eq!(peer.0.take_flow().settlements, [(Ending::Requeue, vec![11, 12]), (Ending::Unsent, vec![13])]);
}

#[test]
fn a_message_above_the_limit_waits_until_that_ends() {
    let mut peer = Peer::running();
    peer.consume(2, found());
    peer.0.limit_deliveries(0, false);
    assert!(peer.assign(&[10]).is_empty());
    peer.0.limit_deliveries(u32::MAX, false);
    assert_eq!(peer.assign(&[]).len(), 1);
}

#[test]
fn a_missing_queue_and_an_unknown_delivery_tag_close_only_the_channel() {
    let mut peer = Peer::running();
    peer.consume(0, Err(QueueError::NotFound));
    assert_eq!(peer.closed(), ("channel", 404));

    let mut peer = Peer::running();
    peer.basic(basic::AMQPMethod::Ack(basic::Ack { delivery_tag: 1, multiple: false }));
    assert_eq!(peer.closed(), ("channel", 406));
    assert!(peer.0.is_running());
}

#[test]
fn silence_ends_a_connection_unless_the_broker_has_stopped_reading() {
    let mut peer = Peer::running();
    assert_eq!(peer.0.tick_period(), Some(Duration::from_secs(5)));
    assert!((0..20).all(|_| peer.0.tick(true)));
    assert!((0..SILENT_TICKS_MAX).all(|_| peer.0.tick(false)));
    peer.frame(&AMQPFrame::Heartbeat);
    assert!((0..SILENT_TICKS_MAX).all(|_| peer.0.tick(false)));
    assert!(!peer.0.tick(false));
}
