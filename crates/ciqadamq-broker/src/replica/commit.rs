//! The result of a proposal.

use std::future::poll_fn;
use std::task::{Context, Poll};

use ciqadamq_session_state::Reply;
use futures::FutureExt as _;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::base::failure::{COMMIT_WAIT, Failure};

/// A proposal on its way. Dropping this does not withdraw it.
pub(crate) struct Commit(pub(super) oneshot::Receiver<Result<Committed, Failure>>);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Committed {
    pub(crate) reply: Reply,
    pub(crate) index: u64,
    /// The cluster version under which the proposal was applied.
    pub(crate) version: u16,
    /// `false` if a single node has applied the proposal in memory only, because its disk fails.
    pub(super) is_durable: bool,
}

impl Commit {
    pub(crate) fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<Result<Committed, Failure>> {
        self.0.poll_unpin(cx).map(|outcome| outcome.unwrap_or(Err(Failure::NoQuorum)))
    }

    /// Waits for the result, within [`COMMIT_WAIT`].
    pub(crate) async fn done(mut self) -> Result<Committed, Failure> {
        timeout(COMMIT_WAIT, poll_fn(|cx| self.poll_done(cx))).await.unwrap_or(Err(Failure::TimedOut))
    }
}

impl Committed {
    /// Fails if a restart would undo the change.
    pub(crate) fn durable(self) -> Result<Self, Failure> {
        if self.is_durable { Ok(self) } else { Err(Failure::NotDurable) }
    }
}
