//! The frames of a standing connection.
//!
//! ```text
//! call      body length: u32 | name length: u16 | service name | body
//! response  body length: u32 | HTTP status: u16 | body, or the text of an error
//! ```
//!
//! Numbers are big-endian. Responses come in the order of the calls. The client may send a call before it has the
//! response to the one before.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use ciqadamq_core::INTERNAL_BODY_BYTES_MAX;
use http::StatusCode;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::task::coop::unconstrained;

/// The protocol's name in the `Upgrade` header and in [`OFFER_HEADER`].
pub const PROTOCOL: &str = "ciqadamq-calls/1";
/// The response header with which a node offers [`PROTOCOL`].
pub const OFFER_HEADER: &str = "ciqadamq-upgrade";
/// The header of the response to an upgrade with which a node says that it takes several calls at a time.
/// Version 2.8.0 opens no stream without it.
pub const PIPELINING_HEADER: &str = "ciqadamq-pipelining";
/// The service name in the upgrade request, `POST /internal/v1/upgrade`.
pub const UPGRADE_SERVICE: &str = "upgrade";

/// The server closes the connection, and has not run a call since its last response. It may send this unasked.
pub(crate) const CLOSING: StatusCode = StatusCode::GONE;

const NAME_BYTES_MAX: usize = 255;
const HEAD_BYTES: usize = 6;
/// The size of the read buffer, and of the largest body that is copied to be written together with its head.
const BUFFER_BYTES: usize = 32 * 1024;

/// The bytes of an upgraded connection.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Why no frame was read. The connection is unusable afterwards.
#[derive(Debug, Error)]
pub(crate) enum FrameError {
    #[error("the connection ended before a whole frame arrived")]
    Io(#[from] io::Error),
    #[error("the body may have at most {INTERNAL_BODY_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the frame is malformed")]
    Malformed,
}

/// Whether a frame can carry this call.
pub(crate) fn fits(service: &str, body: &[u8]) -> bool {
    (1..=NAME_BYTES_MAX).contains(&service.len()) && body.len() <= INTERNAL_BODY_BYTES_MAX
}

/// A whole call that [`fits`].
pub(crate) fn call_frame(service: &str, body: &[u8]) -> Vec<u8> {
    [&head(service.len() as u16, body)[..], service.as_bytes(), body].concat()
}

fn head(tag: u16, body: &[u8]) -> [u8; HEAD_BYTES] {
    // The other end refuses any length above the limit, so the exact one does not matter.
    let body_bytes = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let mut head = [0; HEAD_BYTES];
    head[..4].copy_from_slice(&body_bytes.to_be_bytes());
    head[4..].copy_from_slice(&tag.to_be_bytes());
    head
}

/// One end of a standing connection. Its reads are cancel safe.
pub(crate) struct Framed {
    stream: BufReader<Box<dyn Stream>>,
    incoming: Incoming,
    outgoing: Vec<u8>,
}

/// The frame that is being read.
#[derive(Default)]
struct Incoming {
    head: [u8; HEAD_BYTES],
    name: Vec<u8>,
    body: Vec<u8>,
    /// The number of bytes of all three that have arrived.
    received: usize,
}

impl Framed {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream: BufReader::with_capacity(BUFFER_BYTES, stream),
            incoming: Incoming::default(),
            outgoing: Vec::new(),
        }
    }

    /// Sends a call that [`fits`]. After an error, the other end cannot have received all of it.
    pub(crate) async fn write_call(&mut self, service: &str, body: &[u8]) -> io::Result<()> {
        debug_assert!(fits(service, body));
        self.write(service.len() as u16, service.as_bytes(), body).await
    }

    pub(crate) async fn write_response(&mut self, status: StatusCode, body: &[u8]) -> io::Result<()> {
        self.write(status.as_u16(), &[], body).await
    }

    /// Writes a part of a [`call_frame`], and returns its length.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Returns the body of the next call. [`Self::service`] then names its service.
    pub(crate) async fn read_call(&mut self) -> Result<Vec<u8>, FrameError> {
        let (body_bytes, name_bytes) = self.read_head().await?;
        let name_bytes = usize::from(name_bytes);
        if !(1..=NAME_BYTES_MAX).contains(&name_bytes) {
            return Err(FrameError::Malformed);
        }
        let Incoming { name, received, .. } = &mut self.incoming;
        name.resize(name_bytes, 0);
        fill(&mut self.stream, name, HEAD_BYTES, received).await?;
        self.read_body(HEAD_BYTES + name_bytes, body_bytes).await
    }

    /// The service of the last call, unless its name is not UTF-8.
    pub(crate) fn service(&self) -> Option<&str> {
        str::from_utf8(&self.incoming.name).ok()
    }

    pub(crate) async fn read_response(&mut self) -> Result<(StatusCode, Vec<u8>), FrameError> {
        let (body_bytes, status) = self.read_head().await?;
        let status = StatusCode::from_u16(status).map_err(|_| FrameError::Malformed)?;
        Ok((status, self.read_body(HEAD_BYTES, body_bytes).await?))
    }

    /// Waits until the other end sends something (`true`) or the connection ends (`false`).
    pub(crate) async fn has_input(&mut self) -> bool {
        self.stream.fill_buf().await.is_ok_and(|bytes| !bytes.is_empty())
    }

    /// Whether the other end has neither closed the connection nor sent anything. It does not wait.
    pub(crate) fn is_quiet(&mut self) -> bool {
        // A task that has used up its budget would see every connection as quiet.
        let input = pin!(unconstrained(self.has_input()));
        input.poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        self.stream.shutdown().await
    }

    async fn write(&mut self, tag: u16, name: &[u8], body: &[u8]) -> io::Result<()> {
        self.outgoing.clear();
        self.outgoing.extend_from_slice(&head(tag, body));
        self.outgoing.extend_from_slice(name);
        if body.len() <= BUFFER_BYTES {
            self.outgoing.extend_from_slice(body);
            self.stream.write_all(&self.outgoing).await?;
        } else {
            self.stream.write_all(&self.outgoing).await?;
            self.stream.write_all(body).await?;
        }
        // TLS may still hold some of the bytes.
        self.stream.flush().await
    }

    /// Returns the checked body length, and the name length or status.
    async fn read_head(&mut self) -> Result<(usize, u16), FrameError> {
        let Incoming { head, received, .. } = &mut self.incoming;
        fill(&mut self.stream, head, 0, received).await?;
        let [length @ .., tag_high, tag_low] = *head;
        let body_bytes = u32::from_be_bytes(length) as usize;
        if body_bytes > INTERNAL_BODY_BYTES_MAX {
            return Err(FrameError::TooLarge);
        }
        Ok((body_bytes, u16::from_be_bytes([tag_high, tag_low])))
    }

    /// Reads the body that begins at `start` in its frame, and ends the frame.
    async fn read_body(&mut self, start: usize, body_bytes: usize) -> Result<Vec<u8>, FrameError> {
        let Incoming { body, received, .. } = &mut self.incoming;
        if body.len() != body_bytes {
            *body = vec![0; body_bytes];
        }
        fill(&mut self.stream, body, start, received).await?;
        *received = 0;
        Ok(std::mem::take(body))
    }
}

/// Reads what is missing of the part that begins at `start` in its frame.
async fn fill(
    stream: &mut BufReader<Box<dyn Stream>>,
    part: &mut [u8],
    start: usize,
    received: &mut usize,
) -> io::Result<()> {
    while *received < start + part.len() {
        match stream.read(&mut part[*received - start..]).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => *received += bytes,
        }
    }
    Ok(())
}
