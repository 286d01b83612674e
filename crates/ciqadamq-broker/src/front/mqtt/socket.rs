//! Moves bytes between the stream and the protocol machine.

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use ciqadamq_core::PayloadReader;
use ciqadamq_gate::transfer::{Parts, Wire};
use ciqadamq_gate::{CloseReason, Stream};
use ciqadamq_memory_pool::UNCOUNTED_UPLOAD_BYTES;
use ciqadamq_protocol::code::PACKET_TOO_LARGE;
use ciqadamq_protocol::{Config, Connection, Millis, Outgoing, TooLarge};
use rmqtt::types::Reason;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// This much input restarts the Keep Alive, because a client cannot ping in the middle of a long packet. A client that
/// only drips bytes still times out.
const ALIVE_BYTES: u64 = 1024;
/// The longest wait for the last bytes to be written, and then for the client to close.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
/// Limits the sockets that wait for their client to close. Further ones are closed at once.
static LINGERING: Semaphore = Semaphore::const_new(1024);

/// The source of a payload that is not copied.
pub(super) enum Body {
    Shared(Bytes),
    Stored(Box<dyn PayloadReader>),
}

pub(super) struct Socket {
    pub(super) mqtt: Connection,
    /// Its clock is that of the protocol machine.
    pub(super) wire: Wire,
    /// The output that precedes the protocol machine's.
    parts: Parts,
    last_read: Millis,
    /// A write has failed. Reading goes on, because a DISCONNECT may have arrived before the client closed.
    is_broken: bool,
}

impl Socket {
    pub(super) fn new(stream: Stream, first_bytes: &[u8], config: Config) -> Self {
        let mut mqtt = Connection::new(config);
        mqtt.receive(first_bytes, 0);
        Self { mqtt, wire: Wire::new(stream), parts: Parts::default(), last_read: 0, is_broken: false }
    }

    pub(super) fn now(&self) -> Millis {
        self.wire.now()
    }

    /// Converts a time of the protocol machine's clock.
    pub(super) fn instant(&self, at: Millis) -> Instant {
        self.wire.opened() + Duration::from_millis(at)
    }

    /// When the latest input arrived.
    pub(super) fn last_read(&self) -> Millis {
        self.last_read
    }

    /// Reads once into the protocol machine.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Box<Reason>>> {
        let steps_before = self.wire.read_bytes() / ALIVE_BYTES;
        let read = ready!(self.wire.poll_read(cx, |bytes, now| {
            self.last_read = now;
            self.mqtt.receive(bytes, now);
        }));
        if self.wire.read_bytes() / ALIVE_BYTES > steps_before {
            self.mqtt.touch(self.last_read);
        }
        if self.mqtt.input_bytes() > UNCOUNTED_UPLOAD_BYTES {
            self.wire.note_large_input();
        }
        Poll::Ready(match read {
            Ok(0) => Err(Reason::ConnectRemoteClose.into()),
            Ok(_) => Ok(()),
            Err(_) => Err(Reason::ConnectReadWriteError.into()),
        })
    }

    /// Whether the kernel has input that tokio may not have reported yet.
    pub(super) fn has_unread_input(&self) -> bool {
        self.wire.stream.unread_bytes().is_some_and(|bytes| bytes > 0)
    }

    /// Sends a PUBLISH without copying its payload. `body` must have the bytes of the message's payload.
    pub(super) fn publish_from(&mut self, outgoing: Outgoing<'_>, body: Body) -> Result<(), TooLarge> {
        if self.mqtt.publish_without_payload(outgoing)? {
            self.parts.push_copy(self.mqtt.output());
            self.mqtt.consume(self.mqtt.output().len());
            match body {
                Body::Shared(payload) => self.parts.push_shared(payload),
                Body::Stored(reader) => self.parts.push_stored(reader, usize::MAX, |_, _| ()),
            }
        }
        Ok(())
    }

    /// Writes as much output as the socket takes.
    #[inline]
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) {
        // A full socket may still have to flush what it has taken.
        if self.output_bytes() == 0 && !self.wire.is_full() {
            return;
        }
        if self.is_broken || matches!(self.poll_write(cx), Poll::Ready(Err(_))) {
            self.discard_output();
        }
    }

    /// The number of unwritten bytes.
    pub(super) fn output_bytes(&self) -> usize {
        self.parts.len() + self.mqtt.output().len()
    }

    /// The memory of the input and the output, and of the kernel's send queue if that is full. Shared payloads do not
    /// count.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.mqtt.buffer_bytes() + self.parts.copied_bytes() + self.wire.kernel_bytes()
    }

    /// Frees the output of a full socket, here and in the kernel. A DISCONNECT would not reach the client in time.
    pub(super) fn abandon_if_full(&mut self) {
        if self.wire.is_full() {
            self.wire.abandon();
            self.discard_output();
        }
    }

    pub(super) fn is_writable(&self) -> bool {
        !self.is_broken && !self.wire.is_full()
    }

    pub(super) fn restart_keep_alive(&mut self) {
        self.mqtt.touch(self.now());
    }

    pub(super) fn stall_deadline(&self, timeout: impl FnOnce() -> Duration) -> Option<Instant> {
        let since = self.wire.stalled_since()?;
        let timeout = timeout();
        (!timeout.is_zero()).then(|| since + timeout)
    }

    /// Sends the remaining output, with a DISCONNECT or refusing CONNACK for `code`, and closes the sending side.
    pub(super) async fn close(&mut self, code: Option<u8>, reason_string: Option<&str>) {
        if self.is_broken {
            return;
        }
        if let Some(code) = code {
            self.mqtt.close_with_reason(code, reason_string);
            if code == PACKET_TOO_LARGE {
                self.wire.stream.set_close_reason(CloseReason::PacketTooLarge);
            }
        }
        let closing = async {
            poll_fn(|cx| self.poll_write(cx)).await?;
            self.wire.stream.shutdown().await
        };
        self.is_broken = !matches!(timeout(CLOSE_WAIT, closing).await, Ok(Ok(())));
    }

    /// Waits for the client to close. Closing with unread input resets the connection, which may destroy the last packet.
    ///
    /// Returns whether the client has closed its side in time, and without a reset.
    pub(super) async fn linger(mut self) -> bool {
        if self.is_broken {
            return false;
        }
        let Ok(_permit) = LINGERING.try_acquire() else { return false };
        let mut sink = tokio::io::sink();
        matches!(timeout(CLOSE_WAIT, tokio::io::copy(&mut self.wire.stream, &mut sink)).await, Ok(Ok(_)))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut rest = self.mqtt.output();
        let result = self.wire.poll_write(cx, &mut self.parts, &mut rest);
        let written = self.mqtt.output().len() - rest.len();
        if written > 0 {
            self.mqtt.consume(written);
        }
        result
    }

    /// Drops the output, now and at each later flush.
    fn discard_output(&mut self) {
        self.is_broken = true;
        self.parts = Parts::default();
        self.mqtt.consume(self.mqtt.output().len());
    }
}
