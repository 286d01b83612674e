//! Keeps a batch of small MQTT packets out of one large TLS record.
//!
//! A client must buffer a whole record before it can read any of it, and a small device has about 1 kB for that. A client
//! that is sent a larger packet needs a larger buffer with any broker. From then on it gets full records, which cost less.

use std::io::{self, IoSlice, Read as _, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::AsyncWrite as _;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// With the header, the nonce and the tag of any cipher suite, such a record is under 1,024 bytes.
const SMALL_RECORD_BYTES: usize = 992;

/// A client's TLS connection.
pub(crate) struct TlsIo {
    pub(crate) stream: TlsStream<TcpStream>,
    /// Set while its records are small: the offset of the next unread packet header in the unwritten MQTT bytes.
    next_header: Option<usize>,
}

impl TlsIo {
    pub(crate) fn new(stream: TlsStream<TcpStream>, starts_small: bool) -> Self {
        Self { stream, next_header: starts_small.then_some(0) }
    }

    /// Looks at the MQTT bytes that the next write offers.
    pub(crate) fn inspect(&mut self, unwritten: &[u8]) {
        while let Some(offset) = self.next_header.filter(|offset| *offset < unwritten.len()) {
            self.next_header = small_packet_len(&unwritten[offset..]).map(|len| offset + len);
        }
    }

    /// Notes how many of those bytes the write has taken.
    pub(crate) fn advance(&mut self, written: usize) {
        self.next_header = self.next_header.map(|offset| offset.saturating_sub(written));
    }

    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.next_header.is_none() || buf.len() <= SMALL_RECORD_BYTES {
            return Pin::new(&mut self.stream).poll_write(cx, buf);
        }
        self.poll_write_small(cx, &[IoSlice::new(buf)])
    }

    pub(crate) fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.next_header.is_none() || bufs.iter().map(|buf| buf.len()).sum::<usize>() <= SMALL_RECORD_BYTES {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        }
        self.poll_write_small(cx, bufs)
    }

    /// All records go to the socket in one system call.
    fn poll_write_small(&mut self, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        loop {
            let taken = self.encrypt(bufs)?;
            let flushed = Pin::new(&mut self.stream).poll_flush(cx)?;
            if taken > 0 {
                return Poll::Ready(Ok(taken));
            }
            if flushed.is_pending() {
                return Poll::Pending;
            }
        }
    }

    /// Makes small records until the buffer of rustls is full, and returns how many bytes they hold.
    fn encrypt(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut writer = self.stream.get_mut().1.writer();
        let mut parts = bufs.iter().map(|buf| &**buf);
        let mut part: &[u8] = &[];
        let mut record = [0; SMALL_RECORD_BYTES];
        let mut taken = 0;
        loop {
            let mut len = part.read(&mut record)?;
            while len < SMALL_RECORD_BYTES
                && let Some(next) = parts.next()
            {
                part = next;
                len += part.read(&mut record[len..])?;
            }
            let written = writer.write(&record[..len])?;
            taken += written;
            if written < SMALL_RECORD_BYTES {
                return Ok(taken);
            }
        }
    }
}

/// The length of the packet that starts here. `None` unless it fits into a small record.
fn small_packet_len(bytes: &[u8]) -> Option<usize> {
    let len = match *bytes {
        [_, low @ ..0x80, ..] => 2 + usize::from(low),
        [_, low, high @ ..0x80, ..] => 3 + usize::from(low & 0x7f) + (usize::from(high) << 7),
        _ => return None,
    };
    (len <= SMALL_RECORD_BYTES).then_some(len)
}
