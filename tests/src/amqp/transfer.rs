//! Publishing, consuming and acknowledging.

use std::collections::BTreeSet;
use std::time::Duration;

use super::queues::named;
use super::wire::FRAME_OVERHEAD;
use super::{Client, Command, Fields, Message, Reply, Table, frame, kind, method};

/// How the broker answered a mandatory message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirm {
    /// `basic.ack`
    Routed,
    /// `basic.return` with 312, and then `basic.ack`.
    Returned,
    /// `basic.nack`
    Refused,
}

/// A message from `basic.deliver` or `basic.get-ok`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The consumer tag. Empty after `basic.get`.
    pub consumer: String,
    /// The delivery tag.
    pub tag: u64,
    /// The flag `redelivered`.
    pub is_redelivered: bool,
    /// The message.
    pub message: Message,
}

/// The state of a channel in confirm mode.
#[derive(Debug, Default)]
pub(super) struct Confirms {
    published: u64,
    open: BTreeSet<u64>,
}

impl Client {
    /// The frames of a message. `flags` are `mandatory` and `immediate`.
    pub fn publish_frames(&self, message: &Message, flags: [bool; 2]) -> Vec<Vec<u8>> {
        let arguments = named(&message.exchange).short_text(&message.key).bits(&flags);
        let header = Fields::new().short(method::BASIC_PUBLISH.0).short(0).long_long(message.body.len() as u64);
        let mut frames = vec![
            self.method_frame(method::BASIC_PUBLISH, &arguments),
            frame(kind::HEADER, self.channel, &header.raw(&message.properties.encode()).0),
        ];
        let parts = message.body.chunks(self.frame_max - FRAME_OVERHEAD);
        frames.extend(parts.map(|part| frame(kind::BODY, self.channel, part)));
        frames
    }

    /// Sends a message and does not wait.
    pub fn send_publish(&mut self, message: &Message, is_mandatory: bool) {
        if let Some(confirms) = self.confirms.get_mut(&self.channel) {
            confirms.published += 1;
            confirms.open.insert(confirms.published);
        }
        self.send(&self.publish_frames(message, [is_mandatory, false]).concat());
    }

    /// Puts the current channel into confirm mode, unless it is already.
    #[track_caller]
    pub fn select_confirms(&mut self) -> Reply<()> {
        if self.confirms.contains_key(&self.channel) {
            return Ok(());
        }
        self.confirms.insert(self.channel, Confirms::default());
        self.call(method::CONFIRM_SELECT, &Fields::new().bits(&[false])).map(drop)
    }

    /// Waits until at most `open_max` messages are unconfirmed. Returns false if one got `basic.nack` meanwhile.
    ///
    /// # Panics
    /// If the broker confirms a message twice, or one that was not sent.
    #[track_caller]
    pub fn await_confirms(&mut self, open_max: usize) -> Reply<bool> {
        let mut are_accepted = true;
        while self.confirms[&self.channel].open.len() > open_max {
            let mut confirm = self.wait_for(&[method::BASIC_ACK, method::BASIC_NACK])?;
            are_accepted &= confirm.method == method::BASIC_ACK;
            let tag = confirm.arguments.long_long();
            let open = &mut self.confirms.get_mut(&self.channel).unwrap().open;
            assert!(open.remove(&tag), "message {tag} awaits no confirmation");
            let is_multiple = confirm.arguments.octet() & 1 == 1;
            if is_multiple {
                *open = open.split_off(&tag);
            }
        }
        Ok(are_accepted)
    }

    /// Publishes a mandatory message and waits for its confirmation.
    ///
    /// # Panics
    /// If a returned message differs from this one.
    #[track_caller]
    pub fn publish(&mut self, message: &Message) -> Reply<Confirm> {
        self.select_confirms()?;
        self.send_publish(message, true);
        if !self.await_confirms(0)? {
            return Ok(Confirm::Refused);
        }
        let Some(mut returned) = self.arrived(&[method::BASIC_RETURN]) else { return Ok(Confirm::Routed) };
        assert_eq!((returned.arguments.short(), returned.arguments.short_text()), (312, "NO_ROUTE".into()));
        assert_eq!(&content(returned), message);
        Ok(Confirm::Returned)
    }

    /// Publishes one persistent message for each body to a queue, and waits for the confirmations.
    ///
    /// # Panics
    /// If one is refused or returned.
    #[track_caller]
    pub fn fill(&mut self, queue: &str, bodies: &[&str]) {
        for body in bodies {
            assert_eq!(self.publish(&Message::direct(queue, body)), Ok(Confirm::Routed), "{body}");
        }
    }

