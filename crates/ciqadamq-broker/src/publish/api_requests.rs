//! Treats the REST API's requests as the messages of one sender, because a backend may use any connection for each.

use ciqadamq_session_log::{Lockstep, SessionLog};
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct ApiRequests(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    lockstep: Lockstep,
    open: usize,
}

/// A request that waits for the log until this is dropped.
pub(crate) struct OpenRequest<'a>(&'a ApiRequests);

impl ApiRequests {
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
