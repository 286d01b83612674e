//! The state machine of one connection.

use std::num::{NonZeroU16, NonZeroU32};

use crate::aliases::Aliases;
use crate::buffer::Buffer;
use crate::decode::{self, Header};
use crate::encode::{Payload, Writer};
use crate::inflight::{Awaiting, Inbound, Outbound};
use crate::server_aliases::ServerAliases;
use crate::wire::{Version, first_byte};
use crate::{Accept, Batch, Connect, Event, Outgoing, QoS, TooLarge, Violation, code, connack};

/// Milliseconds on the driver's monotonic clock.
pub type Millis = u64;

/// The server's limits.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The largest packet accepted, in bytes. In MQTT 3 the fixed header does not count.
    pub max_packet_size: u32,
    /// The most QoS 1 and QoS 2 exchanges open at once in each direction.
    pub receive_max: NonZeroU16,
    /// The highest Topic Alias that the client may set. 0 disables aliases.
    pub topic_alias_max: u16,
    /// A longer list of User Properties is cut to this length plus one, so the driver can detect and refuse it.
    pub user_properties_max: usize,
}

/// The server side of one MQTT connection.
///
/// The methods that send a packet write it only between [`accept`](Self::accept) and [`close`](Self::close). They
/// keep working after a DISCONNECT or a [`Violation`], so the driver can send outstanding acknowledgements.
pub struct Connection {
    config: Config,
    is_v311_lenient: bool,
    reading: Reading,
    writing: Writing,
    requested: Requested,
    input: Buffer,
    writer: Writer,
    inbound: Inbound,
    outbound: Outbound,
    aliases: Aliases,
    last_input: Millis,
    last_packet: Millis,
    failure_code: Option<u8>,
    /// Whether a PUBCOMP may be the response to [`Self::release_stale`].
    has_released_stale: bool,
    has_completed_stale: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    Connect,
    /// Paused until the driver accepts or refuses the CONNECT.
    Login,
    /// The driver accepted, but the client cannot receive the CONNACK. The next poll reports this.
    ConnackTooLarge,
    Packets(Version),
    /// The client sent DISCONNECT.
    Disconnected,
    Stopped,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    Connack,
    Packets,
    Closed,
}

/// Values from the client's CONNECT.
#[derive(Clone, Copy, Default)]
pub(crate) struct Requested {
    pub keep_alive_secs: u16,
    pub session_expiry_secs: u32,
    pub receive_max: Option<NonZeroU16>,
    pub topic_alias_max: u16,
    /// The server has replaced `keep_alive_secs`.
    pub is_keep_alive_limited: bool,
    /// An acknowledgement may have a Reason String.
    pub wants_problem_info: bool,
}

