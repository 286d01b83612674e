//! Consumers: the messages that they get, and their acknowledgements.
//!
//! A queue assigns messages to the connection. They wait here, without their content, until a consumer has room.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use amq_protocol::protocol::{AMQPClass, basic};
use amq_protocol::types::ShortString;
use bytes::Bytes;
use ciqadamq_core::{Assignment, ConsumerRank, ExchangeName, PayloadReader, QueueReply, QueueRequest};
use ciqadamq_gate::transfer::SMALL_BYTES;

use super::channel::Channel;
use super::frames::MethodId;
use super::requests::Response;
use super::{Code, Connection, Exception, Request, Task};

const CONSUMERS_MAX: usize = 4096;
/// The most unacknowledged messages of the whole connection.
const UNACKNOWLEDGED_MAX: usize = 100_000;
/// The most messages that are asked for at once for one consumer.
const CREDIT_MAX: u32 = 1024;
/// No message is delivered while this much waits to be written.
const BATCH_BYTES: usize = 128 * 1024;

pub(super) struct Consumer {
    pub(super) channel: u16,
    pub(super) tag: ShortString,
    pub(super) queue_name: String,
    pub(super) queue: u64,
    pub(super) is_quorum: bool,
    /// The argument `x-priority`. A consumer gets messages only while no consumer with a higher priority has room.
    pub(super) priority: i64,
    /// The argument `x-consumer-timeout`.
    pub(super) timeout_millis: Option<u64>,
    /// The most unacknowledged messages of this consumer. 0 means no limit.
    pub(super) prefetch: u16,
    pub(super) no_ack: bool,
    pub(super) unacknowledged: u32,
}

/// A delivery that the client must settle.
pub(super) struct Unacknowledged {
    position: u64,
    /// The serial number of the consumer. `None` after a `basic.get`.
    consumer: Option<u64>,
    pub(super) queue: u64,
    /// A copy of the consumer's timeout, because the consumer may end before the delivery is settled.
    pub(super) timeout_millis: Option<u64>,
    /// How often the delivery's timeout has been checked.
    pub(super) checks: u32,
}

/// A message that has its recipient, and needs its content. Pass it to [`Connection::deliver`].
pub(crate) struct Delivery {
    pub(crate) assignment: Assignment,
    /// Whether the queue is a quorum queue, which tells consumers how often a message has been returned.
    pub(crate) is_quorum: bool,
    channel: u16,
    no_ack: bool,
    recipient: Recipient,
}

enum Recipient {
    Consumer(u64, ShortString),
    /// A `basic.get`, with the number of messages that are left in the queue.
    Get(Box<Request>, u32),
}

impl Delivery {
    pub(crate) fn is_large(&self) -> bool {
        self.assignment.bytes as usize > SMALL_BYTES
    }
}

pub(crate) struct Content {
    pub(crate) exchange: ExchangeName,
    /// The routing key, in at most 255 bytes.
    pub(crate) key: Vec<u8>,
    /// The encoded properties, in at most [`Connection::properties_max`] bytes.
    pub(crate) properties: Vec<u8>,
    pub(crate) body: Bytes,
    /// If this is set, the body is written from here.
    pub(crate) reader: Option<Box<dyn PayloadReader>>,
}

/// How an assignment ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The message leaves its queue.
    Remove,
    /// The message leaves its queue, and the queue may dead-letter it.
    Reject,
    /// The message returns to its place in the queue, and counts as delivered before.
    Requeue,
    /// The message returns to its place in the queue, but the client has not seen it.
    Unsent,
}

#[derive(Default)]
pub(super) struct Consumers {
    /// The consumers by their serial numbers.
    pub(super) all: BTreeMap<u64, Consumer>,
    pub(super) queues: BTreeMap<u64, Queue>,
    /// `ready` has the queues that may have a message for a consumer, and `changed` those whose credit may have
    /// changed.
    ready: BTreeSet<u64>,
    pub(super) changed: BTreeSet<u64>,
    /// The last queue that was served. The queues take turns from there, so that none starves.
    last_served: u64,
    pub(super) unacknowledged: usize,
    pub(super) settlements: Vec<(Ending, Vec<u64>)>,
}

#[derive(Default)]
pub(super) struct Queue {
    /// The serial numbers of the queue's consumers. The first one has the next turn.
    pub(super) consumers: VecDeque<u64>,
    pub(super) waiting: VecDeque<Assignment>,
    /// `received` counts all assignments so far, and `limit` is the count up to which the queue has credit.
    pub(super) received: u64,
    pub(super) limit: u64,
    /// The rank that was last sent to the queue. `None` while no consumer has had a priority.
    pub(super) rank: Option<ConsumerRank>,
}

