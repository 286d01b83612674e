//! Direct reply-to.
//!
//! Each consumer of the pseudo-queue gets an exclusive queue of its own, so a reply can come from any node. The name of
//! that queue cannot be guessed from the connection's other names.

use amq_protocol::protocol::{AMQPClass, queue};
use amq_protocol::types::ShortString;
use ciqadamq_core::{QueueRequest, QueueSettings};

use super::consumers::Consumer;
use super::frames::ContentHeader;
use super::properties::{Property, RawProperties};
use super::requests::Response;
use super::{Code, Connection, Exception, Request, Task};

/// The name of the pseudo-queue. It is also the prefix of the names of the queues behind it.
pub(crate) const DIRECT_REPLY_TO: &str = "amq.rabbitmq.reply-to";

impl Connection {
    /// Whether a queue belongs to a reply consumer of this connection.
    pub(crate) fn is_reply_queue(&self, name: &str) -> bool {
        name.starts_with(&self.config.reply_prefix)
    }

    /// Responds to a declaration of the pseudo-queue.
    pub(super) fn declare_replies(&mut self, channel: u16, nowait: bool) {
        let declared = queue::DeclareOk { queue: DIRECT_REPLY_TO.into(), message_count: 0, consumer_count: 1 };
        if !nowait {
            self.output.method(channel, AMQPClass::Queue(queue::AMQPMethod::DeclareOk(declared)));
        }
    }

    /// Names the queue of a new reply consumer.
    pub(super) fn new_reply_queue(&mut self, consumer: &Consumer) -> Result<String, Exception> {
        if !consumer.no_ack {
            return Err(Code::PreconditionFailed.with("reply consumer cannot acknowledge"));
        }
        if self.reply_queue(consumer.channel).is_some() {
            return Err(Code::PreconditionFailed.with("reply consumer already set"));
        }
        let serial = self.next_serial();
        Ok(format!("{}{serial}", self.config.reply_prefix))
    }

    /// Returns the declaration of a reply consumer's queue. The request to consume follows if that succeeds.
    pub(super) fn consume_replies(&mut self, consume: Request) -> Request {
        let settings = QueueSettings { is_exclusive: true, is_auto_delete: true, ..QueueSettings::default() };
        let Request { channel, method, .. } = consume;
        let queue = consume.queue.clone();
        let response = Response::Then(Box::new(consume));
        Request { queue, request: QueueRequest::Declare(settings), channel, method, response }
    }

    pub(super) fn continue_with(&mut self, request: Request) {
        self.tasks.push_front(Task::Request(request));
    }

    /// Replaces the pseudo-queue in `reply_to` by the queue of the channel's reply consumer.
    pub(super) fn address_replies(&self, channel: u16, header: &mut ContentHeader) -> Result<(), Exception> {
        if header.properties.reply_to().as_ref().map(ShortString::as_str) != Some(DIRECT_REPLY_TO) {
            return Ok(());
        }
        let missing = || Code::PreconditionFailed.with("fast reply consumer does not exist");
        let queue = self.reply_queue(channel).ok_or_else(missing)?;
        let malformed = || Code::FrameError.with("a content header is malformed");
        let mut properties = RawProperties::split(&header.encoded).ok_or_else(malformed)?;
        properties.set(Property::ReplyTo, Some(queue.as_bytes()));
        header.encoded = properties.encode();
        Ok(())
    }

    fn reply_queue(&self, channel: u16) -> Option<&str> {
        self.consumers.queues_on(channel).find(|name| self.is_reply_queue(name))
    }
}
