//! Takes the messages of a bridge's work queue, and reports the result of each.

use std::num::NonZeroU16;

use ciqadamq_core::{FailedAction, FailedState, FailureReason, WorkFailure};
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Delivery, GroupChange, Nack, Operation, PACKET_IDS, QoS, SubscriptionKey};

use super::former::{FormerQueues, Turn};
use super::{BridgeConsumer, BridgeError, BridgeMessage};
use crate::base::failure::Failure;
use crate::replica::Replica;

/// Before cluster version 9, a session gets no message while its oldest is a whole cycle of Packet Identifiers behind. So a
/// job that this many have passed returns to the queue, and gets a new identifier.
const PASSED_BY_MAX: u64 = PACKET_IDS as u64 / 4;

/// This node's exclusive use of a work queue. Dropping it returns the unfinished messages, and counts as no failure.
///
/// It holds up to [`ciqadamq_core::WorkSettings::fixed_window`] messages or 16 MiB.
pub struct WorkConsumer {
    inner: BridgeConsumer,
    group: SubscriptionKey,
    former: FormerQueues,
    /// The messages whose lanes have older ones in a former queue.
    behind: Vec<Job>,
    /// The number of jobs so far.
    loaded: u64,
}

/// One attempt at a message. Return it through [`WorkConsumer::finish`].
pub struct Job {
    /// It is the same at each attempt. No other copy or event has it, also after a restore.
    pub id: u128,
    /// The message.
    pub message: BridgeMessage,
    /// Whether the message or its lane has failed before.
    pub is_retry: bool,
    /// The failures of the message itself.
    pub failure: Option<WorkFailure>,
    delivery: Delivery,
    packet_id: NonZeroU16,
    /// The consumer's count of jobs when it got this one.
    serial: u64,
}

/// How an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The queue removes the message.
    Done,
    /// The message's lane waits, and the message is parked in the end.
    Failed(FailureReason),
    /// The queue takes the message back without a failure. It discards one that has expired, and counts the loss.
    Returned,
}

impl Job {
    /// Its number in the queue, as [`WorkConsumer::end_waits`] takes it.
    pub fn number(&self) -> u64 {
        self.delivery.work_place().unwrap_or_default()
    }

    /// Jobs with the same value may fail for one sender's reason. They are in one lane, or are events about one message.
    pub fn origin(&self) -> u64 {
        match self.delivery.event() {
            Some(_) => self.delivery.payload.0,
            None => self.delivery.work_lane().unwrap_or_default(),
        }
    }

    /// The userid of the login that has sent the message, if that is known.
    pub fn sender(&self) -> Option<&str> {
        self.delivery.sender()
    }
}

impl WorkConsumer {
    pub(super) fn new(inner: BridgeConsumer, group: SubscriptionKey, former: FormerQueues) -> Self {
        Self { inner, group, former, behind: Vec::new(), loaded: 0 }
    }

    /// Waits until [`Self::load`] may find messages. The call may be cancelled.
    pub async fn ready(&self) {
        self.inner.ready().await;
    }

    /// Returns the messages that have arrived, oldest first. Call it at least several times a second.
    ///
    /// It fails once the queue may have passed to another node. After an error, or if the call is cancelled, drop the consumer.
    pub async fn load(&mut self) -> Result<Vec<Job>, BridgeError> {
        self.inner.check()?;
        self.inner.mailbox.with(|state| {
            state.is_signalled = false;
            // A work queue stores all its messages, so a plugin has addressed these to the session itself.
            state.queue.drain();
        });
        let (packet_ids, stored, _) = self.inner.take_window();
        let loaded = self.inner.broker.sessions().contents().load(&stored).await.map_err(BridgeError)?;
        let mut jobs = Vec::with_capacity(loaded.len());
        for ((packet_id, stored), content) in packet_ids.into_iter().zip(stored).zip(loaded) {
            let delivery = stored.delivery;
            let Some((id, packet_id)) = delivery.work_id().zip(packet_id) else {
                return Err(BridgeError(Failure::other("the group is no longer a work queue")));
            };
            let message = self.inner.hand_out(content, Some(packet_id));
            self.loaded += 1;
            jobs.push(Job { id, message, is_retry: false, failure: None, delivery, packet_id, serial: self.loaded });
        }
        self.replica().read(|state| {
            for job in &mut jobs {
                job.is_retry = state.is_retry(&job.delivery);
                job.failure = state.failure_of(&job.delivery);
            }
        });
        Ok(self.keep_order(jobs))
    }

