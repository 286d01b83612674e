//! One sender's responses that wait for other nodes.
//!
//! A message for a clean session on another node is only in this node's memory until that node confirms it. The response
//! therefore waits, and so do the later ones, which keep their order. The sender's next messages go on meanwhile.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use ciqadamq_core::Confirmation;

use crate::base::failure::Failure;

/// Reading pauses at this many responses.
const RESPONSES_MAX: usize = 4096;

/// The responses, oldest first. The links end each wait within 2 s and one commit.
pub(crate) struct Unconfirmed<R>(VecDeque<Held<R>>);

struct Held<R> {
    response: R,
    confirmations: Vec<Confirmation>,
    has_failed: bool,
}

impl<R> Default for Unconfirmed<R> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<R> Unconfirmed<R> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= RESPONSES_MAX
    }

    pub(crate) fn responses(&self) -> impl DoubleEndedIterator<Item = &R> {
        self.0.iter().map(|held| &held.response)
    }

    pub(crate) fn push(&mut self, response: R, confirmations: Vec<Confirmation>) {
        self.0.push_back(Held { response, confirmations, has_failed: false });
    }

    /// Ready when the first response waits for nothing more.
    pub(crate) fn poll_front(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(first) = self.0.front_mut() else { return Poll::Pending };
        while let Some(confirmation) = first.confirmations.last_mut() {
            first.has_failed |= !ready!(confirmation.as_mut().poll(cx));
            first.confirmations.pop();
        }
        Poll::Ready(())
    }

    /// Like [`Self::next`], but `None` if the first response still waits.
    pub(crate) async fn pop(&mut self) -> Option<Result<R, Failure>> {
        let is_ready = poll_fn(|cx| Poll::Ready(self.poll_front(cx).is_ready())).await;
        if is_ready { self.take_first() } else { None }
    }

    /// Waits for the first response, and removes it. A failure removes all, because the sender must neither acknowledge
    /// nor refuse that message or any later one.
    pub(crate) async fn next(&mut self) -> Option<Result<R, Failure>> {
        if !self.is_empty() {
            poll_fn(|cx| self.poll_front(cx)).await;
        }
        self.take_first()
    }

    /// Waits for all responses. Returns them up to the first failure, and that failure.
    pub(crate) async fn finish(mut self) -> (Vec<R>, Result<(), Failure>) {
        let mut responses = Vec::with_capacity(self.0.len());
        while let Some(next) = self.next().await {
            match next {
                Ok(response) => responses.push(response),
                Err(failure) => return (responses, Err(failure)),
            }
        }
        (responses, Ok(()))
    }

    fn take_first(&mut self) -> Option<Result<R, Failure>> {
        let first = self.0.pop_front()?;
        if first.has_failed || self.is_empty() {
            // An idle connection keeps no buffer.
            self.0 = VecDeque::new();
        }
        Some(if first.has_failed { Err(Failure::Unconfirmed) } else { Ok(first.response) })
    }
}