impl Delivery {
    pub(super) fn of_get(assignment: Assignment, request: Request, no_ack: bool, reply: &QueueReply) -> Self {
        let channel = request.channel;
        let recipient = Recipient::Get(Box::new(request), reply.messages.try_into().unwrap_or(u32::MAX));
        Self { assignment, is_quorum: reply.is_quorum, channel, no_ack, recipient }
    }
}

impl Consumer {
    /// How many more messages the consumer may be sent.
    pub(super) fn room(&self, channels: &BTreeMap<u16, Channel>) -> u32 {
        let left = |limit: u16, used: u32| if limit == 0 { CREDIT_MAX } else { u32::from(limit).saturating_sub(used) };
        match channels.get(&self.channel).filter(|channel| !channel.is_paused) {
            None => 0,
            Some(_) if self.no_ack => CREDIT_MAX,
            Some(channel) => left(self.prefetch, self.unacknowledged)
                .min(left(channel.shared_prefetch, channel.prefetched))
                .min(CREDIT_MAX),
        }
    }
}

impl Consumers {
    pub(super) fn check_new(&self, channel: u16, tag: &ShortString) -> Result<(), Exception> {
        if self.find(channel, tag).is_some() {
            return Err(Code::NotAllowed.with(format!("attempt to reuse consumer tag '{tag}'")));
        }
        if self.all.len() >= CONSUMERS_MAX {
            return Err(Code::NotAllowed.with(format!("a connection may have {CONSUMERS_MAX} consumers")));
        }
        Ok(())
    }

    pub(super) fn check_room(&self) -> Result<(), Exception> {
        let full = || Code::PreconditionFailed.with(format!("{UNACKNOWLEDGED_MAX} messages are unacknowledged"));
        self.has_room().then_some(()).ok_or_else(full)
    }

    pub(super) fn add(&mut self, serial: u64, consumer: Consumer) {
        let queue = self.queues.entry(consumer.queue).or_default();
        queue.consumers.push_back(serial);
        if consumer.priority != 0 || queue.rank.is_some() {
            // No real rank equals the default, so this makes `take_flow` send the rank again. That is needed because
            // the broker forgets a rank when the last consumer ends.
            queue.rank = Some(ConsumerRank::default());
        }
        self.touch(consumer.queue);
        self.all.insert(serial, consumer);
    }

    pub(super) fn by_tag(&self, channel: u16, tag: &ShortString) -> Option<&Consumer> {
        self.all.get(&self.find(channel, tag)?)
    }

    pub(super) fn remove_tag(&mut self, channel: u16, tag: &ShortString) -> Option<Consumer> {
        self.remove(self.find(channel, tag)?)
    }

    pub(super) fn assign(&mut self, assignment: Assignment) {
        let queue = self.queues.entry(assignment.queue).or_default();
        queue.received += 1;
        queue.waiting.push_back(assignment);
        self.touch(assignment.queue);
    }

    /// The next message for a `basic.get`.
    pub(super) fn take(&mut self, queue: u64) -> Option<Assignment> {
        self.queues.get_mut(&queue)?.waiting.pop_front()
    }

    /// The names of the queues that a channel consumes.
    pub(super) fn queues_on(&self, channel: u16) -> impl Iterator<Item = &str> {
        self.all.values().filter(move |consumer| consumer.channel == channel).map(|consumer| &*consumer.queue_name)
    }

    pub(super) fn touch_all(&mut self) {
        self.ready.extend(self.queues.keys());
        self.changed.extend(self.queues.keys());
    }

    fn touch(&mut self, queue: u64) {
        self.ready.insert(queue);
        self.changed.insert(queue);
    }

    pub(super) fn has_room(&self) -> bool {
        self.unacknowledged < UNACKNOWLEDGED_MAX
    }

    fn find(&self, channel: u16, tag: &ShortString) -> Option<u64> {
        self.all.iter().find(|(_, consumer)| consumer.channel == channel && consumer.tag == *tag).map(|(id, _)| *id)
    }

    fn remove(&mut self, serial: u64) -> Option<Consumer> {
        let consumer = self.all.remove(&serial)?;
        self.queues.get_mut(&consumer.queue)?.consumers.retain(|other| *other != serial);
        self.touch(consumer.queue);
        Some(consumer)
    }

    fn settle(&mut self, position: u64, settlement: Ending) {
        match self.settlements.last_mut().filter(|(last, _)| *last == settlement) {
            Some((_, positions)) => positions.push(position),
            None => self.settlements.push((settlement, vec![position])),
        }
    }

