//! `basic.cancel`, which must not overtake the messages that its channel has published.
//!
//! A queue assigns such a message only when its commit applies. A cancellation therefore has two steps. First a request
//! passes through the log behind the messages. Then the consumer gets what the queue had assigned by that time, and
//! only afterwards ends.

use amq_protocol::protocol::basic;
use amq_protocol::types::ShortString;
use ciqadamq_core::{QueueReply, QueueRequest};

use super::frames::MethodId;
use super::requests::Response;
use super::{Connection, Event, Request, Task};

/// A `basic.cancel` that has not taken effect.
pub(super) struct Cancellation {
    channel: u16,
    method: MethodId,
    tag: ShortString,
    nowait: bool,
    /// How many messages the consumer's queue had assigned to the connection in total when the request had passed the
    /// log.
    assigned: u64,
}

impl Connection {
    pub(super) fn begin_cancel(&mut self, channel: u16, method: MethodId, cancel: basic::Cancel) -> Option<Event> {
        let cancellation =
            Cancellation { channel, method, tag: cancel.consumer_tag, nowait: cancel.nowait, assigned: 0 };
        let has_published = self.channels.get(&channel).is_some_and(|channel| channel.has_published);
        let consumer = self.consumers.by_tag(channel, &cancellation.tag).filter(|_| has_published);
        let Some(queue) = consumer.map(|consumer| consumer.queue_name.clone()) else {
            return self.cancel(cancellation);
        };
        let response = Response::Cancelling(cancellation);
        Some(Event::Request(Request { queue, request: QueueRequest::Inspect, channel, method, response }))
    }

    /// Continues a cancellation once the channel's messages have reached their queues.
    pub(super) fn continue_cancel(&mut self, mut cancellation: Cancellation) {
        let consumer = self.consumers.by_tag(cancellation.channel, &cancellation.tag);
        let queue = consumer.and_then(|consumer| self.consumers.queues.get(&consumer.queue));
        cancellation.assigned = queue.map_or(0, |queue| queue.received);
        self.tasks.push_front(Task::Cancel(cancellation));
    }

    /// Whether the next task is a cancellation whose consumer has yet to get earlier messages, and has room for one.
    pub(super) fn cancel_awaits_deliveries(&self) -> bool {
        let Some(Task::Cancel(cancellation)) = self.tasks.front() else { return false };
        let Some(consumer) = self.consumers.by_tag(cancellation.channel, &cancellation.tag) else { return false };
        let Some(queue) = self.consumers.queues.get(&consumer.queue) else { return false };
        let dealt = queue.received - queue.waiting.len() as u64;
        dealt < cancellation.assigned && consumer.room(&self.channels) > 0 && self.consumers.has_room()
    }

    /// Ends the consumer. An unknown consumer needs no request to the broker.
    pub(super) fn cancel(&mut self, Cancellation { channel, method, tag, nowait, .. }: Cancellation) -> Option<Event> {
        let queue = self.consumers.remove_tag(channel, &tag).map(|consumer| consumer.queue_name);
        let response = Response::Cancelled(tag).unless(nowait);
        let is_known = queue.is_some();
        let queue = queue.unwrap_or_default();
        let request = Request { queue, request: QueueRequest::Cancel, channel, method, response };
        if is_known {
            return Some(Event::Request(request));
        }
        self.complete(request, Ok(QueueReply::default()));
        None
    }
}
