//! Ordered links that carry frames to the other nodes.
//!
//! rmqtt's own forwarding reorders messages and loses them when a connection breaks. Here every frame has a sequence
//! number, and stays in the sender's [`queue`] until it is acknowledged. A new connection resumes after the last frame
//! that the receiver handled.

pub(crate) mod dial;
pub(crate) mod handshake;
mod ledger;
mod queue;
mod receive;
mod send;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_core::{Confirmation, FrameHandler, NodeId, watched};
use futures::future::join_all;
use tokio::time::Instant;

use crate::member::Member;
use handshake::Caller;
use queue::Queue;
use receive::Receiver;
pub(crate) use send::SILENT;

/// A connection between two nodes. TLS may hold written bytes back until it is flushed.
pub(crate) type Socket = Box<dyn ciqadamq_gate::Duplex>;

pub(crate) struct Links {
    member: Arc<Member>,
    queues: BTreeMap<NodeId, Arc<Queue>>,
    receivers: BTreeMap<NodeId, Receiver>,
    /// The handler, and when this node began to accept frames.
    started: OnceLock<(Arc<dyn FrameHandler>, Instant)>,
}

impl Links {
    pub fn new(member: Arc<Member>) -> Self {
        let queues = member.others.iter().map(|node| (*node, Arc::new(Queue::new()))).collect();
        let receivers = member.others.iter().map(|node| (*node, Receiver::default())).collect();
        Self { member, queues, receivers, started: OnceLock::new() }
    }

    /// Starts sending and receiving. Returns `false` if that has happened before.
    pub fn start(&self, handler: Arc<dyn FrameHandler>) -> bool {
        if self.started.set((handler.clone(), Instant::now())).is_err() {
            return false;
        }
        for (node, queue) in &self.queues {
            queue.note_progress();
            tokio::spawn(watched("the link to a node", send::run(self.member.clone(), *node, queue.clone())));
            tokio::spawn(watched("the lag of a node", send::record_lag(handler.clone(), *node, queue.clone())));
        }
        true
    }

    /// Queues a frame, or drops it and returns `false`. `confirmations` is given if a publisher waits for the frame.
    pub async fn send(&self, node: NodeId, frame: Vec<u8>, mut confirmations: Option<&mut Vec<Confirmation>>) -> bool {
        if let Some(confirmations) = confirmations.take_if(|_| self.started.get().is_none()) {
            confirmations.push(refusal());
        }
        let Member { liveness, metrics, .. } = &*self.member;
        let queued = liveness.is_target(node) && self.queues[&node].push(frame, confirmations.as_deref_mut()).await;
        if let Some(confirmations) = confirmations.filter(|_| !queued) {
            confirmations.extend(self.queues.get(&node).and_then(|queue| queue.pass_over()));
        }
        let counter = if queued { &metrics.forwarded } else { &metrics.dropped };
        counter.inc();
        queued
    }

    pub async fn flush(&self) {
        join_all(self.queues.values().map(|queue| queue.flush())).await;
    }

    /// Reads an authenticated connection to its end.
    pub async fn receive(&self, socket: Socket, caller: &Caller) -> anyhow::Result<()> {
        let (handler, since) = self.started.get().context("this node does not accept frames yet")?;
        self.receivers[&caller.node].receive(socket, caller.boot, &**handler, *since).await
    }

    /// Whether the links to and from a node have both been up.
    pub(crate) fn has_connected(&self, node: NodeId) -> bool {
        self.queues[&node].has_connected() && self.receivers[&node].has_connected()
    }

    /// The number of unacknowledged frames for each node.
    pub fn waiting(&self) -> BTreeMap<NodeId, usize> {
        self.queues.iter().map(|(node, queue)| (*node, queue.len())).collect()
    }

    /// How long a link has made no progress. Zero before the links are started.
    pub(crate) fn silent_for(&self, node: NodeId) -> Duration {
        self.started.get().map_or(Duration::ZERO, |_| self.queues[&node].progress().elapsed())
    }
}

/// The confirmation of a node whose links have not started. Nothing would end the publisher's wait until they do.
fn refusal() -> Confirmation {
    Box::pin(std::future::ready(false))
}
