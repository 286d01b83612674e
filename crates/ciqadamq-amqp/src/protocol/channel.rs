//! Opens and closes channels, and handles the methods that need no broker.

use std::collections::BTreeMap;

use amq_protocol::protocol::{AMQPClass, access, basic, channel, confirm};

use super::consumers::Unacknowledged;
use super::frames::{Frame, MethodId};
use super::publishing::Partial;
use super::{Code, Connection, Ending, Event, Exception, Task};

#[derive(Default)]
pub(super) struct Channel {
    /// Distinguishes this channel from an earlier one with the same number.
    pub(super) serial: u64,
    /// Whether the server has sent `channel.close`.
    pub(super) is_closing: bool,
    pub(super) is_paused: bool,
    /// The prefetch limit of each new consumer. 0 means no limit.
    pub(super) consumer_prefetch: u16,
    /// The prefetch limit of all the channel's consumers together. 0 means no limit.
    pub(super) shared_prefetch: u16,
    /// The deliveries that count against `shared_prefetch`.
    pub(super) prefetched: u32,
    pub(super) last_delivery_tag: u64,
    pub(super) unacknowledged: BTreeMap<u64, Unacknowledged>,
    /// The number of messages since `confirm.select`.
    pub(super) published: Option<u64>,
    pub(super) has_published: bool,
    pub(super) partial: Option<Box<Partial>>,
    /// The last queue that was declared on the channel. An empty queue name refers to it.
    pub(super) last_queue: Option<String>,
}

impl Channel {
    /// Whether the channel has reached the prefetch limit that its consumers share.
    pub(super) fn is_full(&self) -> bool {
        self.shared_prefetch > 0 && self.prefetched >= self.shared_prefetch.into()
    }
}

impl Connection {
    pub(super) fn handle_channel(&mut self, frame: Frame) -> Result<Option<Event>, Exception> {
        use channel::AMQPMethod::{Close, CloseOk, Open};
        let (id, _) = frame.origin();
        let Some(channel) = self.channels.get_mut(&id) else {
            return match frame {
                Frame::Method(_, AMQPClass::Channel(Open(_))) => self.open_channel(id).map(|()| None),
                // Both sides have closed the channel at the same time.
                Frame::Method(_, AMQPClass::Channel(CloseOk(_))) => Ok(None),
                _ => Err(Code::ChannelError.with(format!("channel {id} is not open"))),
            };
        };
        match frame {
            Frame::Method(_, AMQPClass::Channel(Close(_))) => {
                self.release_channel(id);
                self.channels.remove(&id);
                self.tasks.push_back(Task::Reply(id, AMQPClass::Channel(CloseOk(channel::CloseOk {}))));
            }
            Frame::Method(_, AMQPClass::Channel(CloseOk(_))) if channel.is_closing => drop(self.channels.remove(&id)),
            _ if channel.is_closing => {}
            Frame::Method(_, method) if channel.partial.is_none() => return self.handle_method(id, method),
            Frame::BinaryPublish(_, publish, key) if channel.partial.is_none() => {
                self.begin_publish(id, publish, Some(key))?;
            }
            Frame::Header(_, header) => return self.add_header(id, header),
            Frame::Body(_, bytes) => return self.add_body(id, bytes),
            _ => return Err(Code::UnexpectedFrame.with("the content of a message is incomplete")),
        }
        Ok(None)
    }

    pub(super) fn close_channel_with(&mut self, id: u16, method: MethodId, exception: Exception) {
        self.release_channel(id);
        let Some(channel) = self.channels.get_mut(&id).filter(|channel| !channel.is_closing) else { return };
        *channel = Channel { is_closing: true, ..Channel::default() };
        let close = channel::Close {
            reply_code: exception.code as u16,
            reply_text: exception.reply_text(),
            class_id: method.class,
            method_id: method.method,
        };
        self.tasks.push_back(Task::Reply(id, AMQPClass::Channel(channel::AMQPMethod::Close(close))));
        self.channel_failures.push(exception);
    }

