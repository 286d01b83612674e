//! An open WebSocket as a byte stream.
//!
//! Reads are decoded in the caller's buffer, and writes go from the caller's buffer to the socket. Only control frames
//! and the rest of a partly written frame are queued. The queue therefore always ends at a frame boundary, where a pong
//! or a close frame can follow.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::code;
use super::frame::{Decoder, End, close_frame, data_header};
use crate::allowance::ReadAllowance;

/// Reading pauses while more pongs than this wait for a client that does not read.
const PONG_BYTES_MAX: usize = 4 * 1024;

/// The connection under the WebSocket.
pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Open,
    /// The close frame is queued or sent.
    Closed,
    /// Queued frames could not be written.
    Failed(io::ErrorKind),
}

/// The server side of one WebSocket. [`Stream`](crate::Stream) documents its behaviour.
pub(crate) struct WebSocket {
    decoder: Decoder,
    end: Option<End>,
    output: Output,
    /// Has no allocation while it is empty.
    queue: Vec<u8>,
    /// Pongs queued since the queue was last flushed.
    pong_bytes: usize,
    close: (u16, &'static str),
}

impl WebSocket {
    pub(crate) fn new() -> Self {
        Self {
            decoder: Decoder::new(),
            end: None,
            output: Output::Open,
            queue: Vec::new(),
            pong_bytes: 0,
            close: (code::NORMAL, ""),
        }
    }

    pub(crate) fn end(&self) -> Option<End> {
        self.end
    }

    pub(crate) fn has_queued_frames(&self) -> bool {
        // With TLS, pongs can have left the queue and still need a flush.
        !self.queue.is_empty() || self.pong_bytes > 0
    }

    pub(crate) fn set_close_frame(&mut self, code: u16, text: &'static str) {
        self.close = (code, text);
    }

    /// Decodes received bytes in place and queues the pongs. Returns the length of the payload now at their start.
    pub(crate) fn decode(&mut self, received: &mut [u8]) -> usize {
        if self.end.is_some() {
            return 0;
        }
        let mut pongs = Vec::new();
        let decoded = self.decoder.decode(received, &mut pongs);
        if self.output == Output::Open {
            self.pong_bytes += pongs.len();
            self.queue.append(&mut pongs);
        }
        self.end = decoded.end;
        decoded.data
    }

    pub(crate) fn poll_read(
        &mut self,
        io: &mut impl Io,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        let mut allowance = ReadAllowance::default();
        loop {
            // A write error is kept for the next write. It must not hide data that has been received.
            let blocked = self.pong_bytes > 0 && self.poll_queue(io, cx).is_pending();
            if buf.filled().len() > start || buf.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            match self.end {
                Some(End::Close(_)) => return Poll::Ready(Ok(())),
                // After the shutdown, input is discarded until EOF so that no reset destroys the close frame.
                Some(End::Violation(..)) if self.output == Output::Closed => {}
                Some(End::Violation(_, what)) => {
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, what)));
                }
                None if blocked && self.pong_bytes > PONG_BYTES_MAX => return Poll::Pending,
                None => {}
            }
            ready!(allowance.poll_left(cx));
            ready!(Pin::new(&mut *io).poll_read(cx, buf))?;
            allowance.spend(buf.filled().len() - start);
            if buf.filled().len() == start {
                return Poll::Ready(Ok(()));
            }
            let payload = self.decode(&mut buf.filled_mut()[start..]);
            buf.set_filled(start + payload);
        }
    }

    /// Sends up to 65,535 bytes as one binary message. `Pending` means that none of `buf` was taken.
    pub(crate) fn poll_write(&mut self, io: &mut impl Io, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_queue(io, cx))?;
        if self.output == Output::Closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if buf.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let len = u16::try_from(buf.len()).unwrap_or(u16::MAX);
        let (header, header_len) = data_header(len);
        let (header, payload) = (&header[..header_len], &buf[..len.into()]);
        let written = ready!(Pin::new(io).poll_write_vectored(cx, &[IoSlice::new(header), IoSlice::new(payload)]))?;
        if written < header_len + payload.len() {
            let of_header = written.min(header_len);
            self.queue = [&header[of_header..], &payload[written - of_header..]].concat();
        }
        Poll::Ready(Ok(payload.len()))
    }

    pub(crate) fn poll_flush(&mut self, io: &mut impl Io, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_queue(io, cx))?;
        Pin::new(io).poll_flush(cx)
    }

    pub(crate) fn poll_shutdown(&mut self, io: &mut impl Io, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.output == Output::Open {
            let (code, text) = self.close;
            self.queue.extend(self.end.map_or_else(|| close_frame(code, text), End::answer));
            self.output = Output::Closed;
        }
        ready!(self.poll_queue(io, cx))?;
        Pin::new(io).poll_shutdown(cx)
    }

    /// Sends and frees the queue. After an error, every call fails.
    fn poll_queue(&mut self, io: &mut impl Io, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_queued_frames() {
            if let Err(error) = ready!(poll_write_all(io, cx, &mut self.queue)) {
                self.output = Output::Failed(error.kind());
                self.queue = Vec::new();
            }
            self.pong_bytes = 0;
        }
        Poll::Ready(match self.output {
            Output::Failed(kind) => Err(kind.into()),
            Output::Open | Output::Closed => Ok(()),
        })
    }
}

fn poll_write_all(io: &mut impl Io, cx: &mut Context<'_>, queue: &mut Vec<u8>) -> Poll<io::Result<()>> {
    while !queue.is_empty() {
        match ready!(Pin::new(&mut *io).poll_write(cx, queue))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => drop(queue.drain(..written)),
        }
    }
    *queue = Vec::new();
    Pin::new(io).poll_flush(cx)
}

#[cfg(test)]
#[path = "socket_tests.rs"]
mod tests;
