//! Moves bytes between a connection's stream and its state machine, without ever waiting for a write.

use std::io;
use std::task::{Context, Poll, ready};

use ciqadamq_gate::transfer::Wire;

use crate::protocol::Connection;

/// Writes what the stream takes. Ready when everything is flushed.
pub(crate) fn poll_write(wire: &mut Wire, amqp: &mut Connection, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    amqp.write_with(|parts, rest| wire.poll_write(cx, parts, rest))
}

/// Reads once. The end of the stream is an error.
pub(crate) fn poll_read(wire: &mut Wire, amqp: &mut Connection, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    Poll::Ready(match ready!(wire.poll_read(cx, |bytes, _| amqp.receive(bytes)))? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    })
}
