//! Calls to one member that need not wait for each other's responses, and reach it in order.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::time::Duration;

use ciqadamq_consensus::{Request as _, reply};
use ciqadamq_core::{CallStream, PeerError};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use crate::protocol::{Call, Link, MemberCall, Reply, WHOLE_CALL_BYTES_MAX};
use crate::types::transfer_time;

/// The calls that have no response yet. Only [`Self::next`] makes them progress, and dropping this cancels them.
pub(crate) struct Pipeline {
    /// The time limit of a small call, from when it is the oldest.
    timeout: Duration,
    stream: Option<Box<dyn CallStream>>,
    /// The size of each call on the stream, oldest first.
    sizes: VecDeque<usize>,
    /// When the oldest call on the stream became the oldest.
    oldest_since: Instant,
    /// A call that travels by itself, once the stream is empty.
    single: Option<BoxFuture<'static, Result<Reply, PeerError>>>,
}

impl Pipeline {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, stream: None, sizes: VecDeque::new(), oldest_since: Instant::now(), single: None }
    }

    /// Whether a call may be sent now.
    pub(crate) fn is_open(&self) -> bool {
        self.single.is_none()
    }

    /// Whether the calls are on a stream that takes more.
    pub(crate) fn is_streaming(&self) -> bool {
        self.is_open() && self.stream.is_some()
    }

    /// Sends a call, while the pipeline [is open](Self::is_open). The call travels by itself if it is too large for a
    /// stream, if the member offers none, or if it is the first and the caller does not want one.
    pub(crate) fn send(&mut self, link: &Link, call: MemberCall, wants_stream: bool) -> Result<(), PeerError> {
        debug_assert!(self.is_open());
        let (transport, lineage) = link.from.as_ref().ok_or(PeerError::NoAddress(link.to.0))?;
        let size = call.size();
        if self.stream.is_none() && wants_stream && size <= WHOLE_CALL_BYTES_MAX {
            self.stream = transport.peers.stream(link.to.0, Call::SERVICE);
            self.oldest_since = Instant::now();
        }
        if let Some(stream) = self.stream.as_mut().filter(|_| size <= WHOLE_CALL_BYTES_MAX) {
            stream.send(transport.envelope(Some(link.to), Call::Member(*lineage, call))?);
            self.sizes.push_back(size);
        } else {
            let (link, timeout) = (link.clone(), self.timeout);
            self.single = Some(async move { link.call(call, timeout).await }.boxed());
        }
        Ok(())
    }

    /// Waits for the response to the oldest call, or for ever if there is none. It is cancel safe. The pipeline must be
    /// dropped after an error.
    pub(crate) async fn next(&mut self) -> Result<Reply, PeerError> {
        if let Some((stream, size)) = self.stream.as_mut().zip(self.sizes.front()) {
            let limit = self.timeout + transfer_time(*size);
            let response = timeout_at(self.oldest_since + limit, poll_fn(|cx| stream.poll_response(cx))).await;
            self.sizes.pop_front();
            self.oldest_since = Instant::now();
            // Other calls may use the connection in between.
            self.stream.take_if(|_| self.sizes.is_empty());
            return reply::<Call>(&response.map_err(|_| PeerError::NoAnswer(format!("timed out after {limit:?}")))??);
        }
        let Some(single) = &mut self.single else { return pending().await };
        let response = single.await;
        self.single = None;
        response
    }
}
