//! Moves bytes between the stream and the protocol machine.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ciqadamq_gate::{CloseReason, Stream};
use ciqadamq_protocol::code::PACKET_TOO_LARGE;
use ciqadamq_protocol::{Config, Connection, Millis};
use rmqtt::types::Reason;
use tokio::io::{AsyncRead as _, AsyncWrite as _, AsyncWriteExt as _, ReadBuf};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::front::mqtt::batching::Batching;

const READ_BYTES: usize = 32 * 1024;
/// The longest wait for the last bytes to be written, and then for the client to close.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
/// Limits the sockets that wait for their client to close. Further ones are closed at once.
static LINGERING: Semaphore = Semaphore::const_new(1024);

pub(super) struct Socket {
    pub(super) mqtt: Connection,
    stream: Stream,
    /// Zero on the protocol machine's clock.
    opened: Instant,
    last_read: Millis,
    read_bytes: u64,
    written_bytes: u64,
    batching: Batching,
    /// Set while the socket is full.
    stall: Option<Stall>,
    needs_flush: bool,
    /// A write has failed. Reading goes on, because a DISCONNECT may have arrived before the client closed.
    is_broken: bool,
}

struct Stall {
    since: Instant,
    /// The length of the kernel's send queue when the stall began.
    unsent_bytes: Option<usize>,
}

impl Socket {
    pub(super) fn new(stream: Stream, first_bytes: &[u8], config: Config) -> Self {
        let mut mqtt = Connection::new(config);
        mqtt.receive(first_bytes, 0);
        Self {
            mqtt,
            stream,
            opened: Instant::now(),
            last_read: 0,
            read_bytes: 0,
            written_bytes: 0,
            batching: Batching::default(),
            stall: None,
            needs_flush: false,
            is_broken: false,
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.opened.elapsed().as_millis() as u64
    }

    /// Converts a time of the protocol machine's clock.
    pub(super) fn instant(&self, at: Millis) -> Instant {
        self.opened + Duration::from_millis(at)
    }

    /// When the latest input arrived.
    pub(super) fn last_read(&self) -> Millis {
        self.last_read
    }

    /// The bytes of messages that the next write should hold.
    pub(super) fn begin_batch(&mut self, now: Millis) -> usize {
        self.batching.begin(now)
    }

    /// Fits the kernel's queue to the link, once a batch is in the output.
    pub(super) fn end_batch(&mut self) {
        let bytes = self.mqtt.output().len();
        if bytes > 0
            && let Some(limit) = self.batching.end(bytes)
        {
            // A failure is harmless: without the limit, responses only wait longer.
            self.stream.limit_unsent_bytes(limit).ok();
        }
    }

    /// Reads once into the protocol machine.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Box<Reason>>> {
        let mut buffer = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut buffer);
        Poll::Ready(match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer)) {
            Ok(()) if buffer.filled().is_empty() => Err(Reason::ConnectRemoteClose.into()),
            Ok(()) => {
                self.last_read = self.now();
                self.read_bytes += buffer.filled().len() as u64;
                self.mqtt.receive(buffer.filled(), self.last_read);
                Ok(())
            }
            Err(_) => Err(Reason::ConnectReadWriteError.into()),
        })
    }

    /// Whether the kernel has input that tokio may not have reported yet.
    pub(super) fn has_unread_input(&self) -> bool {
        self.stream.unread_bytes().is_some_and(|bytes| bytes > 0)
    }

    /// Writes as much output as the socket takes.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) {
        if !self.is_broken {
            match self.poll_write(cx) {
                Poll::Ready(outcome) => (self.stall, self.is_broken) = (None, outcome.is_err()),
                Poll::Pending if self.stall.is_none() => self.begin_stall(),
                Poll::Pending => {}
            }
        }
        if self.is_broken {
            self.mqtt.consume(self.mqtt.output().len());
        }
    }

    /// The memory of the input and the output, and of the kernel's send queue if that is full.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.mqtt.buffer_bytes() + self.stall.as_ref().and_then(|stall| stall.unsent_bytes).unwrap_or(0)
    }

    /// See [`ciqadamq_core::QueueConnection::report_buffers`].
    pub(super) fn transferred(&self) -> u64 {
        match self.stall {
            Some(_) => self.written_bytes.saturating_sub(self.stream.unsent_bytes().unwrap_or(0) as u64),
            None => self.written_bytes + self.read_bytes,
        }
    }

    /// Frees the output of a full socket, here and in the kernel. A DISCONNECT would not reach the client in time.
    pub(super) fn abandon_if_full(&mut self) {
        if self.stall.take().is_some() {
            self.is_broken = true;
            self.mqtt.consume(self.mqtt.output().len());
            // A failure is harmless: without the reset, the kernel only frees its queue later.
            self.stream.reset_on_drop().ok();
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.stall.is_some()
    }

    pub(super) fn is_writable(&self) -> bool {
        !self.is_broken && self.stall.is_none()
    }

    pub(super) fn restart_keep_alive(&mut self) {
        self.mqtt.touch(self.now());
    }

    pub(super) fn stall_deadline(&self, timeout: Duration) -> Option<Instant> {
        self.stall.as_ref().filter(|_| !timeout.is_zero()).map(|stall| stall.since + timeout)
    }

    /// Restarts the stall's clock. Call it when the client acknowledges a message, which shows that it is reading.
    pub(super) fn note_progress(&mut self) {
        if let Some(stall) = &mut self.stall {
            stall.since = Instant::now();
        }
    }

    /// Returns whether the kernel has sent anything during the stall, and restarts the stall's clock.
    ///
    /// A socket becomes writable only when a large part of its buffer is free, which takes long on a slow link.
    pub(super) fn check_progress(&mut self) -> bool {
        let before = self.stall.take().and_then(|stall| stall.unsent_bytes);
        self.begin_stall();
        self.stream.unsent_bytes() != before
    }

    /// Sends the remaining output, with a DISCONNECT or refusing CONNACK for `code`, and closes the sending side.
    pub(super) async fn close(&mut self, code: Option<u8>) {
        if self.is_broken {
            return;
        }
        if let Some(code) = code {
            self.mqtt.close(code);
            if code == PACKET_TOO_LARGE {
                self.stream.set_close_reason(CloseReason::PacketTooLarge);
            }
        }
        let closing = async {
            poll_fn(|cx| self.poll_write(cx)).await?;
            self.stream.shutdown().await
        };
        self.is_broken = !matches!(timeout(CLOSE_WAIT, closing).await, Ok(Ok(())));
    }

    /// Waits for the client to close. Closing with unread input resets the connection, which may destroy the last packet.
    pub(super) async fn linger(mut self) {
        if !self.is_broken
            && let Ok(_permit) = LINGERING.try_acquire()
        {
            // The socket is closed whatever the outcome.
            drop(timeout(CLOSE_WAIT, tokio::io::copy(&mut self.stream, &mut tokio::io::sink())).await);
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.mqtt.output().is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, self.mqtt.output()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => {
                    self.mqtt.consume(written);
                    self.written_bytes += written as u64;
                }
            }
            (self.stall, self.needs_flush) = (None, true);
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn begin_stall(&mut self) {
        self.stall = Some(Stall { since: Instant::now(), unsent_bytes: self.stream.unsent_bytes() });
    }
}
