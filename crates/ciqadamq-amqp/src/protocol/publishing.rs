//! Assembles published messages, and confirms or returns them.

use std::collections::BTreeMap;

use amq_protocol::protocol::{AMQPClass, basic};
use amq_protocol::types::ShortString;
use bytes::Bytes;
use ciqadamq_core::{ExchangeName, PublishOutcome, QueueError};

use super::frames::{ContentHeader, MethodId};
use super::properties::{Property, RawProperties};
use super::{Code, Connection, Event, Exception};

/// RabbitMQ routes a copy by each key in these headers. We refuse them.
pub(crate) const COPY_HEADERS: [&str; 2] = ["CC", "BCC"];
/// The reply code 312 and its text.
const NO_ROUTE: &[u8] = b"\x01\x38\x08NO_ROUTE";
/// Parsed properties can take this many times the memory of encoded ones.
const PARSED_SIZE_FACTOR: usize = 40;
/// Incomplete messages may take this much more than the largest body.
const PARTIAL_BYTES_MARGIN: usize = 16 << 20;

/// A complete message.
pub(crate) struct Published {
    pub(crate) exchange: ExchangeName,
    /// The routing key as bindings see it. Invalid UTF-8 in it is masked.
    pub(crate) key: String,
    /// The key as it arrived, if that is not UTF-8.
    pub(crate) binary_key: Option<Vec<u8>>,
    pub(crate) properties: basic::AMQPProperties,
    pub(crate) encoded_properties: Vec<u8>,
    pub(crate) body: Bytes,
    /// Whether the client waits for a confirmation.
    pub(crate) is_confirmed: bool,
    /// Whether it is the message of the last [`Event::Upload`].
    pub(crate) is_upload: bool,
}

/// A message whose frames are still arriving.
pub(super) struct Partial {
    exchange: ExchangeName,
    key: String,
    binary_key: Option<Vec<u8>>,
    is_mandatory: bool,
    is_upload: bool,
    header: Option<Box<ContentHeader>>,
    body: Vec<u8>,
    /// This message's part of [`Connection::partial_bytes`].
    charged: usize,
}

/// A message that has no outcome yet.
pub(super) struct Unconfirmed {
    channel: u16,
    channel_serial: u64,
    /// The delivery tag of the confirmation. `None` without `confirm.select`.
    tag: Option<u64>,
    /// A copy of a mandatory message, for `basic.return`.
    returned: Option<Box<Returned>>,
}

struct Returned {
    exchange: ExchangeName,
    key: Vec<u8>,
    properties: Vec<u8>,
    body: Bytes,
}

impl Connection {
    /// Refuses the message of the last [`Event::Publish`].
    pub(crate) fn refuse_publish(&mut self, exception: Exception) {
        if let Some(waiting) = self.unconfirmed.pop_back() {
            self.raise(waiting.channel, MethodId::PUBLISH, exception);
        }
    }

    /// The bytes of the last [`Event::Upload`] that have arrived. `None` once its message is complete or abandoned.
    pub(crate) fn uploaded_bytes(&self) -> Option<usize> {
        self.upload().map(|partial| partial.body.len())
    }

    /// Allocates the whole body of the upload, which saves the copies of a growing buffer. Call it only with a permit.
    pub(crate) fn allocate_upload(&mut self) {
        let channel = self.upload_channel.and_then(|id| self.channels.get_mut(&id));
        if let Some(Partial { header: Some(header), body, .. }) = channel.and_then(|one| one.partial.as_deref_mut()) {
            body.reserve_exact((header.body_bytes as usize).saturating_sub(body.len()));
        }
    }

    /// The memory of all incomplete messages.
    pub(crate) fn partial_bytes(&self) -> usize {
        self.partial_bytes
    }

    fn upload(&self) -> Option<&Partial> {
        self.channels.get(&self.upload_channel?)?.partial.as_deref().filter(|partial| partial.is_upload)
    }

