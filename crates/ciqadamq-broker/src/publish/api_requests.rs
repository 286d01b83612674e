//! Treats the REST API's requests as the messages of one sender, because a backend may use any connection for each.

use ciqadamq_memory_pool::SMALL_BYTES_MAX;
use ciqadamq_session_log::{Lockstep, SessionLog};
use ciqadamq_session_state::Submitter;
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct ApiRequests(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    lockstep: Lockstep,
    open: usize,
    large_requests: u64,
}

/// A request that waits for the log until this is dropped.
pub(crate) struct OpenRequest<'a>(&'a ApiRequests);

impl ApiRequests {
    /// Whose turn the messages of a request of this size take. Each large request has a turn of its own, so neither a text
    /// nor a picture waits behind a whole bulk job.
    pub(crate) fn submitter(&self, bytes: usize) -> Submitter {
        if bytes <= SMALL_BYTES_MAX {
            return Submitter::Api;
        }
        let mut inner = self.0.lock();
        inner.large_requests += 1;
        Submitter::Bulk(inner.large_requests)
    }

    /// Notes a request whose messages are proposed.
    pub(crate) fn open(&self, log: &SessionLog) -> OpenRequest<'_> {
        let mut inner = self.0.lock();
        inner.open += 1;
        if inner.lockstep.sent(Instant::now()) {
            log.skip_pause();
        }
        OpenRequest(self)
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let mut inner = self.0.0.lock();
        inner.open -= 1;
        if inner.open == 0 {
            inner.lockstep.confirmed_all(Instant::now());
        } else {
            inner.lockstep.confirmed_some();
        }
    }
}
