//! Keeps a batch of small MQTT packets out of one large TLS record.
//!
//! A client must buffer a whole record before it can read any of it, and a small device has about 1 kB for that. A client
//! that is sent a larger packet needs a larger buffer with any broker. From then on it gets full records, which cost less.

use std::borrow::Cow;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::net::TcpStream;
use tokio_rustls::rustls::ServerConfig;

use super::connection::Connection;

/// With the header, the nonce and the tag of any cipher suite, such a record is under 1,024 bytes.
const SMALL_RECORD_BYTES: usize = 992;
/// The most bytes that one write takes. Their records wait in memory while the socket is full.
const WRITE_BYTES_MAX: usize = 64 * 1024;

/// A client's TLS connection.
pub(crate) struct TlsIo {
    pub(crate) connection: Connection,
    /// Set while its records are small: the offset of the next unread packet header in the unwritten MQTT bytes.
    next_header: Option<usize>,
}

impl TlsIo {
    /// Runs the handshake. The caller limits its time.
    pub(crate) async fn accept(config: Arc<ServerConfig>, socket: TcpStream, starts_small: bool) -> io::Result<Self> {
        Ok(Self { connection: Connection::accept(config, socket).await?, next_header: starts_small.then_some(0) })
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

    /// All records of a write go to the socket in one system call.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        ready!(self.connection.poll_flush(cx))?;
        let data = join(bufs);
        let record_bytes = if self.next_header.is_some() { SMALL_RECORD_BYTES } else { WRITE_BYTES_MAX };
        self.connection.send(cx, data.chunks(record_bytes))?;
        Poll::Ready(Ok(data.len()))
    }
}

/// The bytes that one write takes, in one piece. A WebSocket frame's header would otherwise get a record of its own.
fn join<'a>(bufs: &'a [IoSlice<'_>]) -> Cow<'a, [u8]> {
    if let [only] = bufs {
        return Cow::Borrowed(&only[..only.len().min(WRITE_BYTES_MAX)]);
    }
    let len = bufs.iter().map(|buf| buf.len()).sum::<usize>().min(WRITE_BYTES_MAX);
    let mut joined = Vec::with_capacity(len);
    for buf in bufs {
        joined.extend_from_slice(&buf[..buf.len().min(len - joined.len())]);
    }
    Cow::Owned(joined)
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