    /// Returns a channel. This does not fail in practice, because the frame's channel has been looked up before.
    pub(super) fn channel(&mut self, id: u16) -> Result<&mut Channel, Exception> {
        self.channels.get_mut(&id).ok_or_else(|| Code::ChannelError.with(format!("channel {id} is not open")))
    }

    fn open_channel(&mut self, id: u16) -> Result<(), Exception> {
        if id > self.channel_max {
            return Err(Code::NotAllowed.with(format!("channel {id} exceeds channel_max, {}", self.channel_max)));
        }
        let serial = self.next_serial();
        self.channels.insert(id, Channel { serial, ..Channel::default() });
        self.output.method(id, AMQPClass::Channel(channel::AMQPMethod::OpenOk(channel::OpenOk {})));
        Ok(())
    }

    /// Ends the channel's consumers, and returns its unacknowledged messages to their queues.
    fn release_channel(&mut self, id: u16) {
        self.take_partial(id);
        self.cancel_consumers_on(id);
        // Settling everything cannot fail.
        let _ = self.settle(id, 0, true, Ending::Requeue);
    }

    fn handle_method(&mut self, id: u16, method: AMQPClass) -> Result<Option<Event>, Exception> {
        use basic::AMQPMethod as Basic;
        let rejection = |requeue: bool| if requeue { Ending::Requeue } else { Ending::Reject };
        let reply = match method {
            AMQPClass::Basic(Basic::Publish(publish)) => self.begin_publish(id, publish, None).map(|()| None)?,
            AMQPClass::Basic(Basic::Ack(ack)) => {
                self.settle(id, ack.delivery_tag, ack.multiple, Ending::Remove).map(|()| None)?
            }
            AMQPClass::Basic(Basic::Nack(nack)) => {
                self.settle(id, nack.delivery_tag, nack.multiple, rejection(nack.requeue)).map(|()| None)?
            }
            AMQPClass::Basic(Basic::Reject(reject)) => {
                self.settle(id, reject.delivery_tag, false, rejection(reject.requeue)).map(|()| None)?
            }
            AMQPClass::Basic(Basic::Recover(recover)) => {
                self.recover(id, recover.requeue)?;
                Some(AMQPClass::Basic(Basic::RecoverOk(basic::RecoverOk {})))
            }
            AMQPClass::Basic(Basic::RecoverAsync(recover)) => self.recover(id, recover.requeue).map(|()| None)?,
            AMQPClass::Basic(Basic::Qos(qos)) => {
                let channel = self.channel(id)?;
                *if qos.global { &mut channel.shared_prefetch } else { &mut channel.consumer_prefetch } =
                    qos.prefetch_count;
                self.consumers.touch_all();
                Some(AMQPClass::Basic(Basic::QosOk(basic::QosOk {})))
            }
            // The response to a cancellation by the server.
            AMQPClass::Basic(Basic::CancelOk(_)) => None,
            AMQPClass::Confirm(confirm::AMQPMethod::Select(select)) => {
                self.channel(id)?.published.get_or_insert(0);
                (!select.nowait).then_some(AMQPClass::Confirm(confirm::AMQPMethod::SelectOk(confirm::SelectOk {})))
            }
            AMQPClass::Channel(channel::AMQPMethod::Flow(channel::Flow { active })) => {
                self.channel(id)?.is_paused = !active;
                self.consumers.touch_all();
                Some(AMQPClass::Channel(channel::AMQPMethod::FlowOk(channel::FlowOk { active })))
            }
            AMQPClass::Channel(_) => return Err(Code::ChannelError.with(format!("channel {id} is open already"))),
            AMQPClass::Access(access::AMQPMethod::Request(_)) => {
                Some(AMQPClass::Access(access::AMQPMethod::RequestOk(access::RequestOk {})))
            }
            AMQPClass::Tx(_) => return Err(Exception::unsupported("transactions")),
            other => return self.request(id, other),
        };
        if let Some(reply) = reply {
            self.output.method(id, reply);
        }
        Ok(None)
    }

    fn recover(&mut self, id: u16, requeue: bool) -> Result<(), Exception> {
        if !requeue {
            return Err(Exception::unsupported("recoveries without requeueing"));
        }
        self.settle(id, 0, true, Ending::Requeue)
    }
}
