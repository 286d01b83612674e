//! Reads and writes a stream, and measures the progress of its transfers.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use crate::Stream;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::time::Instant;

use crate::transfer::batching::{BYTES_MIN, Batching, Millis};
use crate::transfer::{Parts, SMALL_BYTES};

const READ_BYTES: usize = 32 * 1024;

/// A client's stream, with the state of its transfers.
pub struct Wire {
    /// For the socket's options, and for closing. Bytes that bypass the wire are not counted.
    pub stream: Stream,
    opened: Instant,
    read_bytes: u64,
    written_bytes: u64,
    batching: Batching,
    /// Set while the socket is full.
    stall: Option<Stall>,
    needs_flush: bool,
    has_limited_input: bool,
}

struct Stall {
    since: Instant,
    /// The length of the kernel's send queue when the stall began.
    unsent_bytes: Option<usize>,
}

impl Wire {
    /// Takes over a stream, and starts the wire's clock.
    pub fn new(stream: Stream) -> Self {
        Self {
            stream,
            opened: Instant::now(),
            read_bytes: 0,
            written_bytes: 0,
            batching: Batching::default(),
            stall: None,
            needs_flush: false,
            has_limited_input: false,
        }
    }

    /// Zero on the wire's clock.
    #[inline]
    pub fn opened(&self) -> Instant {
        self.opened
    }

    /// The time on the wire's clock, in milliseconds.
    #[inline]
    pub fn now(&self) -> Millis {
        self.opened.elapsed().as_millis() as Millis
    }

    /// The number of bytes that have been read.
    #[inline]
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Reads once, and passes the bytes to `receive`. Returns their number, which is 0 at the end of the stream.
    ///
    /// The buffer is on the stack, so that an idle connection holds none.
    ///
    /// # Errors
    /// Those of the stream.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, receive: impl FnOnce(&[u8], Millis)) -> Poll<io::Result<usize>> {
        let mut buffer = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut buffer);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))?;
        let bytes = buffer.filled();
        if !bytes.is_empty() {
            self.read_bytes += bytes.len() as u64;
            receive(bytes, self.now());
        }
        Poll::Ready(Ok(bytes.len()))
    }

    /// Notes that the client sends a large message. See [`crate::limit_receive_buffer`].
    pub fn note_large_input(&mut self) {
        self.has_limited_input = self.has_limited_input || self.stream.limit_receive_buffer();
    }

    /// The bytes of messages that the next write should hold. Call it when the socket has taken the previous batch.
    #[inline]
    pub fn batch_bytes(&mut self, now: Millis) -> usize {
        self.batching.batch_bytes(now)
    }

    /// Keeps the batches and the kernel's queue short, however fast the link is. A fast client that stops would otherwise
    /// leave a quarter of a megabyte in the kernel.
    #[inline]
    pub fn save_memory(&mut self, saves_memory: bool) {
        if let Some(limit) = self.batching.save_memory(saves_memory) {
            self.limit_kernel(limit);
        }
    }

    /// Writes `parts` and then `rest`, and removes from both what the socket takes. Ready when all is flushed.
    ///
    /// # Errors
    /// Those of the stream, and of a stored payload's reader.
    #[inline]
    pub fn poll_write(&mut self, cx: &mut Context<'_>, parts: &mut Parts, rest: &mut &[u8]) -> Poll<io::Result<()>> {
        let result = self.poll_write_all(cx, parts, rest);
        if !parts.is_empty() {
            parts.release();
        }
        if result.is_ready() {
            self.stall = None;
        } else if self.stall.is_none() {
            self.begin_stall();
        }
        result
    }

    /// Whether the last write has left some output unwritten.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.stall.is_some()
    }

    /// The memory of the kernel's send queue if the socket is full, and otherwise 0.
    #[inline]
    pub fn kernel_bytes(&self) -> usize {
        self.stall.as_ref().and_then(|stall| stall.unsent_bytes).unwrap_or(0)
    }

    /// The bytes that have reached the client. Unless the socket is full, the bytes that have been read count too. For a
    /// full socket this costs one system call.
    pub fn transferred(&self) -> u64 {
        match self.stall {
            Some(_) => self.written_bytes.saturating_sub(self.stream.unsent_bytes().unwrap_or(0) as u64),
            None => self.written_bytes + self.read_bytes,
        }
    }

    /// When a full socket last made progress.
    #[inline]
    pub fn stalled_since(&self) -> Option<Instant> {
        self.stall.as_ref().map(|stall| stall.since)
    }

    /// Restarts the stall's clock. Call it when the client acknowledges a message, which shows that it is reading.
    #[inline]
    pub fn note_progress(&mut self) {
        if let Some(stall) = &mut self.stall {
            stall.since = Instant::now();
        }
    }

    /// Returns whether the kernel has sent anything during the stall, and restarts the stall's clock.
    ///
    /// A socket becomes writable only when a large part of its buffer is free, which takes long on a slow link.
    pub fn check_progress(&mut self) -> bool {
        let before = self.stall.take().and_then(|stall| stall.unsent_bytes);
        self.begin_stall();
        self.stream.unsent_bytes() != before
    }

    /// Gives up the output. Dropping the stream then resets the connection, which frees the kernel's queue.
    pub fn abandon(&mut self) {
        self.stall = None;
        // A failure is harmless: without the reset, the kernel only frees its queue later.
        self.stream.reset_on_drop().ok();
    }

    fn poll_write_all(&mut self, cx: &mut Context<'_>, parts: &mut Parts, rest: &mut &[u8]) -> Poll<io::Result<()>> {
        while !parts.is_empty() {
            ready!(self.stream.poll_room(cx))?;
            let piece_bytes = self.batching.piece_bytes();
            ready!(parts.poll_fill(cx, piece_bytes))?;
            let written = ready!(self.poll_write_once(cx, &parts.piece(piece_bytes)))?;
            parts.consume(written);
        }
        while !rest.is_empty() {
            // The kernel gets its limit after the first bytes. Until then it would take megabytes.
            let len = if self.written_bytes < BYTES_MIN as u64 { rest.len().min(SMALL_BYTES) } else { rest.len() };
            let written = ready!(self.poll_write_once(cx, &rest[..len]))?;
            *rest = &rest[written..];
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_once(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        (self.stall, self.needs_flush) = (None, true);
        self.written_bytes += written as u64;
        // A connection that has written less than the lowest limit needs none, which saves a system call at each login.
        if self.written_bytes >= BYTES_MIN as u64
            && let Some(limit) = self.batching.count(written, self.now())
        {
            self.limit_kernel(limit);
        }
        Poll::Ready(Ok(written))
    }

    fn limit_kernel(&self, bytes: usize) {
        // A failure is harmless: without the limit, the kernel only queues more.
        self.stream.limit_unsent_bytes(bytes).ok();
    }

    fn begin_stall(&mut self) {
        self.stall = Some(Stall { since: Instant::now(), unsent_bytes: self.stream.unsent_bytes() });
    }
}
