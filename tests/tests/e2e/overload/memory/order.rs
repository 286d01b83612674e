//! A picture keeps its place among the other messages of its receiver, and respects its Receive Maximum.

use std::time::Duration;

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::mqtt::{Event, Message, Publish, kind};
use ciqadamq_tests::{Client, Version};

use super::phones::{CLEAN, PERSISTENT, Session};
use super::{clean, connect, options, payload};

const PICTURE_BYTES: usize = 300_000;
const ACK_DELAY: Duration = Duration::from_millis(300);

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
fn pictures_and_texts_arrive_in_their_order() {
    let node = Native::start(options());
    for (name, session, story) in STORIES {
        story(&mut Chat::open(&node, name, session));
    }
}

fn retained_picture(chat: &mut Chat) {
    let sizes = [16, PICTURE_BYTES, PICTURE_BYTES + 1, 17, 18, PICTURE_BYTES + 2];
    for (number, bytes) in sizes.into_iter().enumerate() {
        let topic = format!("{}/{number}", chat.topic);
        chat.backend.publish_burst([Publish::new(topic, payload(0, 0, bytes), 1 + number as u8 % 2).retained()]);
    }
    chat.subscribe();
    assert!(sizes.into_iter().all(|bytes| chat.expect(bytes).retain));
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
        assert_eq!(self.phone.try_subscribe(&[(&format!("{}/#", self.topic), 2)]), [2]);
    }

    fn message(&self, bytes: usize, qos: u8) -> Publish {
        Publish::new(&self.topic, payload(0, 0, bytes), qos)
    }

    fn expect(&mut self, bytes: usize) -> Message {
        let message = self.phone.message();
        assert!(message.payload == payload(0, 0, bytes), "{} got {} bytes", self.topic, message.payload.len());
        message
    }
}
