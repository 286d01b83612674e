//! Answers PINGREQ while a SUBSCRIBE waits for its user's turn or for a long search.
//!
//! The connection handles no other packet meanwhile. A client without a response would reconnect, and begin the same search
//! again.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ciqadamq_memory_pool::SMALL_BYTES_MAX;
use tokio::time::{Instant, timeout_at};

use super::Client;

/// This is half of the shortest Keep Alive.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The time of the next look at the input, during one SUBSCRIBE.
pub(super) struct Pings {
    check_at: Instant,
}

impl Pings {
    pub(super) fn new() -> Self {
        Self { check_at: Instant::now() + CHECK_EVERY }
    }
}

impl Client {
    /// Awaits a step of a SUBSCRIBE.
    pub(super) async fn answering<T>(&mut self, pings: &mut Pings, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        loop {
            if let Ok(result) = timeout_at(pings.check_at, step.as_mut()).await {
                return result;
            }
            *pings = Pings::new();
            poll_fn(|cx| {
                self.answer_pings(cx);
                Poll::Ready(())
            })
            .await;
        }
    }

    fn answer_pings(&mut self, cx: &mut Context<'_>) {
        let bytes_max = self.broker.env().listener().max_packet_size as usize + SMALL_BYTES_MAX;
        // The first read after the SUBSCRIBE finds the end of the input again.
        while self.socket.mqtt.input_bytes() < bytes_max
            && !self.is_stopped_for_memory()
            && matches!(self.socket.poll_read(cx), Poll::Ready(Ok(())))
        {
            self.has_input = true;
        }
        // A client has one ping open at a time. Each costs a pass over the input, so a flood of them must wait.
        if self.socket.mqtt.take_ping() {
            self.socket.mqtt.pong();
        }
        self.socket.flush(cx);
        self.count_buffers();
    }
}
