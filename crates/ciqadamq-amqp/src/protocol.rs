//! The AMQP 0-9-1 state machine of one connection, without sockets or clocks.
//!
//! The driver adds input, takes [`Event`]s and reports their results, and writes the output. It must report the result
//! of one event before it takes the next.

mod cancellation;
mod channel;
mod consumers;
mod credit;
mod exception;
mod exchanges;
mod frames;
mod handshake;
mod properties;
mod publishing;
mod replies;
mod requests;
mod tables;
#[cfg(test)]
mod tests;
mod timeouts;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use amq_protocol::frame::AMQPFrame;
use amq_protocol::protocol::{AMQPClass, connection};
use ciqadamq_core::{QueueProgress, Secret};
use ciqadamq_gate::transfer::Parts;

use self::cancellation::Cancellation;
use self::channel::Channel;
use self::consumers::Consumers;
pub(crate) use self::consumers::{Content, Delivery, Ending};
pub(crate) use self::exception::{Code, Exception};
pub(crate) use self::exchanges::ExchangeCall;
use self::frames::{Frame, Input, MethodId, Output};
pub(crate) use self::properties::{Property, RawProperties, is_masked, mask, mask_properties};
use self::publishing::Unconfirmed;
pub(crate) use self::publishing::{COPY_HEADERS, Published};
pub(crate) use self::replies::DIRECT_REPLY_TO;
pub(crate) use self::requests::{Request, SESSION_PREFIX};
pub(crate) use self::tables::{header_value, integer};
pub(crate) use self::timeouts::TIMEOUT_CHECK_PERIOD;

/// A client may be silent for this many ticks. A tick is half of the heartbeat interval.
const SILENT_TICKS_MAX: u32 = 6;
/// No input is taken while this much waits to be written.
const HELD_BYTES_MAX: usize = 4 << 20;

pub(crate) struct Config {
    pub(crate) body_bytes_max: usize,
    /// A body of this size or more causes [`Event::Upload`].
    pub(crate) upload_bytes_min: usize,
    /// The prefix of the names that the server gives to queues. No other connection may have the same prefix.
    pub(crate) name_prefix: String,
    /// The prefix of the names of the queues behind direct reply-to. It must be unique too.
    pub(crate) reply_prefix: String,
    pub(crate) product: &'static str,
    pub(crate) version: &'static str,
}

/// A request of the client that the broker must handle.
pub(crate) enum Event {
    /// Call [`Connection::accept_login`] or [`Connection::fail`].
    Login { username: String, password: Secret },
    /// Call [`Connection::accept_open`] or [`Connection::fail`].
    Open { vhost: String },
    /// Call [`Connection::accept_secret`] or [`Connection::fail`].
    UpdateSecret(Secret),
    /// Call [`Connection::complete_exchange`].
    Exchange(Box<ExchangeCall>),
    /// Call [`Connection::complete`].
    Request(Request),
    /// A large body of this size follows. Take no input until there is memory for it.
    ///
    /// A connection has one upload at a time. The bodies that other channels interleave with it cause no such event, because
    /// their wait would also stop the upload.
    Upload(usize),
    /// A published message. Its outcome comes with a later [`Connection::progress`], unless
    /// [`Connection::refuse_publish`] is called now.
    Publish(Box<Published>),
    /// End the session, and then call [`Connection::accept_close`].
    Close,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Header,
    Start,
    Tune,
    Open,
    Running,
    /// The server has sent `connection.close`.
    Closing,
    Closed,
}

/// Work that must be done before further input is handled.
enum Task {
    Request(Request),
    Reply(u16, AMQPClass),
    Cancel(Cancellation),
}

pub(crate) struct Connection {
    config: Config,
    phase: Phase,
    input: Input,
    output: Output,
    username: String,
    channel_max: u16,
    heartbeat_secs: u16,
    silent_ticks: u32,
    /// Whether the client understands a `basic.cancel` from the server.
    takes_cancel: bool,
    /// Whether the client understands `connection.blocked`.
    takes_blocked: bool,
    /// A larger message is not delivered now.
    delivery_bytes_max: u32,
    saves_memory: bool,
    channels: BTreeMap<u16, Channel>,
    /// The last serial number that was given to a channel, a consumer or a generated name.
    serial: u64,
    tasks: VecDeque<Task>,
    consumers: Consumers,
    /// The messages that have no outcome yet, oldest first.
    unconfirmed: VecDeque<Unconfirmed>,
    /// The channel of the last [`Event::Upload`].
    upload_channel: Option<u16>,
    /// The memory of messages that have not arrived whole.
    partial_bytes: usize,
    failure: Option<Exception>,
    channel_failures: Vec<Exception>,
}