impl Connection {
    /// Creates a connection that expects CONNECT.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            is_v311_lenient: false,
            reading: Reading::Connect,
            writing: Writing::Connack,
            requested: Requested::default(),
            input: Buffer::default(),
            writer: Writer::new(),
            inbound: Inbound::default(),
            outbound: Outbound::default(),
            aliases: Aliases::default(),
            last_input: 0,
            last_packet: 0,
            failure_code: None,
            has_released_stale: false,
            has_completed_stale: false,
        }
    }

    /// Makes MQTT 3.1.1 ignore reserved flags and accept empty filter lists, as MQTT 3.1 does. RabbitMQ accepts such
    /// packets. The fixed header of CONNECT must still be exact. Call this before the first poll.
    pub fn set_lenient_v311(&mut self, is_lenient: bool) {
        self.is_v311_lenient = is_lenient;
    }

    /// Limits the Keep Alive. 0 means no limit. Call this between CONNECT and [`accept`](Self::accept).
    ///
    /// An MQTT 5 client is told the limit with Server Keep Alive. An MQTT 3 client cannot be told, so its Keep Alive is
    /// replaced only if it is 0.
    pub fn limit_keep_alive(&mut self, secs_max: u16) {
        let requested = self.requested.keep_alive_secs;
        if secs_max > 0 && (requested == 0 || requested > secs_max && self.writer.is_v5()) {
            self.requested.keep_alive_secs = secs_max;
            self.requested.is_keep_alive_limited = true;
        }
    }

    /// Sends up to `max` Topic Aliases, or as many as the client takes. Call this between CONNECT and the first PUBLISH.
    pub fn send_topic_aliases(&mut self, max: u16) {
        self.writer.aliases = ServerAliases::new(max.min(self.requested.topic_alias_max));
    }

    /// Appends input.
    ///
    /// Call this only after [`poll_event`](Self::poll_event) returned `Ok(None)`, and at most once while a CONNECT
    /// awaits its response. The buffer then holds at most one packet plus `bytes`.
    pub fn receive(&mut self, bytes: &[u8], now: Millis) {
        if matches!(self.reading, Reading::Disconnected | Reading::Stopped) {
            return;
        }
        // An invalid header is ignored here, because `poll_event` reports it.
        let header = Header::parse(self.input.pending()).ok().flatten();
        self.input.append(bytes, header.map_or(0, Header::packet_len));
        self.last_input = now;
    }

    /// Whether input is buffered that has not been decoded.
    pub fn has_input(&self) -> bool {
        !self.input.pending().is_empty()
    }

    /// The number of buffered input bytes that have not been decoded.
    #[inline]
    pub fn input_bytes(&self) -> usize {
        self.input.pending().len()
    }

    /// Whether the buffered input starts with a PUBLISH, which may be incomplete.
    pub fn is_publish_next(&self) -> bool {
        self.input.pending().first().is_some_and(|first| first & 0xF0 == first_byte::PUBLISH)
    }

    /// The memory of the input and output buffers. It is 0 while both are empty.
    pub fn buffer_bytes(&self) -> usize {
        self.input.capacity() + self.writer.buffer.capacity()
    }

    /// Decodes the next packet.
    ///
    /// Returns `Ok(None)` if more input is needed, between CONNECT and [`accept`](Self::accept), and always after a
    /// DISCONNECT, a violation or [`close`](Self::close).
    ///
    /// # Errors
    /// A violation writes nothing. Send any outstanding acknowledgements, then call `close(violation.code)`.
    pub fn poll_event(&mut self) -> Result<Option<Event>, Violation> {
        let result = match self.reading {
            Reading::Connect => self.read_connect(),
            Reading::Packets(version) => self.read_packet(version),
            Reading::ConnackTooLarge => {
                Err(Violation::new(code::IMPLEMENTATION_SPECIFIC_ERROR, "CONNACK is too large for the client"))
            }
            Reading::Login | Reading::Disconnected | Reading::Stopped => Ok(None),
        };
        match result {
            Ok(Some(_)) => self.touch(self.last_input),
            Ok(None) => self.input.compact(),
            Err(_) => self.stop_reading(Reading::Stopped),
        }
        result
    }

    /// Takes the first PINGREQ out of the input, ahead of the packets before it, and returns whether there was one. Respond
    /// with `pong`. A driver that is busy with an earlier packet can thus keep its client from timing out.
    pub fn take_ping(&mut self) -> bool {
        const PING: [u8; 2] = [first_byte::PINGREQ, 0];

        let mut at = 0;
        while let Some(rest) = self.input.pending().get(at..) {
            if rest.starts_with(&PING) {
                self.input.remove(at..at + PING.len());
                self.touch(self.last_input);
                return true;
            }
            let Ok(Some(header)) = Header::parse(rest) else { break };
            at += header.packet_len();
        }
        false
    }

    /// The Reason Code of the latest event, if that was a failure.
    pub fn failure_code(&self) -> Option<u8> {
        self.failure_code
    }

    /// Sends a successful CONNACK and starts the Keep Alive. Does nothing unless a CONNECT awaits its response.
    ///
    /// Poll afterwards: packets may have arrived with the CONNECT, and a Maximum Packet Size that is too small for the
    /// CONNACK is reported as a violation.
    pub fn accept(&mut self, accept: Accept, now: Millis) {
        let (Reading::Login, Some(version)) = (self.reading, self.writer.version) else { return };
        match connack::accept(&mut self.writer, accept, &self.config, self.requested) {
            Ok(()) => (self.reading, self.writing) = (Reading::Packets(version), Writing::Packets),
            Err(TooLarge) => self.reading = Reading::ConnackTooLarge,
        }
        self.touch(now);
    }

    /// Ends the connection with an MQTT 5 Reason Code. Later calls do nothing.
    ///
    /// Before [`accept`](Self::accept) this sends a refusing CONNACK if the client's version has one for `code`.
    /// Afterwards it sends DISCONNECT to an MQTT 5 client that has not sent its own. A code that the packet cannot
    /// carry becomes 0x80, except that 0x8B becomes 0x88 in CONNACK.
    pub fn close(&mut self, code: u8) {
        self.close_with_reason(code, None);
    }

    /// Like [`close`](Self::close), with a Reason String for DISCONNECT. The string is left out if the client has no room for it.
    pub fn close_with_reason(&mut self, code: u8, reason: Option<&str>) {
        match self.writing {
            Writing::Connack => connack::refuse(&mut self.writer, code),
            Writing::Packets if self.reading != Reading::Disconnected => self.writer.disconnect(code, reason),
            Writing::Packets | Writing::Closed => {}
        }
        self.writing = Writing::Closed;
        self.stop_reading(Reading::Stopped);
    }

    /// Sends PUBACK or PUBREC. A failure code frees a QoS 2 identifier, also in MQTT 3, which does not send the code.
    pub fn acknowledge(&mut self, packet_id: NonZeroU16, qos: QoS, code: u8) {
        self.acknowledge_with_reason(packet_id, qos, code, None);
    }

    /// Like [`acknowledge`](Self::acknowledge), with a Reason String. The string is left out for a client that wants
    /// none or has no room for it.
    pub fn acknowledge_with_reason(&mut self, packet_id: NonZeroU16, qos: QoS, code: u8, reason: Option<&str>) {
        let reason = reason.filter(|_| self.requested.wants_problem_info);
        match qos {
            QoS::AtMostOnce => {}
            QoS::AtLeastOnce => {
                self.inbound.acknowledge();
                self.send(|writer| writer.ack_with_reason(first_byte::PUBACK, packet_id, code, reason));
            }
            QoS::ExactlyOnce => {
                if code::is_failure(code) {
                    self.inbound.release(packet_id);
                }
                self.send(|writer| writer.ack_with_reason(first_byte::PUBREC, packet_id, code, reason));
            }
        }
    }

    /// Sends PUBCOMP, with 0x92 unless the identifier was `found`.
    pub fn complete(&mut self, packet_id: NonZeroU16, found: bool) {
        let code = if found { code::SUCCESS } else { code::PACKET_IDENTIFIER_NOT_FOUND };
        self.send(|writer| writer.ack(first_byte::PUBCOMP, packet_id, code));
    }

    /// Sends SUBACK with one MQTT 5 code per filter. MQTT 3 gets 0x80 for every failure.
    pub fn suback(&mut self, packet_id: NonZeroU16, codes: &[u8]) {
        self.send(|writer| writer.filter_ack(first_byte::SUBACK, packet_id, codes));
    }

    /// Sends UNSUBACK with one MQTT 5 code per filter. MQTT 3 gets no codes.
    pub fn unsuback(&mut self, packet_id: NonZeroU16, codes: &[u8]) {
        self.send(|writer| writer.filter_ack(first_byte::UNSUBACK, packet_id, codes));
    }

    /// Sends PINGRESP.
    pub fn pong(&mut self) {
        self.send(|writer| writer.control(first_byte::PINGRESP, &[]));
    }

    /// The number of QoS 1 and QoS 2 messages that may be published now (§4.9).
    pub fn send_quota(&self) -> usize {
        let window = self.requested.receive_max.unwrap_or(NonZeroU16::MAX).min(self.config.receive_max);
        usize::from(window.get()).saturating_sub(self.outbound.len())
    }

    /// Sends PUBLISH. At QoS 1 and 2, check [`send_quota`](Self::send_quota) first and use an identifier that is free.
    ///
    /// # Errors
    /// If the packet is too large for the client, nothing is written and no exchange is opened.
    ///
    /// # Panics
    /// If a QoS 1 or QoS 2 delivery has no Packet Identifier.
    pub fn publish(&mut self, outgoing: Outgoing<'_>) -> Result<(), TooLarge> {
        self.write_publish(outgoing, Payload::Copied)
    }

    /// Like [`publish`](Self::publish), but leaves the payload out of the output, so that many connections can share it.
    ///
    /// If this returns `true`, the driver must write the present output, then the payload, and then any later output. It
    /// returns `false` if the connection sends no packets.
    ///
    /// # Errors
    /// As for `publish`.
    ///
    /// # Panics
    /// As for `publish`.
    pub fn publish_without_payload(&mut self, outgoing: Outgoing<'_>) -> Result<bool, TooLarge> {
        self.write_publish(outgoing, Payload::Omitted)?;
        Ok(self.writing == Writing::Packets)
    }

    /// An empty batch for this client. `None` if the connection sends no packets, or if it gives Topic Aliases, because
    /// each packet then depends on the earlier ones.
    pub fn batch(&self) -> Option<Batch> {
        let Writer { version, max_packet_size, ref aliases, .. } = self.writer;
        let is_possible = self.writing == Writing::Packets && aliases.is_none();
        version.filter(|_| is_possible).map(|version| Batch { buffer: Buffer::default(), version, max_packet_size })
    }

    /// Sends the packets of a batch that this connection has made.
    pub fn append(&mut self, batch: Batch) {
        self.send(|writer| writer.buffer.extend(batch.buffer));
    }

    fn write_publish(&mut self, outgoing: Outgoing<'_>, payload: Payload) -> Result<(), TooLarge> {
        if self.writing != Writing::Packets {
            return Ok(());
        }
        let next = match outgoing.qos {
            QoS::AtMostOnce => {
                return self.writer.publish(&Outgoing { dup: false, packet_id: None, ..outgoing }, payload);
            }
            QoS::AtLeastOnce => Awaiting::Puback,
            QoS::ExactlyOnce => Awaiting::Pubrec,
        };
        let packet_id = outgoing.packet_id.expect("a QoS 1 or QoS 2 delivery needs a packet identifier");
        self.writer.publish(&outgoing, payload)?;
        self.outbound.set(packet_id, next);
        Ok(())
    }

    /// Sends PUBREL. An exchange from an earlier connection is opened and counts against the quota, even if that is 0.
    pub fn release(&mut self, packet_id: NonZeroU16) {
        if self.writing == Writing::Packets {
            self.outbound.set(packet_id, Awaiting::Pubcomp);
            self.writer.ack(first_byte::PUBREL, packet_id, code::SUCCESS);
        }
    }

    /// Sends PUBREL with 0x92, for an identifier that the session does not know. Opens no exchange; one that is
    /// already open ends with the client's PUBCOMP.
    pub fn release_unknown(&mut self, packet_id: NonZeroU16) {
        self.outbound.released(packet_id);
        self.send(|writer| writer.ack(first_byte::PUBREL, packet_id, code::PACKET_IDENTIFIER_NOT_FOUND));
    }

    /// Sends PUBREL for an unused identifier, in case the client still holds it. Opens no exchange, so a PUBLISH with the
    /// identifier may follow at once. From now on, a PUBCOMP that no exchange awaits causes no event.
    pub fn release_stale(&mut self, packet_id: NonZeroU16) {
        self.has_released_stale = true;
        self.send(|writer| writer.ack(first_byte::PUBREL, packet_id, code::SUCCESS));
    }

    /// Whether [`Self::release_stale`] was called, and the client has never responded to that.
    pub fn has_ignored_stale_releases(&self) -> bool {
        self.has_released_stale && !self.has_completed_stale
    }

    /// The bytes to write to the socket. The driver limits their number by pausing reads and deliveries.
    pub fn output(&self) -> &[u8] {
        self.writer.buffer.pending()
    }

    /// Makes room for `bytes` of output at once, which saves moving it while a batch is written.
    pub fn reserve_output(&mut self, bytes: usize) {
        self.writer.buffer.reserve(bytes);
    }

    /// Removes the first `written` bytes of the output, and frees the buffer once it is empty.
    pub fn consume(&mut self, written: usize) {
        self.writer.buffer.consume(written);
    }

    /// The time at which to close a silent connection: 1.5 times the Keep Alive after the last complete packet.
    ///
    /// `None` for a Keep Alive of 0, before [`accept`](Self::accept) and after [`close`](Self::close).
    pub fn keep_alive_deadline(&self) -> Option<Millis> {
        let timeout = Millis::from(self.requested.keep_alive_secs) * 1500;
        (timeout > 0 && self.writing == Writing::Packets).then(|| self.last_packet.saturating_add(timeout))
    }

    /// Restarts the Keep Alive, for example while a long packet arrives, or after the driver has paused reading.
    pub fn touch(&mut self, now: Millis) {
        self.last_packet = self.last_packet.max(now);
    }

    fn read_connect(&mut self) -> Result<Option<Event>, Violation> {
        let first =
            decode::first_packet(self.input.pending(), &self.config, self.is_v311_lenient).map_err(|refusal| {
                self.writer.version = refusal.version;
                refusal.violation
            })?;
        let Some(decode::FirstPacket { connect, version, bridge, len }) = first else { return Ok(None) };
        self.input.consume(len);
        self.input.compact();
        self.reading = Reading::Login;
        self.writer.version = Some(version);
        match &connect {
            Connect::V3(connect) => self.requested.keep_alive_secs = connect.keep_alive,
            Connect::V5(connect) => {
                self.writer.max_packet_size = connect.max_packet_size.map_or(u32::MAX, NonZeroU32::get);
                self.requested = Requested {
                    keep_alive_secs: connect.keep_alive,
                    session_expiry_secs: connect.session_expiry_interval_secs,
                    receive_max: connect.receive_max,
                    topic_alias_max: connect.topic_alias_max,
                    is_keep_alive_limited: false,
                    wants_problem_info: connect.request_problem_info,
                };
            }
        }
        Ok(Some(Event::Connect { connect, bridge }))
    }

    fn read_packet(&mut self, version: Version) -> Result<Option<Event>, Violation> {
        let mut event = loop {
            let packet = decode::packet(self.input.pending(), version, &self.config, self.is_v311_lenient)?;
            let Some(decode::Packet { event, len, failure_code }) = packet else { return Ok(None) };
            self.failure_code = failure_code;
            self.input.consume(len);
            match event {
                Event::Completed(packet_id) if self.has_released_stale && !self.outbound.awaits_pubcomp(packet_id) => {
                    self.has_completed_stale = true;
                    self.touch(self.last_input);
                }
                event => break event,
            }
        };
        match event {
            Event::Publish(mut message) => {
                self.aliases.resolve(&mut message, &self.config)?;
                event = self.inbound.admit(message, version, self.config.receive_max)?;
            }
            Event::Release { packet_id, ref mut known } => *known = self.inbound.release(packet_id),
            Event::Acknowledged(packet_id) => self.outbound.finish(packet_id, Awaiting::Puback)?,
            Event::Received(packet_id) => self.outbound.received(packet_id)?,
            Event::Rejected(packet_id) => self.outbound.finish(packet_id, Awaiting::Pubrec)?,
            Event::Completed(packet_id) => self.outbound.finish(packet_id, Awaiting::Pubcomp)?,
            Event::Disconnect { ref packet, .. } => {
                let expiry_secs = packet.as_ref().and_then(|packet| packet.session_expiry_interval_secs);
                if self.requested.session_expiry_secs == 0 && expiry_secs.is_some_and(|secs| secs > 0) {
                    return Err(Violation::protocol("DISCONNECT sets a session expiry but CONNECT had none"));
                }
                self.stop_reading(Reading::Disconnected);
            }
            _ => {}
        }
        Ok(Some(event))
    }

    fn stop_reading(&mut self, state: Reading) {
        self.reading = state;
        self.input = Buffer::default();
        self.aliases = Aliases::default();
    }

    fn send(&mut self, write: impl FnOnce(&mut Writer)) {
        if self.writing == Writing::Packets {
            write(&mut self.writer);
        }
    }
}
