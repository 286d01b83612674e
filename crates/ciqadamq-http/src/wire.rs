//! The socket of a connection: its write timeout, and a close that does not destroy the last response.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ciqadamq_gate::limit_receive_buffer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;

use crate::slots::Slot;

/// After a body was refused, the rest is read and discarded up to these limits. Closing at once would reset a client
/// that is still sending, and it would never see the response.
const LINGER: Duration = Duration::from_secs(5);
const LINGER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// What a connection's requests tell its socket.
#[derive(Default)]
pub(crate) struct Flags {
    /// A shutdown reads what the client still sends.
    pub(crate) lingers: AtomicBool,
    /// A request has a large body. The next read takes this flag; see [`limit_receive_buffer`].
    pub(crate) has_large_body: AtomicBool,
}

/// A socket whose writes fail if the client stops reading for too long.
pub(crate) struct Wire {
    tcp: TcpStream,
    /// Request bytes that were read while looking for a PROXY header.
    read_ahead: Vec<u8>,
    write_timeout: Duration,
    /// Runs while a write waits for the client.
    stalled: Option<Pin<Box<Sleep>>>,
    flags: Arc<Flags>,
    lingering: Option<(Pin<Box<Sleep>>, usize)>,
    _slot: Slot,
}

impl Wire {
    pub(crate) fn new(tcp: TcpStream, read_ahead: Vec<u8>, write_timeout: Duration, slot: Slot) -> Self {
        Self { tcp, read_ahead, write_timeout, stalled: None, flags: Arc::default(), lingering: None, _slot: slot }
    }

    pub(crate) fn flags(&self) -> Arc<Flags> {
        self.flags.clone()
    }

    /// Passes a write's result on, or fails the write if it has been pending for too long.
    fn watch<T>(&mut self, cx: &mut Context<'_>, outcome: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.stalled = None;
            return outcome;
        }
        let write_timeout = self.write_timeout;
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(write_timeout)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading the response")))
    }
}

impl AsyncRead for Wire {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.read_ahead.is_empty() {
            let len = self.read_ahead.len().min(buf.remaining());
            buf.put_slice(self.read_ahead.drain(..len).as_slice());
            return Poll::Ready(Ok(()));
        }
        if self.flags.has_large_body.swap(false, Ordering::Relaxed) {
            limit_receive_buffer(&self.tcp);
        }
        Pin::new(&mut self.tcp).poll_read(cx, buf)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.tcp).poll_write(cx, buf);
        self.watch(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.tcp).poll_write_vectored(cx, bufs);
        self.watch(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.lingering.is_none() {
            ready!(Pin::new(&mut this.tcp).poll_shutdown(cx))?;
            if !this.flags.lingers.load(Ordering::Relaxed) {
                return Poll::Ready(Ok(()));
            }
        }
        let (patience, left) =
            this.lingering.get_or_insert_with(|| (Box::pin(tokio::time::sleep(LINGER)), LINGER_BYTES_MAX));
        let mut scrap = [0u8; 16 * 1024];
        loop {
            let mut buf = ReadBuf::new(&mut scrap);
            match Pin::new(&mut this.tcp).poll_read(cx, &mut buf) {
                Poll::Pending => {
                    ready!(patience.as_mut().poll(cx));
                    return Poll::Ready(Ok(()));
                }
                Poll::Ready(Ok(())) if !buf.filled().is_empty() && buf.filled().len() < *left => {
                    *left -= buf.filled().len();
                    // Check the deadline here too, so that a fast sender cannot keep this loop running.
                    if patience.as_mut().poll(cx).is_ready() {
                        return Poll::Ready(Ok(()));
                    }
                }
                // The stream has ended or failed, or the byte limit is reached.
                Poll::Ready(_) => return Poll::Ready(Ok(())),
            }
        }
    }
}
