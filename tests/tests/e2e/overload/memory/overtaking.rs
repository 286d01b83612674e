//! A phone that reads does not wait for the stalled receivers before it, however its message reaches the line.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::{Event, Message, Publish, kind};
use ciqadamq_tests::{Client, Version};

use super::phones::{CLEAN, PERSISTENT, Session, with_own_messages};
use super::{clean, connect, limited, payload, shed_connections};
use crate::backends::amqp::native::Native;

/// Their messages fill the buffers about four times.
const STALLED: usize = 200;
const STALLED_BYTES: usize = 1_000_000;
const PICTURE_BYTES: usize = 300_000;
const TURN_WAIT: Duration = Duration::from_secs(240);
/// A pass that is issued at the start of this time expires within it.
const ACK_DELAY: Duration = Duration::from_secs(4);

type Story = fn(&mut Chat);

const STORIES: [(&str, Session, Story); 6] = [
    ("retained", CLEAN, retained_picture),
    ("late-ack-clean", CLEAN, picture_behind_a_late_acknowledgement),
    ("late-ack-persistent", PERSISTENT, picture_behind_a_late_acknowledgement),
    ("mixed-qos", PERSISTENT, smaller_qos_0_picture_behind_a_stored_one),
    ("order", PERSISTENT, text_behind_a_qos_0_picture),
    ("qos-2", PERSISTENT, picture_behind_a_qos_2_exchange),
];

#[test]
fn a_picture_overtakes_stalled_receivers() {
    let node = &Native::start(limited());
    let chats = STORIES.map(|(name, session, story)| (name, Chat::open(node, name, session), story));
    let _stalled = with_own_messages(node, STALLED, STALLED_BYTES);
    let shed_before = shed_connections(node);
    let disconnects = thread::scope(|scope| {
        let running = chats.map(|(name, mut chat, story)| {
            scope.spawn(move || {
                story(&mut chat);
                (name, shed_connections(node) - shed_before)
            })
        });
        running.map(|story| story.join().unwrap())
    });
    println!("the phones have waited for these disconnects: {disconnects:?}");
    assert!(disconnects.iter().all(|(_, shed)| *shed < STALLED as f64 / 2.0));
}

fn retained_picture(chat: &mut Chat) {
    chat.backend.publish_burst([chat.message(PICTURE_BYTES, 1).retained()]);
    chat.subscribe();
    chat.expect(PICTURE_BYTES);
}

fn picture_behind_a_late_acknowledgement(chat: &mut Chat) {
    chat.subscribe();
    chat.phone.auto_ack = false;
    chat.backend.publish_burst([chat.message(16, 1), chat.message(PICTURE_BYTES, 1)]);
    let text = chat.expect(16);
    assert!(matches!(chat.phone.next(ACK_DELAY), Event::Timeout));
    chat.phone.ack(kind::PUBACK, text.packet_id.unwrap());
    chat.expect(PICTURE_BYTES);
}

/// The unacknowledged text keeps both pictures in the node until they wait together.
fn smaller_qos_0_picture_behind_a_stored_one(chat: &mut Chat) {
    chat.subscribe();
    chat.backend.publish_burst([chat.message(16, 1), chat.message(PICTURE_BYTES, 1)]);
    chat.backend.send_publish(&chat.message(PICTURE_BYTES / 2, 0));
    assert!(chat.backend.ping());
    for bytes in [16, PICTURE_BYTES, PICTURE_BYTES / 2] {
        chat.expect(bytes);
    }
}

/// The first two texts hold the picture back until the last one is stored.
fn text_behind_a_qos_0_picture(chat: &mut Chat) {
    chat.subscribe();
    chat.backend.publish_burst([chat.message(16, 1), chat.message(17, 1)]);
    chat.backend.send_publish(&chat.message(PICTURE_BYTES, 0));
    chat.backend.publish_burst([chat.message(18, 1)]);
    for bytes in [16, 17, PICTURE_BYTES, 18] {
        chat.expect(bytes);
    }
}

fn picture_behind_a_qos_2_exchange(chat: &mut Chat) {
    chat.subscribe();
    chat.backend.publish_burst([chat.message(16, 2), chat.message(PICTURE_BYTES, 2)]);
    chat.expect(16);
    chat.expect(PICTURE_BYTES);
}

/// A phone that takes one unacknowledged message at a time, and the backend's connection that writes to it.
struct Chat {
    phone: Client,
    backend: Client,
    topic: String,
}

impl Chat {
    fn open(node: &Native, name: &str, session: Session) -> Self {
        let login = node.broker.user(name).connect(Version::V5, name).keep_alive(0).receive_maximum(1);
        Self {
            phone: connect(node, &session(login)),
            backend: connect(node, &clean(node, &format!("backend-{name}"))),
            topic: format!("chat/{name}/m"),
        }
    }

    fn subscribe(&mut self) {
        assert_eq!(self.phone.try_subscribe(&[(&self.topic, 2)]), [2]);
    }

    fn message(&self, bytes: usize, qos: u8) -> Publish {
        Publish::new(&self.topic, payload(0, 0, bytes), qos)
    }

    fn expect(&mut self, bytes: usize) -> Message {
        let message = self.phone.message_within(TURN_WAIT).unwrap();
        assert!(message.payload == payload(0, 0, bytes), "{} got {} bytes", self.topic, message.payload.len());
        message
    }
}