    /// The ready queue whose turn it is, among those whose next message is within the limit.
    fn next_ready(&self, bytes_max: u32) -> Option<u64> {
        let is_too_large = |id: &u64| {
            let next = self.queues.get(id).and_then(|queue| queue.waiting.front());
            next.is_some_and(|next| next.bytes > bytes_max)
        };
        let mut in_turn = self.ready.range(self.last_served + 1..).chain(self.ready.range(..=self.last_served));
        in_turn.find(|id| !is_too_large(id)).copied()
    }

    /// Gives the first message of a queue to the next consumer that has room.
    fn serve(&mut self, id: u64, channels: &mut BTreeMap<u16, Channel>) -> Option<Delivery> {
        let may_hold_more = self.has_room();
        let queue = self.queues.get_mut(&id).filter(|_| may_hold_more)?;
        let mut ready = queue.consumers.iter().enumerate().filter_map(|(turn, serial)| {
            let consumer = self.all.get(serial).filter(|consumer| consumer.room(channels) > 0)?;
            Some((Reverse(consumer.priority), turn))
        });
        let (_, turn) = if queue.rank.is_some() { ready.min()? } else { ready.next()? };
        let assignment = queue.waiting.pop_front()?;
        let serial = queue.consumers[turn];
        queue.consumers.rotate_left(turn + 1);
        let consumer = self.all.get_mut(&serial)?;
        if !consumer.no_ack {
            consumer.unacknowledged += 1;
            let channel = channels.get_mut(&consumer.channel)?;
            channel.prefetched += 1;
            if channel.is_full() {
                // The channel's consumers of other queues have lost their room too.
                self.changed.extend(self.queues.keys());
            }
        }
        self.changed.insert(id);
        let recipient = Recipient::Consumer(serial, consumer.tag.clone());
        Some(Delivery {
            assignment,
            is_quorum: consumer.is_quorum,
            channel: consumer.channel,
            no_ack: consumer.no_ack,
            recipient,
        })
    }

    /// Frees the place that a delivery has taken in its consumer's prefetch.
    fn release(&mut self, serial: u64, channel: &mut Channel) {
        channel.prefetched -= 1;
        if channel.shared_prefetch > 0 && channel.prefetched + 1 >= channel.shared_prefetch.into() {
            self.touch_all();
        }
        if let Some(consumer) = self.all.get_mut(&serial) {
            consumer.unacknowledged -= 1;
            let queue = consumer.queue;
            self.touch(queue);
        }
    }
}

impl Connection {
    /// Makes a queue wait if its next message is larger than `bytes_max`. `saves_memory` keeps the batches small.
    pub(crate) fn limit_deliveries(&mut self, bytes_max: u32, saves_memory: bool) {
        self.delivery_bytes_max = bytes_max;
        self.saves_memory = saves_memory;
    }

    /// Whether [`Self::next_deliveries`] should be called.
    pub(crate) fn may_deliver(&self) -> bool {
        self.output_bytes() < self.batch_bytes() && self.consumers.next_ready(self.delivery_bytes_max).is_some()
    }

    fn batch_bytes(&self) -> usize {
        if self.saves_memory { SMALL_BYTES } else { BATCH_BYTES }
    }

    /// Takes the next batch of deliveries, of which only the last can be large. Deliver all of them before any other call.
    pub(crate) fn next_deliveries(&mut self) -> Vec<Delivery> {
        let batch_bytes = self.batch_bytes();
        let consumers = &mut self.consumers;
        let mut batch = Vec::new();
        let mut bytes = self.output.unwritten_bytes();
        while bytes < batch_bytes
            && !batch.last().is_some_and(Delivery::is_large)
            && let Some(id) = consumers.next_ready(self.delivery_bytes_max)
        {
            consumers.last_served = id;
            match consumers.serve(id, &mut self.channels) {
                Some(delivery) => {
                    bytes += delivery.assignment.bytes as usize;
                    batch.push(delivery);
                }
                None => drop(consumers.ready.remove(&id)),
            }
        }
        batch
    }

    /// The size limit of [`Content::properties`].
    pub(crate) fn properties_max(&self) -> usize {
        self.output.properties_max()
    }

