//! A connection that sends one method at a time, and keeps what arrives until a test asks for it.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::transfer::Confirms;
use super::wire::{FRAME_OVERHEAD, Fields, Reader, frame, kind, take_frame};
use super::{Method, Properties, method};
use crate::mqtt::{Fill, Link, Stream};
use crate::wait::WAIT;

/// The result of a step that the broker may answer by closing something.
pub type Reply<T> = Result<T, Closed>;

/// What the broker closed, with its reply code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closed {
    /// The broker sent `channel.close`.
    Channel(u16),
    /// The broker sent `connection.close`.
    Connection(u16),
    /// The broker closed the socket without sending either method.
    Socket,
}

/// A method from the broker, with its content.
#[derive(Debug)]
pub struct Command {
    /// The channel that it came on.
    pub channel: u16,
    /// Which method it is.
    pub method: Method,
    /// Its arguments.
    pub arguments: Reader,
    /// The content's properties. A method without content has the default ones.
    pub properties: Properties,
    /// The content's body. It is empty for a method without content.
    pub body: Vec<u8>,
}

/// One connection. Dropping it closes the socket without `connection.close`.
#[derive(Debug)]
pub struct Client {
    /// The channel that the next step uses.
    pub channel: u16,
    /// How long a step waits before it panics.
    pub timeout: Duration,
    /// The reply text of the broker's latest close.
    pub close_text: String,
    /// The number of heartbeats that have arrived.
    pub heartbeats: usize,
    pub(super) frame_max: usize,
    pub(super) confirms: BTreeMap<u16, Confirms>,
    stream: Stream,
    buffer: Vec<u8>,
    inbox: VecDeque<Command>,
    highest_channel: u16,
}

impl Client {
    /// Opens a TCP connection and sends nothing yet.
    ///
    /// # Panics
    /// If nothing listens.
    #[track_caller]
    pub fn open(addr: SocketAddr) -> Self {
        Self::over(Stream::open(&Link::Tcp, addr).unwrap())
    }

    /// Uses an open connection on which nothing has been sent yet.
    pub fn over(stream: Stream) -> Self {
        Self {
            channel: 0,
            timeout: WAIT,
            close_text: String::new(),
            heartbeats: 0,
            frame_max: 4096,
            confirms: BTreeMap::new(),
            stream,
            buffer: Vec::new(),
            inbox: VecDeque::new(),
            highest_channel: 0,
        }
    }

    /// Sends bytes. If the connection is closed, the next read reports that.
    pub fn send(&mut self, bytes: &[u8]) {
        if self.stream.send(bytes).is_err() {
            self.stream.cut_write();
        }
    }

    /// A method frame for the current channel. The methods of the class `connection` use channel 0.
    pub fn method_frame(&self, (class, id): Method, arguments: &Fields) -> Vec<u8> {
        let channel = if class == method::CONNECTION_OPEN.0 { 0 } else { self.channel };
        frame(kind::METHOD, channel, &Fields::new().short(class).short(id).raw(&arguments.0).0)
    }

    /// Sends a method and does not wait.
    pub fn cast(&mut self, method: Method, arguments: &Fields) {
        self.send(&self.method_frame(method, arguments));
    }

    /// Sends a method and returns the arguments of its `-ok`, which has the next method id.
    #[track_caller]
    pub fn call(&mut self, method: Method, arguments: &Fields) -> Reply<Reader> {
        self.cast(method, arguments);
        Ok(self.wait_for(&[(method.0, method.1 + 1)])?.arguments)
    }

    /// Opens another channel and makes it the current one.
    #[track_caller]
    pub fn open_channel(&mut self) -> Reply<u16> {
        self.highest_channel += 1;
        self.channel = self.highest_channel;
        self.call(method::CHANNEL_OPEN, &Fields::new().short_text(""))?;
        Ok(self.channel)
    }

    /// Closes the current channel.
    #[track_caller]
    pub fn close_channel(&mut self) -> Reply<()> {
        self.call(method::CHANNEL_CLOSE, &Fields::new().short(200).short_text("").long(0)).map(drop)
    }

    /// Closes the connection with `connection.close`, and waits for the broker's response.
    ///
    /// # Panics
    /// If the broker has closed something first.
    #[track_caller]
    pub fn close(mut self) {
        self.call(method::CONNECTION_CLOSE, &Fields::new().short(200).short_text("").long(0)).unwrap();
    }

    /// Waits until the broker closes a channel or the connection.
    #[track_caller]
    pub fn closed(&mut self) -> Closed {
        self.wait_for(&[]).unwrap_err()
    }

    /// Takes the oldest of these methods that has already been read, on the current channel or on channel 0.
    pub fn arrived(&mut self, methods: &[Method]) -> Option<Command> {
        let index = self.inbox.iter().position(|command| self.is_wanted(command, methods))?;
        self.inbox.remove(index)
    }

