//! The consumer of a durable queue with `reject-publish`. It publishes on a second channel, with confirms.

use std::sync::Arc;

use ciqadamq_tests::amqp::{Client, Closed, Login, Message, Queue, Reply};
use ciqadamq_tests::mqtt::{Link, Stream};

use super::{Forwarded, handle};
use crate::actor::{Ended, Node, POLL, Role};
use crate::week::PATIENCE;
use crate::week::ledger::Ledger;
use crate::week::letters::{Backend, LIST, Letter};

pub const QUEUE: &str = "inbox";
/// Only the step that fills the queue lets so many letters wait.
pub const QUEUE_LENGTH: usize = 120;
const PREFETCH: u16 = 10;

pub struct Worker {
    username: String,
    ledger: Arc<Ledger>,
}

pub struct Channels {
    client: Client,
    consuming: u16,
    publishing: u16,
}

impl Worker {
    pub fn new(username: &str, ledger: Arc<Ledger>) -> Self {
        Self { username: username.into(), ledger }
    }
}

impl Role for Worker {
    type Connection = Channels;

    fn connect(&mut self, node: &Node, password: &str) -> Result<Channels, Ended> {
        let addr = node.amqp.expect("the week's nodes listen for AMQP");
        let stream = Stream::open(&Link::Tcp, addr).map_err(|error| Ended::Unexplained(error.to_string()))?;
        let mut channels = Channels { client: Client::over(stream), consuming: 0, publishing: 0 };
        channels.client.timeout = PATIENCE;
        channels.open(&Login::new(&self.username, password)).map_err(|closed| channels.ended(closed))?;
        Ok(channels)
    }

    fn work(&mut self, channels: &mut Channels) -> Result<(), Ended> {
        channels.client.channel = channels.consuming;
        let polled = channels.client.delivery_within(POLL).map_err(|closed| channels.ended(closed))?;
        let Some(delivery) = polled else { return Ok(()) };
        handle(Backend::Amqp, &delivery.message.body, &self.ledger, |letter| {
            channels.forward(&delivery.message, letter).map_err(|closed| channels.ended(closed))
        })?;
        channels.client.channel = channels.consuming;
        channels.client.ack(delivery.tag);
        Ok(())
    }
}

impl Channels {
    fn open(&mut self, login: &Login) -> Reply<()> {
        self.client.log_in(login)?;
        self.consuming = self.client.channel;
        let queue = Queue::durable(QUEUE).with("x-overflow", "reject-publish");
        self.client.declare(&queue.with("x-max-length", QUEUE_LENGTH as i64))?;
        self.client.bind(QUEUE, "chatsync.*")?;
        self.client.prefetch(PREFETCH)?;
        self.client.consume(QUEUE)?;
        self.open_publishing()
    }

    fn open_publishing(&mut self) -> Reply<()> {
        self.publishing = self.client.open_channel()?;
        self.client.select_confirms()
    }

    fn forward(&mut self, received: &Message, letter: &Letter) -> Reply<Forwarded> {
        let mut message = Message { key: letter.draft.to.topic().replace('/', "."), ..received.clone() };
        if let Some(list) = letter.draft.to.list() {
            message.properties.headers.insert(LIST.into(), list.as_str().into());
        }
        self.client.channel = self.publishing;
        self.client.send_publish(&message, false);
        match self.client.await_confirms(0) {
            Ok(true) => Ok(Forwarded::Taken),
            Ok(false) => Ok(Forwarded::Refused("basic.nack".into())),
            Err(Closed::Channel(code)) => {
                let text = format!("channel.close {code} {}", self.client.close_text);
                self.open_publishing()?;
                Ok(Forwarded::Refused(text))
            }
            Err(closed) => Err(closed),
        }
    }

    fn ended(&self, closed: Closed) -> Ended {
        Ended::Unexplained(format!("{closed:?} {}", self.client.close_text))
    }
}
