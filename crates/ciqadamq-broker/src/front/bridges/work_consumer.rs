//! Takes the messages of a bridge's work queue, and reports the result of each.

use std::collections::VecDeque;
use std::num::NonZeroU16;

use ciqadamq_core::FailureReason;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Delivery, Nack, QoS, State};

use super::{BridgeConsumer, BridgeError, BridgeMessage};
use crate::base::failure::Failure;
use crate::replica::Replica;

/// This node's exclusive use of a work queue. Dropping it returns the unfinished messages, and counts as no failure.
///
/// It holds up to [`ciqadamq_core::WorkSettings::fixed_window`] messages or 16 MiB.
pub struct WorkConsumer {
    inner: BridgeConsumer,
    /// The messages that have arrived and are not handed out, oldest first.
    waiting: VecDeque<Job>,
    /// The messages whose lanes have older ones in the queue that an edit has replaced.
    behind: Vec<Job>,
}

/// One attempt at a message. Return it through [`WorkConsumer::finish`] or [`WorkConsumer::put_back`].
pub struct Job {
    /// It is the same at each attempt. No other copy or event has it, also after a restore.
    pub id: u128,
    /// The message.
    pub message: BridgeMessage,
    /// Whether the message or its lane has failed before.
    pub is_retry: bool,
    delivery: Delivery,
    packet_id: NonZeroU16,
}

impl Job {
    /// The userid of the login that has sent the message, if that is known.
    pub fn sender(&self) -> Option<&str> {
        self.delivery.sender()
    }
}

impl WorkConsumer {
    pub(super) fn new(inner: BridgeConsumer) -> Self {
        Self { inner, waiting: VecDeque::new(), behind: Vec::new() }
    }

    /// Waits until [`Self::load`] may find messages. The call may be cancelled.
    pub async fn ready(&self) {
        self.inner.ready().await;
    }

    /// Reads the messages that have arrived. Call it at least several times a second.
    ///
    /// It fails once the queue may have passed to another node. After an error, or if the call is cancelled, drop the consumer.
    pub async fn load(&mut self) -> Result<(), BridgeError> {
        self.inner.check()?;
        self.inner.mailbox.with(|state| {
            state.is_signalled = false;
            // A work queue stores all its messages, so a plugin has addressed these to the session itself.
            state.queue.drain();
        });
        let (packet_ids, stored, _) = self.inner.take_window();
        let loaded = self.inner.broker.sessions().contents().load(&stored).await.map_err(BridgeError)?;
        let mut jobs = std::mem::take(&mut self.behind);
        for ((packet_id, stored), content) in packet_ids.into_iter().zip(stored).zip(loaded) {
            let delivery = stored.delivery;
            let Some((id, packet_id)) = delivery.work_id().zip(packet_id) else {
                return Err(BridgeError(Failure::other("the group is no longer a work queue")));
            };
            let message = self.inner.hand_out(content, Some(packet_id));
            let is_retry = self.replica().read(|state| state.is_retry(&delivery));
            jobs.push(Job { id, message, is_retry, delivery, packet_id });
        }
        let (behind, free) = self.replica().read(|state| jobs.into_iter().partition(|job| self.is_behind(state, job)));
        self.behind = behind;
        self.waiting.extend(free);
        Ok(())
    }

    /// Hands out the oldest loaded message, and passes over the retries unless `takes_retry` is set.
    ///
    /// A node without a lease gets none, because another node may have taken over.
    pub fn next(&mut self, takes_retry: bool) -> Option<Job> {
        if self.replica().log.availability() != Availability::Leased || self.inner.check().is_err() {
            return None;
        }
        loop {
            let position = self.waiting.iter().position(|job| takes_retry || !job.is_retry)?;
            let job = self.waiting.remove(position)?;
            if job.delivery.expires_at > self.replica().log.now() {
                return Some(job);
            }
            // The group discards it, and counts the loss.
            self.decline(&job, Nack::Return);
        }
    }

    /// Takes back a message that has not been tried.
    pub fn put_back(&mut self, job: Job) {
        self.waiting.push_front(job);
    }

    /// Acknowledges a message, or makes its lane wait. A crash before the next commit repeats it.
    pub fn finish(&mut self, job: Job, result: Result<(), FailureReason>) {
        self.inner.broker.metrics().sent.inc();
        match result {
            Ok(()) => self.inner.acknowledge(&[job.message.receipt()]),
            Err(reason) => self.decline(&job, Nack::Fail(reason)),
        }
    }

    /// If the session is lost, its next consumer gets the message again.
    fn decline(&self, job: &Job, nack: Nack) {
        self.replica().with_outbox(&self.inner.mailbox, |outbox| outbox?.nacked(job.packet_id, QoS::AtLeastOnce, nack));
    }

    fn is_behind(&self, state: &State, job: &Job) -> bool {
        let Some(session) = state.session(&self.inner.mailbox.id.client_id) else { return false };
        let mut groups = session.subscriptions.iter().filter_map(|subscription| state.share(&subscription.key));
        session.subscriptions.len() > 1 && groups.any(|group| state.has_lane_elsewhere(group, &job.delivery))
    }

    fn replica(&self) -> &Replica {
        self.inner.broker.replica()
    }
}

impl Drop for WorkConsumer {
    fn drop(&mut self) {
        self.replica().with_node(|node, state| node.excuse(state, self.inner.connection));
    }
}
