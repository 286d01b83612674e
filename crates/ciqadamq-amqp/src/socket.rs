//! Moves bytes between a connection's stream and its state machine, without ever waiting for a write.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ciqadamq_gate::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::protocol::Connection;

const READ_BYTES: usize = 32 * 1024;

/// The bytes that have passed through a stream.
#[derive(Default)]
pub(crate) struct Traffic {
    pub(crate) read: u64,
    pub(crate) written: u64,
}

/// Writes what the stream takes. Ready when everything is flushed.
pub(crate) fn poll_write(
    stream: &mut Stream,
    amqp: &mut Connection,
    traffic: &mut Traffic,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while !amqp.output().is_empty() {
        match ready!(Pin::new(&mut *stream).poll_write(cx, amqp.output()))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            len => {
                amqp.written(len);
                traffic.written += len as u64;
            }
        }
    }
    Pin::new(stream).poll_flush(cx)
}

/// Reads into a buffer on the stack, so that an idle connection holds no buffer. The end of the stream is an error.
pub(crate) fn poll_read(
    stream: &mut Stream,
    amqp: &mut Connection,
    traffic: &mut Traffic,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    let mut chunk = [MaybeUninit::uninit(); READ_BYTES];
    let mut buffer = ReadBuf::uninit(&mut chunk);
    ready!(Pin::new(stream).poll_read(cx, &mut buffer))?;
    if buffer.filled().is_empty() {
        return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
    }
    amqp.receive(buffer.filled());
    traffic.read += buffer.filled().len() as u64;
    Poll::Ready(Ok(()))
}