    pub(super) fn begin_publish(
        &mut self,
        channel: u16,
        publish: basic::Publish,
        binary_key: Option<Vec<u8>>,
    ) -> Result<(), Exception> {
        if publish.immediate {
            return Err(Exception::unsupported("messages with the immediate flag"));
        }
        self.channel(channel)?.partial = Some(Box::new(Partial {
            exchange: ExchangeName::new(publish.exchange.as_str()),
            key: publish.routing_key.into(),
            binary_key,
            is_mandatory: publish.mandatory,
            is_upload: false,
            header: None,
            body: Vec::new(),
            charged: 0,
        }));
        Ok(())
    }

    pub(super) fn add_header(
        &mut self,
        channel: u16,
        mut header: Box<ContentHeader>,
    ) -> Result<Option<Event>, Exception> {
        let partial = self.take_partial(channel).filter(|partial| partial.header.is_none());
        let mut partial = partial.ok_or_else(|| Code::UnexpectedFrame.with("a content header is not expected"))?;
        self.check_header(&header)?;
        self.address_replies(channel, &mut header)?;
        partial.charged = header.encoded.len() * PARSED_SIZE_FACTOR;
        let body_bytes = header.body_bytes as usize;
        partial.header = Some(header);
        if body_bytes < self.config.upload_bytes_min || self.upload().is_some() {
            return self.continue_publish(channel, partial);
        }
        partial.is_upload = true;
        self.upload_channel = Some(channel);
        self.continue_publish(channel, partial).map(|_| Some(Event::Upload(body_bytes)))
    }

    /// Adds a body frame. Memory grows with the bytes that arrive, and not with the size that the header declares.
    pub(super) fn add_body(&mut self, channel: u16, bytes: Vec<u8>) -> Result<Option<Event>, Exception> {
        let partial = self.take_partial(channel).filter(|partial| partial.header.is_some());
        let mut partial = partial.ok_or_else(|| Code::UnexpectedFrame.with("a content body is not expected"))?;
        partial.charged += bytes.len();
        if partial.body.capacity() == 0 {
            partial.body = bytes;
        } else {
            partial.body.extend(bytes);
        }
        self.continue_publish(channel, partial)
    }

    pub(super) fn take_partial(&mut self, channel: u16) -> Option<Box<Partial>> {
        self.channels.get_mut(&channel)?.partial.take().inspect(|partial| self.partial_bytes -= partial.charged)
    }

    /// Takes the outcomes of the oldest messages. Consecutive confirmations on a channel share a frame.
    pub(super) fn confirm(&mut self, outcomes: &[PublishOutcome]) {
        let mut run: Option<(u16, basic::Ack)> = None;
        for outcome in outcomes {
            let Some(Unconfirmed { channel, channel_serial, tag, returned }) = self.unconfirmed.pop_front() else {
                break;
            };
            if self.channels.get(&channel).is_none_or(|current| current.serial != channel_serial) {
                continue;
            }
            let returned = returned.filter(|_| *outcome == PublishOutcome::Unroutable);
            let is_refused = *outcome == PublishOutcome::Refused;
            self.acknowledge(run.take_if(|(earlier, _)| *earlier != channel || is_refused || returned.is_some()));
            if let Some(returned) = returned {
                self.send_return(channel, &returned);
            }
            match tag {
                Some(delivery_tag) if is_refused => {
                    let nack = basic::Nack { delivery_tag, multiple: false, requeue: false };
                    self.output.method(channel, AMQPClass::Basic(basic::AMQPMethod::Nack(nack)));
                }
                Some(delivery_tag) => run = Some((channel, basic::Ack { delivery_tag, multiple: run.is_some() })),
                // Without confirms, only closing the channel can tell the client of the refusal.
                None if is_refused => {
                    let full =
                        Code::PreconditionFailed.with("a message was refused, because the store or a queue is full");
                    self.raise(channel, MethodId::PUBLISH, full);
                }
                None => {}
            }
        }
        self.acknowledge(run);
    }

