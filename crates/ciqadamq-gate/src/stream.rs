//! The byte stream that the gate hands over: MQTT bytes in both directions, whatever the transport.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Duplex;
use crate::config::Transport;
use crate::io::{ClientIo, KernelQueue};
use crate::metrics::OpenGuard;
use crate::pending::Permit;
use crate::ws::{End, WebSocket, code};

/// Takes over a connection. It runs on the gate's handshake task, so it must spawn a task of its own and return.
pub type Handler = Arc<dyn Fn(Accepted) + Send + Sync>;

/// A connection that has finished its transport handshakes and sent a CONNECT.
pub struct Accepted {
    /// The MQTT bytes after `first_bytes`.
    pub stream: Stream,
    /// All MQTT bytes read so far: the CONNECT and possibly more. A CONNECT whose Remaining Length exceeds
    /// `max_packet_size` may be cut off after 16 bytes, which include the protocol version.
    pub first_bytes: Vec<u8>,
    /// The client's address, from the PROXY header if it has one. An IPv4-mapped address is given as IPv4.
    pub peer: SocketAddr,
    /// The address that the client connected to, by the same rules as `peer`.
    pub local: SocketAddr,
    /// The listener's transport.
    pub transport: Transport,
    /// The listener's name.
    pub listener: &'static str,
}

impl fmt::Debug for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `first_bytes` contains the password.
        f.debug_struct("Accepted").field("peer", &self.peer).field("transport", &self.transport).finish_non_exhaustive()
    }
}

/// Why the server closes a connection, if it is not a normal closure (WebSocket close code 1000).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// The server is shutting down (1001).
    GoingAway,
    /// The client sent a packet over the size limit (1009).
    PacketTooLarge,
}

/// A client's MQTT byte stream. It counts in `ciqadamq_gate_connections` until it is dropped.
///
/// - Read and write from one task: a read answers WebSocket pings, so it also uses the socket's write waker.
/// - Write small packets whole, and offer again what a write has not taken. Their sizes decide those of the TLS records.
/// - Flush after writing. TLS and WebSocket may accept more than the socket takes.
/// - Read until `Pending`, also after a short read: the end of the stream may have arrived together with the data.
/// - A WebSocket close frame reads as EOF, and an invalid or text frame as [`io::ErrorKind::InvalidData`]. Both come
///   after the data that preceded them. A failed write does not affect reading.
/// - To close, shut down and then read until EOF, with a time limit. Dropping a socket with unread input resets the
///   connection, and the client may lose the last bytes sent to it.
pub struct Stream {
    io: ClientIo,
    websocket: Option<Box<WebSocket>>,
    pending: Option<Box<Permit>>,
    _open: Option<OpenGuard>,
}

impl Stream {
    pub(crate) fn new(io: ClientIo, websocket: Option<Box<WebSocket>>, open: OpenGuard) -> Self {
        Self { io, websocket, pending: None, _open: Some(open) }
    }

    /// A stream that no listener has accepted, for benchmarks. It has no kernel queues, and counts in no metric of the gate.
    pub fn without_socket(io: impl Duplex + Sync + 'static) -> Self {
        Self { io: ClientIo::Other(Box::new(io)), websocket: None, pending: None, _open: None }
    }

    /// Says that the client of a [diverted](crate::Gate::divert) listener has sent its credentials.
    pub fn end_pending(&mut self) {
        self.pending = None;
    }

    pub(crate) fn keep_pending(&mut self, permit: Permit) {
        self.pending = Some(Box::new(permit));
    }

    /// Bytes in the kernel's send queue that the client has not acknowledged, TLS and WebSocket framing included.
    ///
    /// The value falls while a slow client reads, long before the socket becomes writable again. It costs one system
    /// call. `None` on systems other than Linux.
    pub fn unsent_bytes(&self) -> Option<usize> {
        self.io.queued_bytes(KernelQueue::Send)
    }

    /// Makes writes wait while the kernel holds this many bytes that it has not transmitted yet (`TCP_NOTSENT_LOWAT`).
    /// Bytes that are on their way to the client do not count. It costs one system call.
    ///
    /// # Errors
    /// On systems other than Linux, and if the socket refuses the option.
    pub(crate) fn limit_unsent_bytes(&self, bytes: usize) -> io::Result<()> {
        self.io.limit_unsent_bytes(bytes)
    }

    /// See [`crate::limit_receive_buffer`].
    pub(crate) fn limit_receive_buffer(&self) -> bool {
        self.io.tcp().is_some_and(crate::limit_receive_buffer)
    }

    /// Ready when the kernel holds less than half of [`Self::limit_unsent_bytes`], or the socket has failed.
    ///
    /// A write alone can exceed that limit by 64 KiB in the kernel, and by as much again in the buffers of TLS and
    /// WebSocket. It costs one system call, and is always ready on systems other than Linux.
    ///
    /// # Errors
    /// If the runtime is shutting down.
    pub(crate) fn poll_room(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.poll_room(cx)
    }

    /// Makes dropping the stream reset the connection. Otherwise the kernel keeps the unsent bytes for minutes.
    ///
    /// # Errors
    /// If the socket refuses the option.
    pub(crate) fn reset_on_drop(&self) -> io::Result<()> {
        self.io.tcp().map_or(Ok(()), |tcp| tcp.set_zero_linger())
    }

    /// Bytes in the kernel's receive queue. A read can be pending although there are some, until the runtime next polls
    /// for events. `None` on systems other than Linux.
    pub fn unread_bytes(&self) -> Option<usize> {
        self.io.queued_bytes(KernelQueue::Receive)
    }

    /// Chooses the code of the close frame that a shutdown sends. It has no effect without WebSocket, or if the client
    /// has sent a close frame or an invalid frame.
    pub fn set_close_reason(&mut self, reason: CloseReason) {
        match reason {
            CloseReason::GoingAway => self.set_close_frame(code::AWAY, ""),
            CloseReason::PacketTooLarge => self.set_close_frame(code::TOO_BIG, "packet too large"),
        }
    }

    pub(crate) fn set_close_frame(&mut self, code: u16, text: &'static str) {
        if let Some(websocket) = &mut self.websocket {
            websocket.set_close_frame(code, text);
        }
    }

    pub(crate) fn is_websocket(&self) -> bool {
        self.websocket.is_some()
    }

    /// The close frame or invalid frame that ended the client's input, if any.
    pub(crate) fn websocket_end(&self) -> Option<End> {
        self.websocket.as_ref()?.end()
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("socket", &self.io.tcp()).finish_non_exhaustive()
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { io, websocket, .. } = self.get_mut();
        match websocket {
            Some(websocket) => websocket.poll_read(io, cx, buf),
            None => Pin::new(io).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let Self { io, websocket, .. } = self.get_mut();
        if let ClientIo::Tls(tls) = io {
            tls.inspect(buf);
        }
        let written = ready!(match websocket {
            Some(websocket) => websocket.poll_write(io, cx, buf),
            None => Pin::new(&mut *io).poll_write(cx, buf),
        })?;
        if let ClientIo::Tls(tls) = io {
            tls.advance(written);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { io, websocket, .. } = self.get_mut();
        match websocket {
            Some(websocket) => websocket.poll_flush(io, cx),
            None => Pin::new(io).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { io, websocket, .. } = self.get_mut();
        match websocket {
            Some(websocket) => websocket.poll_shutdown(io, cx),
            None => Pin::new(io).poll_shutdown(cx),
        }
    }
}
