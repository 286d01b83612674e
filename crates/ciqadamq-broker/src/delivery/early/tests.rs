use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_protocol::{Accept, Config, Connection, Expiry};

use super::*;
use crate::base::close::Close;
use crate::base::message::Message;

fn delivery(qos: QoS, payload_bytes: usize) -> Delivery {
    let mut message = Message::placeholder();
    message.publish.qos = qos;
    message.publish.payload = vec![0; payload_bytes].into();
    Arc::new(message).delivery(Duration::ZERO)
}

fn idle_mailbox() -> State {
    let config =
        Config { max_packet_size: 1024, receive_max: NonZeroU16::MIN, topic_alias_max: 0, user_properties_max: 0 };
    let mut connection = Connection::new(config);
    connection.receive(b"\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01c", 0);
    assert!(matches!(connection.poll_event(), Ok(Some(_))));
    let accept = Accept {
        session_present: false,
        assigned_client_id: None,
        session_expiry_secs: 0,
        retain_available: true,
        shared_available: true,
    };
    connection.accept(accept, 0);
    let mut mailbox = State::default();
    mailbox.batch = connection.batch();
    mailbox
}

#[test]
fn only_a_small_qos_0_message_with_few_recipients_is_copied() {
    assert!(is_cheap_to_copy(&delivery(QoS::AtMostOnce, 256), 5));
    assert!(!is_cheap_to_copy(&delivery(QoS::AtLeastOnce, 256), 1));
    assert!(!is_cheap_to_copy(&delivery(QoS::AtMostOnce, 5000), 1));
    assert!(!is_cheap_to_copy(&delivery(QoS::AtMostOnce, 0), 1000));
}

#[test]
fn a_message_overtakes_nothing_that_waits() {
    assert!(open_batch(&mut idle_mailbox()).is_some());
    let obstacles: [fn(&mut State); 5] = [
        |mailbox| mailbox.batch = None,
        |mailbox| mailbox.is_signalled = true,
        |mailbox| mailbox.subscribing = 1,
        |mailbox| mailbox.queue.append(delivery(QoS::AtLeastOnce, 1)),
        |mailbox| mailbox.close = Some(Close::revoked()),
    ];
    for (number, obstacle) in obstacles.into_iter().enumerate() {
        let mut mailbox = idle_mailbox();
        obstacle(&mut mailbox);
        assert!(open_batch(&mut mailbox).is_none(), "obstacle {number}");
    }
}

#[test]
fn a_batch_stays_below_the_size_from_which_buffers_are_counted() {
    let (mut mailbox, delivery) = (idle_mailbox(), delivery(QoS::AtMostOnce, 3000));
    let outgoing = Outgoing {
        message: &delivery.message.publish,
        qos: QoS::AtMostOnce,
        retain: false,
        dup: false,
        packet_id: None,
        subscription_ids: &[],
        expiry: Expiry::None,
    };
    let taken = (0..100).filter(|_| open_batch(&mut mailbox).is_some_and(|batch| batch.publish(outgoing).is_ok()));
    assert_eq!(taken.count(), 5);
    assert!(mailbox.batch.is_some_and(|batch| batch.bytes() <= SMALL_BYTES));
}
