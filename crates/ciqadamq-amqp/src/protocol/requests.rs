//! The methods about queues and consumers, which need the broker.

use amq_protocol::protocol::{AMQPClass, basic, queue};
use amq_protocol::types::{FieldTable, ShortString};
use ciqadamq_core::{Binding, QueueDeclaration, QueueError, QueueReply, QueueRequest};

use super::cancellation::Cancellation;
use super::consumers::Consumer;
use super::frames::MethodId;
use super::{Code, Connection, DIRECT_REPLY_TO, Delivery, Event, Exception, exchanges, tables};

/// Names with this prefix belong to the server.
const RESERVED: &str = "amq.";
/// The prefix of RabbitMQ's queues for MQTT sessions.
pub(crate) const SESSION_PREFIX: &str = "mqtt-subscription-";
/// The prefix of RabbitMQ's queues for delayed Wills.
const WILL_PREFIX: &str = "mqtt-will-";

/// A client's request about a queue.
pub(crate) struct Request {
    pub(crate) queue: String,
    pub(crate) request: QueueRequest,
    pub(super) channel: u16,
    pub(super) method: MethodId,
    pub(super) response: Response,
}

/// What the client gets if a request succeeds.
pub(super) enum Response {
    None,
    Declared {
        nowait: bool,
        /// Whether the declaration has `x-queue-type`.
        has_type: bool,
    },
    Bound,
    Unbound,
    Purged,
    Deleted,
    Consuming {
        consumer: Box<Consumer>,
        nowait: bool,
    },
    /// No response yet, whatever the result. The request only waits until the channel's messages have reached their
    /// queues.
    Cancelling(Cancellation),
    Cancelled(ShortString),
    Message {
        no_ack: bool,
    },
    /// Another request follows, and the client gets the response to that one.
    Then(Box<Request>),
}

impl Request {
    /// The request's declaration, if it declares a queue without `x-queue-type`.
    pub(crate) fn untyped_declaration(&self) -> Option<QueueDeclaration> {
        self.request.declaration().filter(|_| matches!(self.response, Response::Declared { has_type: false, .. }))
    }

    /// Whether [`Connection::complete`] must know the assignments that precede the request's result.
    pub(crate) fn needs_assignments(&self) -> bool {
        matches!(self.response, Response::Message { .. } | Response::Cancelling(_))
    }
}

impl Response {
    pub(super) fn unless(self, nowait: bool) -> Self {
        if nowait { Self::None } else { self }
    }
}

impl Connection {
    /// Takes the result of a request, after the [`Self::progress`] that followed it. Returns the message of a `basic.get`.
    pub(crate) fn complete(&mut self, request: Request, result: Result<QueueReply, QueueError>) -> Option<Delivery> {
        use {basic::AMQPMethod as Basic, queue::AMQPMethod as Queue};
        let is_removal = matches!(
            request.request,
            QueueRequest::Delete { .. } | QueueRequest::Unbind(_) | QueueRequest::UnbindFrom(_) | QueueRequest::Cancel
        );
        let reply = match result {
            _ if !self.is_running() => return None,
            Ok(reply) => reply,
            Err(_) if matches!(request.response, Response::Cancelling(_)) => QueueReply::default(),
            Err(QueueError::NotFound | QueueError::NoExchange(_)) if is_removal => QueueReply::default(),
            // The consumer's queue was deleted, and another connection has taken its name.
            Err(QueueError::Locked) if request.request == QueueRequest::Cancel => QueueReply::default(),
            // A responder asks whether the reply consumer of another connection still exists.
            Err(QueueError::Locked)
                if request.request == QueueRequest::Inspect && request.queue.starts_with(DIRECT_REPLY_TO) =>
            {
                QueueReply { consumers: 1, ..QueueReply::default() }
            }
            Err(error) => {
                let exception = Exception::of(&error, &format!("queue '{}'", request.queue));
                self.raise(request.channel, request.method, exception);
                return None;
            }
        };
        let message_count = reply.messages.try_into().unwrap_or(u32::MAX);
        let channel = request.channel;
        let method = match request.response {
            Response::None => return None,
            Response::Then(next) => {
                self.continue_with(*next);
                return None;
            }
            Response::Declared { nowait, .. } => {
                let queue = ShortString::truncated(&request.queue);
                self.channels.get_mut(&channel)?.last_queue = Some(request.queue);
                let declared = queue::DeclareOk { queue, message_count, consumer_count: reply.consumers };
                (!nowait).then_some(AMQPClass::Queue(Queue::DeclareOk(declared)))?
            }
            Response::Bound => AMQPClass::Queue(Queue::BindOk(queue::BindOk {})),
            Response::Unbound => AMQPClass::Queue(Queue::UnbindOk(queue::UnbindOk {})),
            Response::Purged => AMQPClass::Queue(Queue::PurgeOk(queue::PurgeOk { message_count })),
            Response::Deleted => AMQPClass::Queue(Queue::DeleteOk(queue::DeleteOk { message_count })),
            Response::Consuming { consumer, nowait } => {
                let consumer_tag = consumer.tag.clone();
                let serial = self.next_serial();
                self.consumers.add(serial, Consumer { queue: reply.id, is_quorum: reply.is_quorum, ..*consumer });
                (!nowait).then_some(AMQPClass::Basic(Basic::ConsumeOk(basic::ConsumeOk { consumer_tag })))?
            }
            Response::Cancelling(cancellation) => {
                self.continue_cancel(cancellation);
                return None;
            }
            Response::Cancelled(consumer_tag) => AMQPClass::Basic(Basic::CancelOk(basic::CancelOk { consumer_tag })),
            Response::Message { no_ack } => match self.consumers.take(reply.id) {
                Some(assignment) => return Some(Delivery::of_get(assignment, request, no_ack, &reply)),
                None => AMQPClass::Basic(Basic::GetEmpty(basic::GetEmpty {})),
            },
        };
        self.output.method(channel, method);
        None
    }