    /// Sends a message. `content` is `None` if the message has expired or is withheld, in which case it is already
    /// settled.
    pub(crate) fn deliver(&mut self, delivery: Delivery, content: Option<Content>) {
        let Delivery { assignment, channel: id, no_ack, recipient, .. } = delivery;
        let Some(channel) = self.channels.get_mut(&id).filter(|channel| !channel.is_closing) else {
            if content.is_some() {
                self.consumers.settle(assignment.position, Ending::Unsent);
            }
            return;
        };
        let Some(Content { exchange, key, properties, body, reader }) = content else {
            match recipient {
                Recipient::Consumer(_, _) if no_ack => {}
                Recipient::Consumer(serial, _) => self.consumers.release(serial, channel),
                Recipient::Get(request, _) => self.tasks.push_front(Task::Request(*request)),
            }
            return;
        };
        channel.last_delivery_tag += 1;
        let delivery_tag = channel.last_delivery_tag;
        let tag_and_flag = [&delivery_tag.to_be_bytes()[..], &[u8::from(assignment.deliveries > 0)]].concat();
        let exchange = exchange.as_str().as_bytes();
        let consumer = match recipient {
            Recipient::Consumer(serial, tag) => {
                let before = [&[tag.len() as u8], tag.as_str().as_bytes(), &tag_and_flag].concat();
                self.output.addressed(id, MethodId::DELIVER, [&before, exchange, &key, &[]]);
                Some(serial)
            }
            Recipient::Get(_, left) => {
                self.output.addressed(id, MethodId::GET_OK, [&tag_and_flag, exchange, &key, &left.to_be_bytes()]);
                None
            }
        };
        if no_ack {
            self.consumers.settle(assignment.position, Ending::Remove);
        } else {
            let Assignment { position, queue, .. } = assignment;
            let timeout_millis = consumer.and_then(|serial| self.consumers.all.get(&serial)?.timeout_millis);
            let pending = Unacknowledged { position, consumer, queue, timeout_millis, checks: 0 };
            channel.unacknowledged.insert(delivery_tag, pending);
            self.consumers.unacknowledged += 1;
        }
        match reader {
            Some(reader) => self.output.stored_content(id, &properties, reader),
            None => self.output.content(id, &properties, &body),
        }
    }

    /// Closes the channel of a delivery. Call it instead of [`Self::deliver`]. The message returns to its queue.
    pub(crate) fn refuse_delivery(&mut self, delivery: Delivery, exception: Exception) {
        self.consumers.settle(delivery.assignment.position, Ending::Unsent);
        self.raise(delivery.channel, MethodId::default(), exception);
    }

    /// Settles a delivery. With `multiple`, this also settles all earlier deliveries, and the tag 0 means all.
    pub(super) fn settle(&mut self, id: u16, tag: u64, multiple: bool, settlement: Ending) -> Result<(), Exception> {
        let Some(channel) = self.channels.get_mut(&id) else { return Ok(()) };
        let is_all = multiple && tag == 0;
        if !is_all && !channel.unacknowledged.contains_key(&tag) {
            return Err(Code::PreconditionFailed.with(format!("unknown delivery tag {tag}")));
        }
        let tags = if multiple { 0 } else { tag }..=if is_all { u64::MAX } else { tag };
        if !self.consumers.has_room() {
            self.consumers.touch_all();
        }
        for (_, settled) in channel.unacknowledged.extract_if(tags, |_, _| true).collect::<Vec<_>>() {
            self.consumers.unacknowledged -= 1;
            self.consumers.settle(settled.position, settlement);
            if let Some(serial) = settled.consumer {
                self.consumers.release(serial, channel);
            }
        }
        Ok(())
    }

    /// Ends the consumers of a channel that closes.
    pub(super) fn cancel_consumers_on(&mut self, channel: u16) {
        let own = self.consumers.all.iter().filter(|(_, consumer)| consumer.channel == channel);
        for serial in own.map(|(serial, _)| *serial).collect::<Vec<_>>() {
            let Some(Consumer { queue_name: queue, .. }) = self.consumers.remove(serial) else { continue };
            let method = MethodId::default();
            let request = Request { queue, request: QueueRequest::Cancel, channel, method, response: Response::None };
            self.tasks.push_back(Task::Request(request));
        }
    }

    /// Ends the consumers of a queue that was deleted.
    pub(super) fn cancel_consumers_of(&mut self, queue: u64) {
        let Some(Queue { consumers, waiting, .. }) = self.consumers.queues.remove(&queue) else { return };
        waiting.into_iter().for_each(|left| self.consumers.settle(left.position, Ending::Remove));
        for serial in consumers {
            if let Some(consumer) = self.consumers.all.remove(&serial).filter(|_| self.takes_cancel) {
                let cancel = basic::Cancel { consumer_tag: consumer.tag, nowait: true };
                self.output.method(consumer.channel, AMQPClass::Basic(basic::AMQPMethod::Cancel(cancel)));
            }
        }
    }
}
