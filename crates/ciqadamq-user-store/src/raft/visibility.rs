//! Makes a committed change visible before it is acknowledged.
//!
//! The node that took the change asks every member to apply it. The wait has a limit, so that a slow member does not
//! stall the others. A member that misses the limit refuses reads until it has applied the change. A member that stops
//! refuses reads first and then says so, because its address may fall silent instead of refusing connections.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ciqadamq_core::{NodeId, PeerError, Reachability};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::node::{LONG_PAUSE, Node};
use super::types::{Call, Incarnation, Reached, Reply};

/// How long a member may take to apply a change before it responds that it refuses reads.
const APPLY_WAIT: Duration = Duration::from_secs(1);
/// How long that response is awaited. A member that is later than this was paused, and refuses reads for that reason.
const RESPONSE_WAIT: Duration = APPLY_WAIT.saturating_add(LONG_PAUSE);
/// A member that has been silent for this long is not waited for.
const GONE_AFTER: Duration = Duration::from_secs(2);
/// How long a stopping node tries to tell a member. One that misses the notice waits as it does after a crash.
const LEAVING_WAIT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The log index that this node must have applied before it serves a read.
#[derive(Default)]
pub(crate) struct ReadBarrier {
    index: AtomicU64,
    /// The process is about to end, and serves no more reads.
    is_closed: AtomicBool,
}

impl ReadBarrier {
    pub(crate) fn index(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Lowers the barrier to a leader's read index, because the cluster may have lost the entry that it waits for.
    /// `before` is the barrier from before the leader was asked. One that has risen since then stays.
    pub(crate) fn lower(&self, before: u64, read_index: u64) {
        let _ = self.index.compare_exchange(before, before.min(read_index), Ordering::AcqRel, Ordering::Acquire);
    }
}

/// Raises the barrier when a wait for an entry ends, also if the wait is cancelled.
struct RaiseOnDrop<'a> {
    barrier: &'a ReadBarrier,
    index: u64,
}

impl Drop for RaiseOnDrop<'_> {
    fn drop(&mut self) {
        self.barrier.index.fetch_max(self.index, Ordering::AcqRel);
    }
}

impl Node {
    /// Whether this node lacks a change that it knows may have been acknowledged.
    pub(crate) fn lacks_acknowledged_change(&self) -> bool {
        let barrier = self.read_barrier.index();
        self.progress.applied_index() < barrier
    }
}

/// Waits until every reachable member has applied the entry or refuses reads. This node has until `deadline`.
pub(crate) async fn wait_for_members(node: &Node, index: u64, deadline: Instant) {
    let here = async {
        let _raise = RaiseOnDrop { barrier: &node.read_barrier, index };
        // After the deadline, the barrier hides the older state.
        let _ = timeout_at(deadline, node.progress.wait_applied(index)).await;
    };
    let others =
        node.other_members().into_iter().map(|(id, member)| wait_for_member(node, id, member.incarnation, index));
    tokio::join!(here, join_all(others));
}

async fn wait_for_member(node: &Node, id: NodeId, incarnation: Incarnation, index: u64) {
    let has_departed = || node.probes.has_departed((id, incarnation));
    if has_departed() || is_gone(node, id) {
        return;
    }
    let responded = timeout(RESPONSE_WAIT, async {
        loop {
            match node.network.call(id, Some(incarnation), Call::Reached(index), RESPONSE_WAIT).await {
                Ok(Reply::Reached(Reached::Yes | Reached::NotServing)) | Err(PeerError::Unreachable(_)) => return,
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    });
    let gone = async {
        while node.silent_for(id) < GONE_AFTER && !has_departed() {
            sleep(RETRY_PAUSE).await;
        }
    };
    let is_late = tokio::select! {
        biased;
        responded = responded => responded.is_err(),
        () = gone => true,
    };
    if is_late {
        tracing::debug!(node = id, index, "a member did not apply a change in time");
    }
}

/// One failed call may have been a short one to a busy node.
fn is_gone(node: &Node, id: NodeId) -> bool {
    matches!(node.network.peers.reachability(id), Reachability::Unreachable { since, .. } if since >= GONE_AFTER)
}

/// Ends this process's reads for good, and then tells the other members not to wait for it.
pub(crate) async fn leave(node: &Node) {
    node.read_barrier.is_closed.store(true, Ordering::Release);
    let members = node.other_members().into_iter().filter(|(id, _)| !is_gone(node, *id));
    let told = members.map(|(id, member)| async move {
        let call = Call::Leaving(node.probes.boot());
        if let Err(error) = node.network.call(id, Some(member.incarnation), call, LEAVING_WAIT).await {
            tracing::debug!(node = id, %error, "a member has not confirmed that this node leaves");
        }
    });
    join_all(told).await;
}

/// Responds to a member that is about to acknowledge an entry. Afterwards no read here shows an older state.
pub(crate) async fn respond(node: &Node, index: u64) -> Reached {
    // A node that is catching up needs it too: its read index may be older than this entry.
    let _raise = RaiseOnDrop { barrier: &node.read_barrier, index };
    let deadline = Instant::now() + APPLY_WAIT;
    while node.has_caught_up() && !node.read_barrier.is_closed() {
        if timeout(node.config.timing.tick(), node.progress.wait_applied(index)).await.is_ok() {
            return Reached::Yes;
        }
        // If one write already takes that long, waiting would only delay every change.
        if Instant::now() >= deadline || node.progress.disk.delay() >= APPLY_WAIT {
            break;
        }
    }
    Reached::NotServing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raise(barrier: &ReadBarrier, index: u64) {
        drop(RaiseOnDrop { barrier, index });
    }

    #[test]
    fn a_read_index_lowers_only_a_barrier_from_before_it_was_requested() {
        let barrier = ReadBarrier::default();
        raise(&barrier, 9);
        raise(&barrier, 7);
        barrier.lower(9, 12);
        assert_eq!(barrier.index(), 9);
        barrier.lower(9, 5);
        assert_eq!(barrier.index(), 5);
        raise(&barrier, 6);
        barrier.lower(5, 5);
        assert_eq!(barrier.index(), 6);
    }
}
