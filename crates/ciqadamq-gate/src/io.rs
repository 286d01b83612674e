//! The client's side of a connection: plain or TLS, one type for both.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::Duplex;
use crate::tls::records::TlsIo;

/// How long a client may take to receive the last bytes of a connection that failed before CONNECT.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// The most input to read and discard during that time.
const LAST_READ_BYTES_MAX: usize = 64 * 1024;

/// A client's byte stream. TLS state is boxed: it is large, and plain connections should not carry its size.
pub(crate) enum ClientIo {
    Plain(TcpStream),
    Tls(Box<TlsIo>),
    /// See [`Stream::without_socket`](crate::Stream::without_socket).
    Other(Box<dyn Duplex + Sync>),
}

impl ClientIo {
    pub(crate) fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Plain(tcp) => Some(tcp),
            Self::Tls(tls) => Some(tls.connection.socket()),
            Self::Other(_) => None,
        }
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn queued_bytes(&self, queue: KernelQueue) -> Option<usize> {
        use std::os::fd::AsRawFd;

        let request = match queue {
            KernelQueue::Send => libc::TIOCOUTQ,
            KernelQueue::Receive => libc::FIONREAD,
        };
        let mut bytes: libc::c_int = 0;
        // SAFETY: the socket is open while `self` is borrowed, and both requests (SIOCOUTQ, SIOCINQ) write one int.
        let result = unsafe { libc::ioctl(self.tcp()?.as_raw_fd(), request, &raw mut bytes) };
        usize::try_from(bytes).ok().filter(|_| result == 0)
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn queued_bytes(&self, _: KernelQueue) -> Option<usize> {
        None
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn limit_unsent_bytes(&self, bytes: usize) -> io::Result<()> {
        crate::socket::set_tcp_option(self.tcp().ok_or(io::ErrorKind::Unsupported)?, libc::TCP_NOTSENT_LOWAT, bytes)
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn limit_unsent_bytes(&self, _: usize) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn poll_room(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        use std::os::fd::AsRawFd;

        let Some(tcp) = self.tcp() else { return Poll::Ready(Ok(())) };
        // tokio calls a socket writable until a write fails, so ask the kernel. Its refusal also arranges the next event.
        let ask_kernel = || {
            let mut request = libc::pollfd { fd: tcp.as_raw_fd(), events: libc::POLLOUT, revents: 0 };
            // SAFETY: the socket is open while `self` is borrowed, and the call uses one `pollfd` and does not wait.
            let events = unsafe { libc::poll(&raw mut request, 1, 0) };
            if events == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        };
        loop {
            std::task::ready!(tcp.poll_write_ready(cx))?;
            if tcp.try_io(tokio::io::Interest::WRITABLE, ask_kernel).is_ok() {
                return Poll::Ready(Ok(()));
            }
        }
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn poll_room(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

pub(crate) enum KernelQueue {
    Send,
    Receive,
}

/// Sends `bytes`, shuts the connection down and drains its input. Closing a socket with unread input would send a
/// reset, and the client could then lose those bytes.
pub(crate) async fn finish(client: &mut (impl AsyncRead + AsyncWrite + Unpin), bytes: &[u8]) {
    let last_words = async {
        client.write_all(bytes).await?;
        client.shutdown().await?;
        let mut buf = vec![0; 512];
        let mut read = 0;
        while read < LAST_READ_BYTES_MAX {
            match client.read(&mut buf).await? {
                0 => break,
                n => read += n,
            }
        }
        io::Result::Ok(())
    };
    // This is best effort: the connection ends even if the client cannot be reached.
    let _ = timeout(LAST_WORDS, last_words).await;
}

impl AsyncRead for ClientIo {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(cx, buf),
            Self::Other(other) => Pin::new(other).poll_read(cx, buf),
            Self::Tls(tls) => tls.connection.poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for ClientIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_write(cx, buf),
            Self::Other(other) => Pin::new(other).poll_write(cx, buf),
            Self::Tls(tls) => tls.poll_write(cx, &[io::IoSlice::new(buf)]),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_write_vectored(cx, bufs),
            Self::Other(other) => Pin::new(other).poll_write_vectored(cx, bufs),
            Self::Tls(tls) => tls.poll_write(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_flush(cx),
            Self::Other(other) => Pin::new(other).poll_flush(cx),
            Self::Tls(tls) => tls.connection.poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_shutdown(cx),
            Self::Other(other) => Pin::new(other).poll_shutdown(cx),
            Self::Tls(tls) => tls.connection.poll_shutdown(cx),
        }
    }
}
