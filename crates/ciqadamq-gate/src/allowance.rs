//! Keeps a client that sends only framing from holding a thread.
//!
//! A read of TLS or WebSocket goes on until it has data, and a client can send empty records or control frames without
//! end. tokio's budget does not stop that loop, because the task of an MQTT connection runs without one.

use std::task::{Context, Poll};

/// Several TLS records of the largest size, so that a client with data rarely reaches it.
const BYTES_MAX: usize = 64 * 1024;
/// A read counts as at least this much, because one byte of a WebSocket can come in a padded TLS record of 16 KiB.
const READ_BYTES_MIN: usize = 1024;

/// Counts the bytes that one read has taken from the connection below.
#[derive(Default)]
pub(crate) struct ReadAllowance {
    spent: usize,
}

impl ReadAllowance {
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.spent += bytes.max(READ_BYTES_MIN);
    }

    /// Once the allowance is spent, the task goes on after the other tasks have run.
    pub(crate) fn poll_left(&self, cx: &Context<'_>) -> Poll<()> {
        if self.spent < BYTES_MAX {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