    /// Waits for one of these methods, and keeps the others. A close is acknowledged and returned as the error.
    ///
    /// # Panics
    /// After [`Self::timeout`].
    #[track_caller]
    pub fn wait_for(&mut self, methods: &[Method]) -> Reply<Command> {
        if let Some(command) = self.arrived(methods) {
            return Ok(command);
        }
        let deadline = Instant::now() + self.timeout;
        loop {
            let mut command = self.read_command(deadline)?;
            if self.is_wanted(&command, methods) {
                return Ok(command);
            }
            let (closed, (class, id)): (fn(u16) -> Closed, _) = match command.method {
                method::CHANNEL_CLOSE => (Closed::Channel, method::CHANNEL_CLOSE_OK),
                method::CONNECTION_CLOSE => (Closed::Connection, method::CONNECTION_CLOSE_OK),
                _ => {
                    self.inbox.push_back(command);
                    continue;
                }
            };
            let code = command.arguments.short();
            self.close_text = command.arguments.short_text();
            self.send(&frame(kind::METHOD, command.channel, &Fields::new().short(class).short(id).0));
            return Err(closed(code));
        }
    }

    /// Waits for a heartbeat.
    ///
    /// # Panics
    /// If another frame comes first.
    #[track_caller]
    pub fn heartbeat(&mut self) -> Reply<()> {
        assert_eq!(self.read_frame(Instant::now() + self.timeout)?.0, kind::HEARTBEAT);
        Ok(())
    }

    /// Waits until the broker has sent something that no step has taken, or has closed the socket.
    pub(super) fn has_input_within(&mut self, timeout: Duration) -> bool {
        let has_input = !self.inbox.is_empty() || !self.buffer.is_empty();
        has_input || self.stream.fill(&mut self.buffer, Instant::now() + timeout).unwrap() != Fill::Timeout
    }

    /// Checks that a step closes the channel with this code, and opens another channel.
    #[track_caller]
    pub fn expect_channel_close<T>(&mut self, code: u16, step: impl FnOnce(&mut Self) -> Reply<T>) {
        assert_eq!(step(self).err(), Some(Closed::Channel(code)), "{}", self.close_text);
        self.open_channel().unwrap();
    }

    fn is_wanted(&self, command: &Command, methods: &[Method]) -> bool {
        methods.contains(&command.method) && [0, self.channel].contains(&command.channel)
    }

    #[track_caller]
    fn read_command(&mut self, deadline: Instant) -> Reply<Command> {
        let (channel, mut arguments) = self.expect_frame(kind::METHOD, deadline)?;
        let method = (arguments.short(), arguments.short());
        let mut command = Command { channel, method, arguments, properties: Properties::default(), body: Vec::new() };
        if [method::BASIC_DELIVER, method::BASIC_GET_OK, method::BASIC_RETURN].contains(&method) {
            let (_, mut header) = self.expect_frame(kind::HEADER, deadline)?;
            assert_eq!((header.short(), header.short()), (method.0, 0), "the class and the weight of a content header");
            let len = header.long_long() as usize;
            command.properties = Properties::decode(&mut header);
            while command.body.len() < len {
                command.body.extend_from_slice(self.expect_frame(kind::BODY, deadline)?.1.rest());
            }
            assert_eq!(command.body.len(), len);
        }
        Ok(command)
    }

    /// Returns the channel and the payload of the next frame that is no heartbeat.
    #[track_caller]
    fn expect_frame(&mut self, expected: u8, deadline: Instant) -> Reply<(u16, Reader)> {
        loop {
            let (kind, channel, payload) = self.read_frame(deadline)?;
            if kind != kind::HEARTBEAT {
                assert_eq!(kind, expected, "the frame type of {payload:?}");
                return Ok((channel, payload));
            }
        }
    }

    /// The type, the channel and the payload of the next frame, which nothing has parsed.
    #[track_caller]
    pub fn raw_frame(&mut self) -> Reply<(u8, u16, Reader)> {
        self.read_frame(Instant::now() + self.timeout)
    }

    #[track_caller]
    fn read_frame(&mut self, deadline: Instant) -> Reply<(u8, u16, Reader)> {
        loop {
            if let Some((kind, channel, payload)) = take_frame(&mut self.buffer) {
                assert!(payload.rest().len() + FRAME_OVERHEAD <= self.frame_max, "a frame exceeds frame_max");
                self.heartbeats += usize::from(kind == kind::HEARTBEAT);
                return Ok((kind, channel, payload));
            }
            match self.stream.fill(&mut self.buffer, deadline).unwrap() {
                Fill::Data => {}
                Fill::Closed => return Err(Closed::Socket),
                Fill::Timeout => {
                    let others: Vec<_> = self.inbox.iter().map(|command| command.method).take(20).collect();
                    panic!("the expected frame did not arrive; other methods that did: {others:?}");
                }
            }
        }
    }
}
