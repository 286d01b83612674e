//! Splits the input into frames of a limited size, and encodes the output.

use std::ops::Range;

use amq_protocol::frame::{AMQPFrame, AMQPFrameError, FRAME_HEADER_SIZE, FRAME_OVERHEAD, gen_frame, parse_frame};
use amq_protocol::protocol::constants::{FRAME_BODY, FRAME_END, FRAME_HEADER, FRAME_METHOD};
use amq_protocol::protocol::{AMQPClass, AMQPHardError, basic};
use ciqadamq_core::PayloadReader;
use ciqadamq_gate::transfer::Parts;

use super::properties::{mask, mask_properties};
use super::{Code, Exception};

pub(super) const PROTOCOL_HEADER: &[u8] = b"AMQP\x00\x00\x09\x01";
/// The largest frame before `connection.tune-ok` has set the limit.
const FIRST_FRAME_MAX: usize = 16 * 1024;
/// The class, the weight and the body size precede the properties of a content header.
const CONTENT_HEADER_BYTES: usize = 12;
/// An empty buffer keeps this much memory.
const IDLE_CAPACITY: usize = 8 * 1024;

pub(super) enum Frame {
    ProtocolHeader,
    Method(u16, AMQPClass),
    /// A `basic.publish` whose routing key is not UTF-8, with the bytes of that key.
    BinaryPublish(u16, basic::Publish, Vec<u8>),
    Header(u16, Box<ContentHeader>),
    Body(u16, Vec<u8>),
    Heartbeat,
}

pub(super) struct ContentHeader {
    pub(super) body_bytes: u64,
    pub(super) properties: basic::AMQPProperties,
    /// The properties as they arrived.
    pub(super) encoded: Vec<u8>,
}

/// The method that an error is about.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MethodId {
    pub(super) class: u16,
    pub(super) method: u16,
}

impl MethodId {
    pub(super) const PUBLISH: Self = Self { class: 60, method: 40 };
    pub(super) const RETURN: Self = Self { class: 60, method: 50 };
    pub(super) const DELIVER: Self = Self { class: 60, method: 60 };
    pub(super) const GET_OK: Self = Self { class: 60, method: 71 };

    fn to_bytes(self) -> [u8; 4] {
        (u32::from(self.class) << 16 | u32::from(self.method)).to_be_bytes()
    }

    pub(super) fn of(method: &AMQPClass) -> Self {
        Self { class: method.get_amqp_class_id(), method: method.get_amqp_method_id() }
    }
}

impl Frame {
    /// The frame's channel and method.
    pub(super) fn origin(&self) -> (u16, MethodId) {
        match self {
            Self::Method(channel, method) => (*channel, MethodId::of(method)),
            Self::BinaryPublish(channel, ..) | Self::Header(channel, _) | Self::Body(channel, _) => {
                (*channel, MethodId::PUBLISH)
            }
            Self::ProtocolHeader | Self::Heartbeat => (0, MethodId::default()),
        }
    }
}

pub(super) struct Input {
    bytes: Vec<u8>,
    /// The start of the next frame.
    at: usize,
    pub(super) frame_max: usize,
}

impl Default for Input {
    fn default() -> Self {
        Self { bytes: Vec::new(), at: 0, frame_max: FIRST_FRAME_MAX }
    }
}

impl Input {
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.bytes.drain(..std::mem::take(&mut self.at));
        self.bytes.extend_from_slice(bytes);
    }

    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Decodes the next frame. After an error the rest of the input is dropped, because the start of the next frame is
    /// unknown.
    pub(super) fn next_frame(&mut self, is_first: bool) -> Result<Option<Frame>, Exception> {
        let rest = &self.bytes[self.at..];
        let next = if is_first { protocol_header(rest) } else { frame(rest, self.frame_max) };
        let Some((frame, len)) = next.inspect_err(|_| self.at = self.bytes.len())? else { return Ok(None) };
        self.at += len;
        if self.at == self.bytes.len() {
            self.at = 0;
            self.bytes.clear();
            self.bytes.shrink_to(IDLE_CAPACITY);
        }
        Ok(Some(frame))
    }
}

fn protocol_header(bytes: &[u8]) -> Result<Option<(Frame, usize)>, Exception> {
    match () {
        () if bytes.starts_with(PROTOCOL_HEADER) => Ok(Some((Frame::ProtocolHeader, PROTOCOL_HEADER.len()))),
        () if PROTOCOL_HEADER.starts_with(bytes) => Ok(None),
        () => Err(Code::FrameError.with("the client does not speak AMQP 0-9-1")),
    }
}