impl Connection {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            phase: Phase::Header,
            input: Input::default(),
            output: Output::default(),
            username: String::new(),
            channel_max: 0,
            heartbeat_secs: 0,
            silent_ticks: 0,
            takes_cancel: false,
            takes_blocked: false,
            delivery_bytes_max: u32::MAX,
            saves_memory: false,
            channels: BTreeMap::new(),
            serial: 0,
            tasks: VecDeque::new(),
            consumers: Consumers::default(),
            unconfirmed: VecDeque::new(),
            upload_channel: None,
            partial_bytes: 0,
            failure: None,
            channel_failures: Vec::new(),
        }
    }

    /// Appends input. Call it only after [`Self::poll_event`] has returned `None`, so that at most one frame is
    /// buffered.
    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        self.silent_ticks = 0;
        self.input.extend(bytes);
    }

    /// Whether [`Self::poll_event`] may be called.
    pub(crate) fn has_room(&self) -> bool {
        self.output_bytes() < HELD_BYTES_MAX + self.config.body_bytes_max && !self.cancel_awaits_deliveries()
    }

    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        while self.phase != Phase::Closed {
            match self.tasks.pop_front() {
                Some(Task::Request(request)) => return Some(Event::Request(request)),
                Some(Task::Reply(channel, method)) => self.output.method(channel, method),
                Some(Task::Cancel(cancellation)) => {
                    if let Some(event) = self.cancel(cancellation) {
                        return Some(event);
                    }
                }
                None => match self.input.next_frame(self.phase == Phase::Header) {
                    Ok(None) => break,
                    Ok(Some(frame)) => {
                        let (channel, method) = frame.origin();
                        match self.handle(frame) {
                            Ok(None) => {}
                            Ok(event) => return event,
                            Err(exception) => self.raise(channel, method, exception),
                        }
                    }
                    Err(_) if self.phase == Phase::Header => self.refuse_header(),
                    Err(exception) => self.fail(exception),
                },
            }
        }
        None
    }

    /// The number of unwritten bytes.
    pub(crate) fn output_bytes(&self) -> usize {
        self.output.unwritten_bytes()
    }

    /// Passes the output to `write`, which removes what it writes: first from the parts, and then from the rest.
    pub(crate) fn write_with<T>(&mut self, write: impl FnOnce(&mut Parts, &mut &[u8]) -> T) -> T {
        self.output.write_with(write)
    }

    /// The memory of the input, the output and the incomplete messages. Stored bodies do not count.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.input.capacity() + self.output.capacity() + self.partial_bytes
    }

    /// Tells the client that the broker has stopped reading for lack of memory, or reads again.
    pub(crate) fn announce_blocked(&mut self, is_blocked: bool) {
        if self.takes_blocked && self.is_running() {
            self.send_connection(match is_blocked {
                true => connection::AMQPMethod::Blocked(connection::Blocked { reason: "low on memory".into() }),
                false => connection::AMQPMethod::Unblocked(connection::Unblocked {}),
            });
        }
    }

    /// Applies what the broker reports: the outcomes of published messages, new assignments and deleted queues.
    pub(crate) fn progress(&mut self, progress: QueueProgress) {
        self.confirm(&progress.outcomes);
        progress.assignments.into_iter().for_each(|assignment| self.consumers.assign(assignment));
        progress.deleted.into_iter().for_each(|queue| self.cancel_consumers_of(queue));
    }

    /// How often to call [`Self::tick`]. `None` without heartbeats.
    pub(crate) fn tick_period(&self) -> Option<Duration> {
        (self.heartbeat_secs > 0).then(|| Duration::from_secs(self.heartbeat_secs.into()) / 2)
    }

    /// Sends a heartbeat, and returns whether the client is alive. With `is_held_back`, the broker is not reading, so
    /// the client's silence does not count.
    pub(crate) fn tick(&mut self, is_held_back: bool) -> bool {
        if self.output_bytes() == 0 && !self.is_closing() {
            self.output.frame(&AMQPFrame::Heartbeat);
        }
        self.silent_ticks = if is_held_back { 0 } else { self.silent_ticks + 1 };
        self.silent_ticks <= SILENT_TICKS_MAX
    }

    /// Closes the connection with an error.
    pub(crate) fn fail(&mut self, exception: Exception) {
        self.close_with(MethodId::default(), exception);
    }

    pub(crate) fn accept_close(&mut self) {
        self.send_connection(connection::AMQPMethod::CloseOk(connection::CloseOk {}));
        self.phase = Phase::Closed;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }

    /// Whether the server has closed the connection. The client may still have to respond.
    pub(crate) fn is_closing(&self) -> bool {
        self.phase >= Phase::Closing
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// The error with which the server has closed the connection.
    pub(crate) fn failure(&self) -> Option<&Exception> {
        self.failure.as_ref()
    }

    /// The errors with which the server has closed channels since the last call.
    pub(crate) fn take_channel_failures(&mut self) -> Vec<Exception> {
        std::mem::take(&mut self.channel_failures)
    }

    fn handle(&mut self, frame: Frame) -> Result<Option<Event>, Exception> {
        use connection::AMQPMethod::{Close, CloseOk};
        match (self.phase, frame) {
            (Phase::Closing, Frame::Method(0, AMQPClass::Connection(Close(_)))) => self.accept_close(),
            (Phase::Closing, Frame::Method(0, AMQPClass::Connection(CloseOk(_)))) => self.phase = Phase::Closed,
            (Phase::Closing, _) | (_, Frame::Heartbeat) => {}
            (_, Frame::Method(0, AMQPClass::Connection(Close(_)))) => return Ok(Some(Event::Close)),
            (_, Frame::ProtocolHeader) => self.start(),
            (_, Frame::Method(0, AMQPClass::Connection(method))) => return self.handshake(method),
            (Phase::Running, frame) => return self.handle_channel(frame),
            _ => return Err(Code::CommandInvalid.with("the connection is not open")),
        }
        Ok(None)
    }

    /// Closes the channel, or the connection if the code demands that.
    fn raise(&mut self, channel: u16, method: MethodId, exception: Exception) {
        if exception.code.closes_connection() || channel == 0 {
            self.close_with(method, exception);
        } else {
            self.close_channel_with(channel, method, exception);
        }
    }

    fn close_with(&mut self, method: MethodId, exception: Exception) {
        if self.is_closing() {
            return;
        }
        self.send_connection(connection::AMQPMethod::Close(connection::Close {
            reply_code: exception.code as u16,
            reply_text: exception.reply_text(),
            class_id: method.class,
            method_id: method.method,
        }));
        self.phase = Phase::Closing;
        self.failure = Some(exception);
        self.tasks.clear();
        self.channels.clear();
    }

    fn send_connection(&mut self, method: connection::AMQPMethod) {
        self.output.method(0, AMQPClass::Connection(method));
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }
}
