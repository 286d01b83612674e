//! Learns the addresses of a NAT pool from which other nodes connect.
//!
//! A node's few standing connections show only some of them. When an unknown address calls the raft's port, this node
//! asks the others to open many authenticated connections, each of which makes its source address known.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::NodeId;
use futures::{StreamExt as _, stream};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::link::dial;
use crate::link::handshake::GRPC;
use crate::member::Member;
use crate::wire::{Ask, call};

/// The connections of one introduction. They miss a given one of four random addresses once in 10,000 times.
const CONNECTIONS: usize = 32;
/// They must fit the reserve of open files.
const AT_ONCE: usize = 4;
const TIME_LIMIT: Duration = Duration::from_secs(2);
/// The pause after an introduction, which limits the work that strangers can cause.
const PAUSE: Duration = Duration::from_millis(500);

/// Asks `node` for an introduction after each call from an unknown address, for as long as the process runs.
pub(crate) async fn request(member: Arc<Member>, node: NodeId) {
    let mut unknown_callers = member.raft_guard.unknown_callers();
    let ask = Ask::Introduce { to: member.config.node };
    while unknown_callers.changed().await.is_ok() {
        if let Err(error) = call(&*member.deps.peers, node, &ask, TIME_LIMIT).await {
            debug!(node, error = format!("{error:#}"), "a node did not show its addresses");
        }
        sleep(PAUSE).await;
    }
}

/// Shows `node` the addresses from which this node connects.
pub(crate) async fn introduce(member: &Member, node: NodeId) {
    let connect = |attempt: usize| async move { drop(dial::authenticated(member, node, GRPC, attempt).await) };
    // The links to the node fail for the same reasons, and warn of them.
    timeout(TIME_LIMIT, stream::iter(0..CONNECTIONS).for_each_concurrent(AT_ONCE, connect)).await.ok();
}
