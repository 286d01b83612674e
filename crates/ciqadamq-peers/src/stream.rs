//! Several calls at a time on one standing connection, from the caller's own task.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ciqadamq_core::{CallStream, PeerError, with_causes};
use tokio::time::Instant;

use crate::connection::{Connection, Protocol};
use crate::dialler::Dialler;
use crate::frame::{CLOSING, Framed, call_frame};
use crate::pool::Need;
use crate::standing::{outcome, unreadable};

/// Holds one of a node's connections. Dropping it returns the connection to the pool if every call has succeeded.
pub(crate) struct StandingStream {
    dialler: Arc<Dialler>,
    service: &'static str,
    /// `None` after an error.
    connection: Option<Framed>,
    opened_at: Instant,
    unwritten: VecDeque<Vec<u8>>,
    /// The number of bytes that are written of the first frame in `unwritten`.
    written: usize,
    /// The number of calls without a response.
    outstanding: usize,
}

impl StandingStream {
    /// `None` unless a standing connection is idle.
    pub(crate) fn take(dialler: Arc<Dialler>, service: &'static str) -> Option<Self> {
        match dialler.take(Need::Standing)? {
            Connection { protocol: Protocol::Standing(framed), opened_at } => {
                let connection = Some(framed);
                Some(Self {
                    dialler,
                    service,
                    connection,
                    opened_at,
                    unwritten: VecDeque::new(),
                    written: 0,
                    outstanding: 0,
                })
            }
            connection => {
                dialler.put(connection);
                None
            }
        }
    }

    fn poll_write(&mut self, connection: &mut Framed, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(frame) = self.unwritten.front() {
            match ready!(connection.poll_write(cx, &frame[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.written += bytes,
            }
            if self.written == frame.len() {
                self.unwritten.pop_front();
                self.written = 0;
            }
        }
        connection.poll_flush(cx)
    }

    fn poll_exchange(&mut self, connection: &mut Framed, cx: &mut Context<'_>) -> Poll<Result<Vec<u8>, PeerError>> {
        if let Poll::Ready(Err(error)) = self.poll_write(connection, cx) {
            return Poll::Ready(Err(PeerError::NoAnswer(with_causes(&error))));
        }
        Poll::Ready(match ready!(pin!(connection.read_response()).poll(cx)) {
            Ok((CLOSING, _)) => {
                // A stop or a rotated token ends the other connections too.
                self.dialler.close_idle();
                Err(closed())
            }
            Ok((status, response)) => outcome(status, response),
            Err(error) => Err(unreadable(&error)),
        })
    }
}

impl CallStream for StandingStream {
    fn send(&mut self, body: Vec<u8>) {
        self.unwritten.push_back(call_frame(self.service, &body));
        self.outstanding += 1;
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<u8>, PeerError>> {
        let Some(mut connection) = self.connection.take() else { return Poll::Ready(Err(closed())) };
        let response = self.poll_exchange(&mut connection, cx);
        match response {
            Poll::Ready(Err(_)) => return response,
            Poll::Ready(Ok(_)) => self.outstanding = self.outstanding.saturating_sub(1),
            Poll::Pending => {}
        }
        self.connection = Some(connection);
        response
    }
}

impl Drop for StandingStream {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take().filter(|_| self.outstanding == 0) {
            self.dialler.put(Connection::standing(connection, self.opened_at));
        }
    }
}

fn closed() -> PeerError {
    PeerError::NoAnswer("the connection was closed".into())
}