    /// Whether this node may begin an attempt. Without a lease it may not, because another node may have taken over.
    pub fn may_send(&self) -> bool {
        self.replica().log.availability() == Availability::Leased && self.inner.check().is_ok()
    }

    /// Whether a message has expired while it waited, or the operator has deleted it. Its verdict is then [`Verdict::Returned`].
    pub fn has_expired(&self, job: &Job) -> bool {
        // Only a failing message can be deleted by itself, and it then loses its record.
        let is_deleted = || self.replica().read(|state| state.failure_of(&job.delivery).is_none());
        job.delivery.expires_at <= self.replica().log.now() || job.failure.is_some() && is_deleted()
    }

    /// Whether a job that is not being sent must get [`Verdict::Returned`] now. Ask about once a second.
    pub fn must_return(&self, job: &Job) -> bool {
        self.loaded - job.serial > PASSED_BY_MAX || self.has_expired(job)
    }

    /// Ends attempts. A crash before the next commit repeats them, and so does the loss of the session.
    pub fn finish(&mut self, verdicts: Vec<(Job, Verdict)>) {
        let sent = verdicts.iter().filter(|(_, verdict)| *verdict != Verdict::Returned).count();
        self.inner.broker.metrics().sent.inc_by(sent as u64);
        self.report(&verdicts);
    }

    /// Lets the failing messages with these [numbers](Job::number) be tried again at once. It does not await the commit.
    pub async fn end_waits(&self, numbers: Vec<u64>) -> Result<(), BridgeError> {
        let change = GroupChange::HandleFailed(FailedState::Failing, FailedAction::Retry, numbers);
        let operation = Operation::ChangeGroup(self.group.clone(), Box::new(change));
        self.replica().propose_operation(operation, None).await.map(drop).map_err(BridgeError)
    }

    /// Returns the messages that no former queue holds back, among the new ones and those that were behind.
    ///
    /// The others give up their places in the window whenever a lane that need not wait has none.
    fn keep_order(&mut self, new: Vec<Job>) -> Vec<Job> {
        let mut jobs = std::mem::take(&mut self.behind);
        jobs.extend(new);
        if jobs.is_empty() {
            return jobs;
        }
        let now = self.replica().log.now();
        let judged = self.replica().read(|state| {
            let precedence = self.former.precedence(state, now)?;
            let turns: Vec<_> = jobs.iter().map(|job| precedence.turn_of(&job.delivery)).collect();
            let places_needed = if turns.contains(&Turn::Later) { precedence.places_needed() } else { 0 };
            Some((turns, places_needed))
        });
        let Some((turns, mut places_needed)) = judged else { return jobs };
        let is_awaited = places_needed > 0;
        let mut free = Vec::new();
        let mut ended = Vec::new();
        for (job, turn) in jobs.into_iter().zip(turns) {
            match turn {
                Turn::Now => free.push(job),
                Turn::Never => ended.push((job, Verdict::Done)),
                Turn::Later if places_needed > 0 || self.must_return(&job) => {
                    places_needed = places_needed.saturating_sub(1);
                    ended.push((job, Verdict::Returned));
                }
                Turn::Later => self.behind.push(job),
            }
        }
        self.report(&ended);
        if is_awaited {
            self.replica().hurry();
        }
        free
    }

    fn report(&self, verdicts: &[(Job, Verdict)]) {
        self.replica().with_outbox(&self.inner.mailbox, |outbox| {
            let Some(outbox) = outbox else { return };
            for (Job { packet_id, .. }, verdict) in verdicts {
                match *verdict {
                    Verdict::Done => outbox.settled(*packet_id, QoS::AtLeastOnce),
                    Verdict::Failed(reason) => outbox.nacked(*packet_id, QoS::AtLeastOnce, Nack::Fail(reason)),
                    Verdict::Returned => outbox.nacked(*packet_id, QoS::AtLeastOnce, Nack::Return),
                };
            }
        });
    }

    fn replica(&self) -> &Replica {
        self.inner.broker.replica()
    }
}