fn frame(bytes: &[u8], frame_max: usize) -> Result<Option<(Frame, usize)>, Exception> {
    let Some(&[kind, high, low, a, b, c, d]) = bytes.first_chunk::<FRAME_HEADER_SIZE>() else { return Ok(None) };
    let payload_len = u32::from_be_bytes([a, b, c, d]) as usize;
    // Only the payload is compared, because some clients leave the frame's overhead out of the limit, and RabbitMQ lets
    // them.
    if payload_len > frame_max {
        return Err(Code::FrameError.with(format!("a frame of {payload_len} bytes exceeds frame_max, {frame_max}")));
    }
    let Some(bytes) = bytes.get(..payload_len + FRAME_OVERHEAD) else { return Ok(None) };
    let payload = &bytes[FRAME_HEADER_SIZE..][..payload_len];
    let malformed = || Code::FrameError.with("a frame is malformed");
    if kind == FRAME_BODY && bytes.ends_with(&[FRAME_END]) {
        // A body frame bypasses the parser, which would copy it byte by byte.
        return Ok(Some((Frame::Body(u16::from_be_bytes([high, low]), payload.into()), bytes.len())));
    }
    let (parsed, is_masked) = match parse_frame(bytes) {
        Ok((_, parsed)) => (parsed, false),
        Err(_) => (parse_masked(kind, bytes).ok_or_else(malformed)?, true),
    };
    parsed.validate().map_err(misplaced)?;
    // The parser accepts a NUL in a name or key, but the encoder refuses it. Refuse it here, because names and keys are
    // sent on, also to other clients.
    if matches!(parsed, AMQPFrame::Method(..)) && parsed.serialized_len().is_err() {
        return Err(Code::FrameError.with("a name or a key contains NUL"));
    }
    let frame = match parsed {
        // The parser drops `prefetch_size`, so read it from the four bytes after the method's id.
        AMQPFrame::Method(_, AMQPClass::Basic(basic::AMQPMethod::Qos(_))) if payload[4..8] != [0; 4] => {
            return Err(Exception::unsupported("limits by prefetch_size"));
        }
        AMQPFrame::Method(channel, AMQPClass::Basic(basic::AMQPMethod::Publish(publish))) if is_masked => {
            let key = routing_key(payload).ok_or_else(malformed)?;
            Frame::BinaryPublish(channel, publish, payload[key].into())
        }
        AMQPFrame::Method(channel, method) => Frame::Method(channel, method),
        AMQPFrame::Header(channel, header) => {
            let encoded = payload[CONTENT_HEADER_BYTES..].into();
            let header = ContentHeader { body_bytes: header.body_size, properties: header.properties, encoded };
            Frame::Header(channel, Box::new(header))
        }
        AMQPFrame::Heartbeat => Frame::Heartbeat,
        _ => return Err(malformed()),
    };
    Ok(Some((frame, bytes.len())))
}

/// Parses a frame of a message whose routing key or properties are not UTF-8.
fn parse_masked(kind: u8, bytes: &[u8]) -> Option<AMQPFrame> {
    let mut masked = bytes.to_vec();
    let payload = masked.get_mut(FRAME_HEADER_SIZE..bytes.len() - 1)?;
    match kind {
        FRAME_HEADER => mask_properties(payload.get_mut(CONTENT_HEADER_BYTES..)?)?,
        FRAME_METHOD => {
            let key = routing_key(payload)?;
            mask(&mut payload[key]);
        }
        _ => return None,
    }
    parse_frame(masked.as_slice()).ok().map(|(_, parsed)| parsed)
}

/// The position of the routing key in the payload of a `basic.publish`.
fn routing_key(payload: &[u8]) -> Option<Range<usize>> {
    /// The exchange's name follows the method's id and a reserved field.
    const EXCHANGE_AT: usize = 6;
    let key_at = EXCHANGE_AT + 1 + usize::from(*payload.get(EXCHANGE_AT)?);
    let key = key_at + 1..key_at + 1 + usize::from(*payload.get(key_at)?);
    (payload.starts_with(&MethodId::PUBLISH.to_bytes()) && key.end <= payload.len()).then_some(key)
}

fn misplaced(error: AMQPFrameError) -> Exception {
    let code = match error.hard_error() {
        AMQPHardError::FRAMEERROR => Code::FrameError,
        AMQPHardError::CHANNELERROR => Code::ChannelError,
        _ => Code::CommandInvalid,
    };
    code.with(error.to_string())
}