    pub(super) fn request(&mut self, channel: u16, method: AMQPClass) -> Result<Option<Event>, Exception> {
        use {basic::AMQPMethod as Basic, queue::AMQPMethod as Queue};
        let id = MethodId::of(&method);
        let (queue, request, response) = match method {
            AMQPClass::Exchange(method) => return exchanges::call(channel, id, method).map(Some),
            AMQPClass::Queue(Queue::Declare(declare)) if declare.queue.as_str() == DIRECT_REPLY_TO => {
                self.declare_replies(channel, declare.nowait);
                return Ok(None);
            }
            AMQPClass::Queue(Queue::Declare(declare)) => {
                let (queue, request) = self.declaration(channel, &declare)?;
                let has_type = declare.arguments.contains_key("x-queue-type");
                (queue, request, Response::Declared { nowait: declare.nowait, has_type })
            }
            AMQPClass::Queue(Queue::Bind(bind)) => {
                let (queue, binding) =
                    self.binding(channel, &bind.queue, &bind.exchange, &bind.routing_key, &bind.arguments)?;
                (queue, QueueRequest::bind(binding), Response::Bound.unless(bind.nowait))
            }
            AMQPClass::Queue(Queue::Unbind(unbind)) => {
                let queue::Unbind { queue, exchange, routing_key, arguments } = &unbind;
                let (queue, binding) = self.binding(channel, queue, exchange, routing_key, arguments)?;
                (queue, QueueRequest::unbind(binding), Response::Unbound)
            }
            AMQPClass::Queue(Queue::Purge(purge)) => {
                (self.queue_name(channel, &purge.queue)?, QueueRequest::Purge, Response::Purged.unless(purge.nowait))
            }
            AMQPClass::Queue(Queue::Delete(queue::Delete { queue, if_unused, if_empty, nowait })) => {
                let request = QueueRequest::Delete { if_unused, if_empty };
                (self.queue_name(channel, &queue)?, request, Response::Deleted.unless(nowait))
            }
            AMQPClass::Basic(Basic::Consume(consume)) => {
                return self.consume(channel, id, &consume).map(|request| Some(Event::Request(request)));
            }
            AMQPClass::Basic(Basic::Cancel(cancel)) => return Ok(self.begin_cancel(channel, id, cancel)),
            AMQPClass::Basic(Basic::Get(get)) => {
                self.consumers.check_room()?;
                (self.queue_name(channel, &get.queue)?, QueueRequest::Get, Response::Message { no_ack: get.no_ack })
            }
            _ => return Err(Code::CommandInvalid.with("only a server sends this method")),
        };
        Ok(Some(Event::Request(Request { queue, request, channel, method: id, response })))
    }