    fn check_header(&self, ContentHeader { body_bytes, properties, .. }: &ContentHeader) -> Result<(), Exception> {
        let max = self.config.body_bytes_max;
        if *body_bytes > max as u64 {
            let text = format!("message size {body_bytes} is larger than mqtt.max_packet_size, {max}");
            return Err(Code::PreconditionFailed.with(text));
        }
        if properties.user_id().as_ref().is_some_and(|user| user.as_str() != self.username) {
            return Err(Code::PreconditionFailed.with("the property user_id is not the name of the connection's user"));
        }
        if properties.headers().as_ref().is_some_and(|all| COPY_HEADERS.iter().any(|name| all.contains_key(name))) {
            return Err(Exception::unsupported("the headers CC and BCC"));
        }
        Ok(())
    }

    fn continue_publish(&mut self, id: u16, mut partial: Box<Partial>) -> Result<Option<Event>, Exception> {
        let received = partial.body.len() as u64;
        let Some(header) = partial.header.take_if(|header| header.body_bytes <= received) else {
            self.partial_bytes += partial.charged;
            self.channel(id)?.partial = Some(partial);
            if self.partial_bytes > self.config.body_bytes_max + PARTIAL_BYTES_MARGIN {
                return Err(Code::ResourceError.with("too many large messages are incomplete"));
            }
            return Ok(None);
        };
        if header.body_bytes < received {
            return Err(Code::FrameError.with("a body is longer than its header says"));
        }
        let Partial { exchange, key, binary_key, is_mandatory, is_upload, body, .. } = *partial;
        let ContentHeader { properties, encoded, .. } = *header;
        let body = Bytes::from(body);
        let copy = || Returned {
            exchange: exchange.clone(),
            key: binary_key.clone().unwrap_or_else(|| key.clone().into()),
            properties: encoded.clone(),
            body: body.clone(),
        };
        let returned = is_mandatory.then(copy).map(Box::new);
        let channel = self.channel(id)?;
        channel.has_published = true;
        channel.published = channel.published.map(|count| count + 1);
        let waiting = Unconfirmed { channel: id, channel_serial: channel.serial, tag: channel.published, returned };
        let is_confirmed = waiting.tag.is_some();
        self.unconfirmed.push_back(waiting);
        let published = Published {
            exchange,
            key,
            binary_key,
            properties,
            encoded_properties: encoded,
            body,
            is_confirmed,
            is_upload,
        };
        Ok(Some(Event::Publish(Box::new(published))))
    }

    fn acknowledge(&mut self, run: Option<(u16, basic::Ack)>) {
        if let Some((channel, ack)) = run {
            self.output.method(channel, AMQPClass::Basic(basic::AMQPMethod::Ack(ack)));
        }
    }

    fn send_return(&mut self, channel: u16, returned: &Returned) {
        let exchange = returned.exchange.as_str().as_bytes();
        self.output.addressed(channel, MethodId::RETURN, [NO_ROUTE, exchange, &returned.key, &[]]);
        self.output.content(channel, &returned.properties, &returned.body);
    }
}

impl Published {
    /// Removes the headers whose names meet a condition, from both forms of the properties. Returns whether there was one.
    pub(crate) fn remove_headers(&mut self, is_removed: impl Fn(&str) -> bool) -> bool {
        let headers = self.properties.headers().as_ref().map(|all| all.inner());
        let is_affected = |all: &&BTreeMap<ShortString, _>| all.keys().any(|name| is_removed(name.as_str()));
        let Some(mut parsed) = headers.filter(is_affected).cloned() else { return false };
        parsed.retain(|name, _| !is_removed(name.as_str()));
        self.properties = std::mem::take(&mut self.properties).with_headers(parsed.into());
        let mut raw = RawProperties::split(&self.encoded_properties).unwrap_or_default();
        let headers = raw.headers_without(is_removed);
        raw.set(Property::Headers, Some(&headers));
        self.encoded_properties = raw.encode();
        true
    }

    /// The property `expiration`.
    pub(crate) fn expiry_millis(&self) -> Result<Option<u64>, QueueError> {
        let parsed = self.properties.expiration().as_ref().map(|millis| millis.as_str().parse()).transpose();
        parsed.map_err(|_| QueueError::Invalid("the property expiration must be a number of milliseconds".into()))
    }
}