pub(super) struct Output {
    /// The output that precedes `bytes`.
    parts: Parts,
    bytes: Vec<u8>,
    written: usize,
    pub(super) frame_max: usize,
}

impl Default for Output {
    fn default() -> Self {
        Self { parts: Parts::default(), bytes: Vec::new(), written: 0, frame_max: FIRST_FRAME_MAX }
    }
}

impl Output {
    pub(super) fn unwritten_bytes(&self) -> usize {
        self.parts.len() + self.bytes.len() - self.written
    }

    pub(super) fn capacity(&self) -> usize {
        self.parts.copied_bytes() + self.bytes.capacity()
    }

    pub(super) fn write_with<T>(&mut self, write: impl FnOnce(&mut Parts, &mut &[u8]) -> T) -> T {
        let mut rest = &self.bytes[self.written..];
        let result = write(&mut self.parts, &mut rest);
        self.written = self.bytes.len() - rest.len();
        if self.written >= self.bytes.len() / 2 {
            self.bytes.drain(..std::mem::take(&mut self.written));
        }
        if self.bytes.is_empty() {
            self.bytes.shrink_to(IDLE_CAPACITY);
        }
        result
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub(super) fn method(&mut self, channel: u16, method: AMQPClass) {
        self.frame(&AMQPFrame::Method(channel, method));
    }

    pub(super) fn frame(&mut self, frame: &AMQPFrame) {
        let encoded = gen_frame(frame)(Vec::with_capacity(64).into());
        debug_assert!(encoded.is_ok(), "only a method on the wrong channel cannot be encoded");
        self.raw(&encoded.map(|context| context.write).unwrap_or_default());
    }

    /// The largest encoded properties that fit into a frame. A content header cannot be split.
    pub(super) fn properties_max(&self) -> usize {
        self.frame_max - FRAME_OVERHEAD - CONTENT_HEADER_BYTES
    }

    /// Writes a method whose arguments are `before`, an exchange, a routing key and `after`. The key need not be UTF-8.
    pub(super) fn addressed(&mut self, channel: u16, method: MethodId, [before, exchange, key, after]: [&[u8]; 4]) {
        let lengths = [exchange, key].map(|text| [text.len() as u8]);
        self.frame_of(
            FRAME_METHOD,
            channel,
            &[&method.to_bytes(), before, &lengths[0], exchange, &lengths[1], key, after],
        );
    }

    /// Writes the content header and the body frames that follow a method.
    pub(super) fn content(&mut self, channel: u16, properties: &[u8], body: &[u8]) {
        self.content_header(channel, properties, body.len());
        for chunk in body.chunks(self.frame_max - FRAME_OVERHEAD) {
            self.frame_of(FRAME_BODY, channel, &[chunk]);
        }
    }

    /// Like [`Self::content`], for a body that is read as the socket takes it.
    pub(super) fn stored_content(&mut self, channel: u16, properties: &[u8], body: Box<dyn PayloadReader>) {
        self.content_header(channel, properties, body.remaining());
        let mut parts = std::mem::take(&mut self.parts);
        parts.push_stored(body, self.frame_max - FRAME_OVERHEAD, |parts, len| {
            self.frame_header(FRAME_BODY, channel, len);
            self.move_to(parts);
            // This byte reaches the parts with the next header, and therefore follows the frame's payload.
            self.raw(&[FRAME_END]);
        });
        self.move_to(&mut parts);
        self.parts = parts;
    }

    fn move_to(&mut self, parts: &mut Parts) {
        parts.push_copy(&self.bytes[std::mem::take(&mut self.written)..]);
        self.bytes.clear();
    }

    fn content_header(&mut self, channel: u16, properties: &[u8], body_len: usize) {
        let class = MethodId::PUBLISH.class.to_be_bytes();
        self.frame_of(FRAME_HEADER, channel, &[&class, &[0; 2], &(body_len as u64).to_be_bytes(), properties]);
    }

    fn frame_of(&mut self, kind: u8, channel: u16, fields: &[&[u8]]) {
        self.frame_header(kind, channel, fields.iter().map(|field| field.len()).sum());
        fields.iter().for_each(|field| self.raw(field));
        self.raw(&[FRAME_END]);
    }

    fn frame_header(&mut self, kind: u8, channel: u16, len: usize) {
        self.raw(&[kind]);
        self.raw(&channel.to_be_bytes());
        self.raw(&(len as u32).to_be_bytes());
    }
}