    /// `basic.qos`: the limit of unacknowledged messages for each later consumer.
    #[track_caller]
    pub fn prefetch(&mut self, count: u16) -> Reply<()> {
        self.call(method::BASIC_QOS, &Fields::new().long(0).short(count).bits(&[false])).map(drop)
    }

    /// Starts a consumer that acknowledges, and returns the tag that the broker chose.
    #[track_caller]
    pub fn consume(&mut self, queue: &str) -> Reply<String> {
        self.consume_with(queue, "", [false, false])
    }

    /// `basic.consume`. `flags` are `no-ack` and `exclusive`.
    #[track_caller]
    pub fn consume_with(&mut self, queue: &str, tag: &str, flags: [bool; 2]) -> Reply<String> {
        let arguments = named(queue).short_text(tag).bits(&[false, flags[0], flags[1]]).table(&Table::new());
        Ok(self.call(method::BASIC_CONSUME, &arguments)?.short_text())
    }

    /// `basic.cancel`
    #[track_caller]
    pub fn cancel(&mut self, consumer: &str) -> Reply<()> {
        self.call(method::BASIC_CANCEL, &Fields::new().short_text(consumer).bits(&[false])).map(drop)
    }

    /// Waits for a message for a consumer of the current channel.
    ///
    /// # Panics
    /// If the broker closes something instead.
    #[track_caller]
    pub fn delivery(&mut self) -> Delivery {
        let mut command = self.wait_for(&[method::BASIC_DELIVER]).unwrap();
        delivery(command.arguments.short_text(), command)
    }

    /// Like [`Self::delivery`], for a consumer that polls. Returns `None` if the broker is silent for this long.
    #[track_caller]
    pub fn delivery_within(&mut self, timeout: Duration) -> Reply<Option<Delivery>> {
        if !self.has_input_within(timeout) {
            return Ok(None);
        }
        let mut command = self.wait_for(&[method::BASIC_DELIVER])?;
        Ok(Some(delivery(command.arguments.short_text(), command)))
    }

    /// `basic.get`. The message needs an acknowledgement unless `no_ack` is set.
    #[track_caller]
    pub fn get(&mut self, queue: &str, no_ack: bool) -> Reply<Option<Delivery>> {
        self.cast(method::BASIC_GET, &named(queue).bits(&[no_ack]));
        let command = self.wait_for(&[method::BASIC_GET_OK, method::BASIC_GET_EMPTY])?;
        Ok((command.method == method::BASIC_GET_OK).then(|| delivery(String::new(), command)))
    }

    /// Removes all waiting messages from a queue and returns their bodies.
    ///
    /// # Panics
    /// If the broker refuses.
    #[track_caller]
    pub fn drain(&mut self, queue: &str) -> Vec<String> {
        let mut bodies = Vec::new();
        while let Some(delivery) = self.get(queue, true).unwrap() {
            bodies.push(delivery.message.text());
        }
        bodies
    }

    /// `basic.ack` for one message.
    pub fn ack(&mut self, tag: u64) {
        self.cast(method::BASIC_ACK, &Fields::new().long_long(tag).bits(&[false]));
    }

    /// `basic.ack` for all messages up to this one.
    pub fn ack_up_to(&mut self, tag: u64) {
        self.cast(method::BASIC_ACK, &Fields::new().long_long(tag).bits(&[true]));
    }

    /// `basic.nack` for all messages up to this one.
    pub fn nack_up_to(&mut self, tag: u64, requeue: bool) {
        self.cast(method::BASIC_NACK, &Fields::new().long_long(tag).bits(&[true, requeue]));
    }

    /// `basic.reject`
    pub fn reject(&mut self, tag: u64, requeue: bool) {
        self.cast(method::BASIC_REJECT, &Fields::new().long_long(tag).bits(&[requeue]));
    }
}

fn delivery(consumer: String, mut command: Command) -> Delivery {
    let tag = command.arguments.long_long();
    let is_redelivered = command.arguments.octet() & 1 == 1;
    Delivery { consumer, tag, is_redelivered, message: content(command) }
}

/// The next arguments of the command must be the exchange and the routing key.
fn content(mut command: Command) -> Message {
    let exchange = command.arguments.short_text();
    let key = command.arguments.short_text();
    Message { exchange, key, properties: command.properties, body: command.body }
}
