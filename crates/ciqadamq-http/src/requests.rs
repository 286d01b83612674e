//! Ends the requests of a node's APIs before the parts that they wait for.
//!
//! A listener cannot stop first, because the other nodes replicate through it. A request that outlived the logs would wait
//! for a commit that never comes, and its caller could not move to another node meanwhile.

use std::time::Duration;

use thiserror::Error;
use tokio::sync::watch;
use tokio::time::timeout;

/// The requests in progress that need a running node. Clones refer to the same set.
#[derive(Clone, Default)]
pub struct OpenRequests {
    /// Each request has a receiver, so the channel closes when the last one ends.
    phase: watch::Sender<Phase>,
}

/// Why a request has no result. The caller should try another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Stopped {
    /// The request has not begun.
    #[error("the node is shutting down, and the request has had no effect; try another node")]
    Refused,
    /// The request has not ended in time.
    #[error("the node is shutting down; a requested change may still be applied")]
    Cancelled,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Serving,
    Finishing,
    Ended,
}

impl OpenRequests {
    /// Runs the handler of one request, which must be safe to cancel.
    pub async fn run<T>(&self, handler: impl Future<Output = T>) -> Result<T, Stopped> {
        let mut phase = self.phase.subscribe();
        if *phase.borrow() != Phase::Serving {
            return Err(Stopped::Refused);
        }
        tokio::select! {
            biased;
            result = handler => Ok(result),
            _ = phase.wait_for(|phase| *phase == Phase::Ended) => Err(Stopped::Cancelled),
        }
    }

    /// Refuses all further requests, and cancels those that are still open after `limit`. Returns `false` if there were any.
    pub async fn finish(&self, limit: Duration) -> bool {
        self.phase.send_replace(Phase::Finishing);
        let have_ended = timeout(limit, self.phase.closed()).await.is_ok();
        self.phase.send_replace(Phase::Ended);
        have_ended
    }
}