    fn consume(&mut self, channel: u16, method: MethodId, consume: &basic::Consume) -> Result<Request, Exception> {
        let mut consumer = self.new_consumer(channel, consume)?;
        let wants_replies = consume.queue.as_str() == DIRECT_REPLY_TO;
        if wants_replies {
            consumer.queue_name = self.new_reply_queue(&consumer)?;
        }
        let request = Request {
            queue: consumer.queue_name.clone(),
            request: QueueRequest::Consume { is_exclusive: consume.exclusive },
            channel,
            method,
            response: Response::Consuming { consumer: Box::new(consumer), nowait: consume.nowait },
        };
        Ok(if wants_replies { self.consume_replies(request) } else { request })
    }

    fn declaration(&mut self, channel: u16, declare: &queue::Declare) -> Result<(String, QueueRequest), Exception> {
        if declare.passive || declare.queue.as_str().starts_with(DIRECT_REPLY_TO) {
            return Ok((self.queue_name(channel, &declare.queue)?, QueueRequest::Inspect));
        }
        let name = match declare.queue.as_str() {
            "" => {
                let serial = self.next_serial();
                format!("{}{serial}", self.config.name_prefix)
            }
            name if name.starts_with(RESERVED) && !name.starts_with(&self.config.name_prefix) => {
                return Err(Code::AccessRefused.with(format!("the prefix '{RESERVED}' is reserved (queue '{name}')")));
            }
            name => name.into(),
        };
        refuse_device_name("queue", &name)?;
        let arguments = declare.arguments.inner().iter().map(|(name, value)| (name.as_str(), tables::argument(value)));
        let mut declaration = QueueDeclaration::from_arguments(arguments)
            .map_err(|error| Exception::of(&error, &format!("queue '{name}'")))?;
        declaration.settings.is_durable = declare.durable;
        declaration.settings.is_exclusive = declare.exclusive;
        declaration.settings.is_auto_delete = declare.auto_delete;
        Ok((name, declaration.into_request()))
    }

    fn binding(
        &mut self,
        channel: u16,
        queue: &ShortString,
        exchange: &ShortString,
        key: &ShortString,
        arguments: &FieldTable,
    ) -> Result<(String, Binding), Exception> {
        let name = self.queue_name(channel, queue)?;
        let key = if queue.is_empty() && key.is_empty() { name.as_str() } else { key.as_str() };
        let binding = exchanges::binding(exchange, key, arguments);
        Ok((name, binding))
    }

    fn new_consumer(&mut self, channel: u16, consume: &basic::Consume) -> Result<Consumer, Exception> {
        let priority = consume.arguments.inner().get("x-priority").map_or(Some(0), tables::integer);
        let priority =
            priority.ok_or_else(|| Code::PreconditionFailed.with("the argument 'x-priority' must be an integer"))?;
        let timeout = consume.arguments.inner().get("x-consumer-timeout");
        let timeout_millis: Option<u64> = timeout.and_then(|value| tables::integer(value)?.try_into().ok());
        if timeout.is_some() && timeout_millis.is_none() {
            return Err(
                Code::PreconditionFailed.with("the argument 'x-consumer-timeout' must be an integer of at least 0")
            );
        }
        let tag = match consume.consumer_tag.as_str() {
            "" => ShortString::truncated(format!("amq.ctag-{}", self.next_serial())),
            _ => consume.consumer_tag.clone(),
        };
        self.consumers.check_new(channel, &tag)?;
        let queue_name = self.queue_name(channel, &consume.queue)?;
        let prefetch = self.channel(channel)?.consumer_prefetch;
        Ok(Consumer {
            channel,
            tag,
            queue_name,
            queue: 0,
            is_quorum: false,
            priority,
            timeout_millis,
            prefetch,
            no_ack: consume.no_ack,
            unacknowledged: 0,
        })
    }

    fn queue_name(&mut self, channel: u16, name: &ShortString) -> Result<String, Exception> {
        if !name.is_empty() {
            return Ok(name.to_string());
        }
        self.channel(channel)?.last_queue.clone().ok_or_else(|| Code::NotFound.with("no previously declared queue"))
    }
}

/// Refuses a name that RabbitMQ uses for the queues of MQTT clients. A device's permissions allow those names, and must
/// give it neither a queue without limits nor an exchange that takes every routing key.
pub(super) fn refuse_device_name(kind: &str, name: &str) -> Result<(), Exception> {
    match [SESSION_PREFIX, WILL_PREFIX].into_iter().find(|prefix| name.starts_with(prefix)) {
        Some(prefix) => Err(Code::AccessRefused.with(format!("the prefix '{prefix}' is reserved ({kind} '{name}')"))),
        None => Ok(()),
    }
}
