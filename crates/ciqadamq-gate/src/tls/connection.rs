//! A client's TLS connection, which holds no buffer while it is idle.
//!
//! The stream of tokio-rustls keeps a read buffer of 4 KiB for as long as the connection lasts, and most devices are idle
//! most of the time. This module therefore drives the unbuffered interface of rustls, and frees each buffer when it is
//! empty.
//!
//! A read decrypts every complete record that it has received. A write relies on that, because rustls encrypts only when
//! it has no input to process.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use tokio_rustls::rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};
use tokio_rustls::rustls::{Error, ServerConfig};

use crate::allowance::ReadAllowance;

/// The most bytes that one read takes from the socket.
const READ_BYTES_MAX: usize = 16 * 1024;
/// The most received bytes that may wait for the rest of their record or handshake message.
const INCOMPLETE_BYTES_MAX: usize = 64 * 1024;

/// The server's side of a TLS connection.
pub(crate) struct Connection {
    socket: TcpStream,
    tls: UnbufferedServerConnection,
    /// The start of a record or of a handshake message.
    incomplete: BytesMut,
    /// Decrypted data for which the reader had no room.
    unread: BytesMut,
    /// Records that the socket has not taken yet.
    unsent: BytesMut,
    input: Input,
}

enum Input {
    Open,
    /// The client has sent its `close_notify`, or has closed the socket.
    Ended,
    /// The client has violated the protocol. rustls must not be called again.
    Failed(Box<Error>),
}

impl Connection {
    /// Runs the handshake. The caller limits its time.
    pub(super) async fn accept(config: Arc<ServerConfig>, socket: TcpStream) -> io::Result<Self> {
        let mut connection = Self {
            socket,
            tls: UnbufferedServerConnection::new(config).map_err(io::Error::other)?,
            incomplete: BytesMut::new(),
            unread: BytesMut::new(),
            unsent: BytesMut::new(),
            input: Input::Open,
        };
        poll_fn(|cx| connection.poll_handshake(cx)).await?;
        Ok(connection)
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// An error or the end of the stream comes after the data that preceded it.
    ///
    /// A socket that closes without a `close_notify` reads as the end of the stream, because many clients close like
    /// that. MQTT packets carry their length, so a truncation still shows.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        let taken = room.min(self.unread.len());
        buf.put_slice(&self.unread[..taken]);
        consume(&mut self.unread, taken);
        let mut allowance = ReadAllowance::default();
        while room > 0 && buf.remaining() == room {
            match &self.input {
                Input::Open => {
                    ready!(allowance.poll_left(cx));
                    allowance.spend(ready!(self.poll_receive(cx, buf))?);
                }
                Input::Ended => break,
                Input::Failed(error) => return Poll::Ready(Err(violation(error))),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Encrypts each of `records` on its own, and offers them to the socket in one system call.
    ///
    /// Call this only after [`Self::poll_flush`] has succeeded, so that the records of at most one write wait here.
    pub(super) fn send<'a>(&mut self, cx: &mut Context<'_>, records: impl Iterator<Item = &'a [u8]>) -> io::Result<()> {
        let mut traffic = traffic(&mut self.tls, &mut self.incomplete, &self.input)?;
        for data in records {
            append(&mut self.unsent, |room| traffic.encrypt(data, room))?;
        }
        match self.poll_flush(cx) {
            Poll::Ready(result) => result,
            Poll::Pending => Ok(()),
        }
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => consume(&mut self.unsent, written),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Sends a `close_notify`, unless the connection has failed, and then a FIN.
    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // rustls makes the alert only once, however often this is polled.
        if let Ok(mut traffic) = traffic(&mut self.tls, &mut self.incomplete, &self.input) {
            append(&mut self.unsent, |room| traffic.queue_close_notify(room))?;
        }
        ready!(self.poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.tls.is_handshaking() {
            match &self.input {
                Input::Open => {}
                Input::Ended => {
                    let cause = "the client left during the TLS handshake";
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, cause)));
                }
                Input::Failed(error) => return Poll::Ready(Err(violation(error))),
            }
            ready!(self.poll_flush(cx))?;
            // Data that arrives together with the client's last handshake message waits in `unread`.
            ready!(self.poll_receive(cx, &mut ReadBuf::new(&mut [])))?;
        }
        self.poll_flush(cx)
    }

    /// Reads from the socket once, and decrypts into `data`. Returns the number of bytes that the socket had.
    fn poll_receive(&mut self, cx: &mut Context<'_>, data: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        let mut space = [MaybeUninit::uninit(); READ_BYTES_MAX];
        let mut received = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut received))?;
        if received.filled().is_empty() {
            self.input = Input::Ended;
            return Poll::Ready(Ok(0));
        }
        self.incomplete.extend_from_slice(received.filled());
        let unsent_before = self.unsent.len();
        if let Err(error) = self.process(data) {
            self.fail(error);
        }
        if self.unsent.len() > unsent_before {
            // The client may wait for this response, such as an alert. The next write reports a failure of the socket.
            let _ = self.poll_flush(cx);
        }
        Poll::Ready(Ok(received.filled().len()))
    }

    /// Gives rustls the received bytes until it needs more.
    fn process(&mut self, data: &mut ReadBuf<'_>) -> Result<(), Error> {
        loop {
            let UnbufferedStatus { mut discard, state } = self.tls.process_tls_records(&mut self.incomplete);
            let mut needs_input = false;
            match state? {
                ConnectionState::ReadTraffic(mut traffic) => {
                    while let Some(record) = traffic.next_record().transpose()? {
                        discard += record.discard;
                        let (fitting, rest) = record.payload.split_at(data.remaining().min(record.payload.len()));
                        data.put_slice(fitting);
                        self.unread.extend_from_slice(rest);
                    }
                }
                ConnectionState::EncodeTlsData(record) => append_own(&mut self.unsent, record)?,
                ConnectionState::TransmitTlsData(records) => records.done(),
                ConnectionState::PeerClosed => self.input = Input::Ended,
                ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) | ConnectionState::Closed => {
                    needs_input = true;
                }
                // The server's settings allow no early data.
                other => return Err(Error::General(format!("unexpected TLS state {other:?}"))),
            }
            consume(&mut self.incomplete, discard);
            if needs_input {
                break;
            }
        }
        if self.incomplete.len() > INCOMPLETE_BYTES_MAX {
            return Err(Error::General("a handshake message is too large".into()));
        }
        Ok(())
    }

    /// Ends the input, and queues the alert of rustls that tells the client why.
    fn fail(&mut self, error: Error) {
        while self.tls.wants_write()
            && let Ok(ConnectionState::EncodeTlsData(alert)) = self.tls.process_tls_records(&mut self.incomplete).state
            && append_own(&mut self.unsent, alert).is_ok()
        {}
        self.incomplete = BytesMut::new();
        self.input = Input::Failed(Box::new(error));
    }
}

/// The state in which rustls encrypts. It takes the fields one by one, so that the caller can still use the others.
fn traffic<'a>(
    tls: &'a mut UnbufferedServerConnection,
    incomplete: &mut [u8],
    input: &Input,
) -> io::Result<WriteTraffic<'a, ServerConnectionData>> {
    if let Input::Failed(error) = input {
        return Err(violation(error));
    }
    match tls.process_tls_records(incomplete).state {
        Ok(ConnectionState::WriteTraffic(traffic)) => Ok(traffic),
        _ => Err(io::ErrorKind::BrokenPipe.into()),
    }
}

/// Appends the records that `encrypt` makes. The first call gives it no room, so that it says how much it needs.
fn append(unsent: &mut BytesMut, mut encrypt: impl FnMut(&mut [u8]) -> Result<usize, EncryptError>) -> io::Result<()> {
    let start = unsent.len();
    loop {
        match encrypt(&mut unsent[start..]) {
            Ok(len) => {
                unsent.truncate(start + len);
                return Ok(());
            }
            Err(EncryptError::InsufficientSize(needed)) => unsent.resize(start + needed.required_size, 0),
            Err(error) => {
                unsent.truncate(start);
                return Err(io::Error::other(error));
            }
        }
    }
}

/// Appends a record that rustls itself sends: a handshake message or an alert.
fn append_own(unsent: &mut BytesMut, mut record: EncodeTlsData<'_, ServerConnectionData>) -> Result<(), Error> {
    let encode = |room: &mut [u8]| match record.encode(room) {
        Err(EncodeError::InsufficientSize(needed)) => Err(EncryptError::InsufficientSize(needed)),
        Err(EncodeError::AlreadyEncoded) => Ok(0),
        Ok(len) => Ok(len),
    };
    append(unsent, encode).map_err(|error| Error::General(error.to_string()))
}

/// Removes bytes from the front of a buffer, and frees the buffer if they were the last.
fn consume(buffer: &mut BytesMut, len: usize) {
    if len == buffer.len() {
        *buffer = BytesMut::new();
    } else {
        buffer.advance(len);
    }
}

fn violation(error: &Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.clone())
}
