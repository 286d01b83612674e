//! The end of a message's path: the result of its commit, its direct recipients, and its outcome.

use std::sync::Arc;

use ciqadamq_core::{Confirmation, Purpose};
use ciqadamq_memory_pool::Permit;
use ciqadamq_session_state::{Feature, Refusal, Reply, State};
use rmqtt::types::{Publish, QoS};

use super::takers::Takers;
use super::{Origin, Pipeline, Publisher};
use crate::base::failure::Failure;
use crate::base::message::Message;
use crate::delivery::routing::Routed;
use crate::replica::{Commit, Committed};

/// A message that is routed, and proposed if it needs the log. It is always boxed, because it moves through a dozen
/// futures before it is complete.
pub(crate) struct Staged {
    pub(crate) routed: Routed,
    /// The pending commit. When it completes, its outcome moves to `result`.
    pub(super) commit: Option<Commit>,
    pub(super) result: Option<Result<Committed, Failure>>,
    /// See [`Origin::is_best_effort`]. This is never set for a Retained Message, because subscribers must not get a
    /// value that was not stored.
    pub(super) is_best_effort: bool,
    /// See [`Origin::is_acknowledged`].
    is_acknowledged: bool,
    pub(crate) takers: Takers,
    /// The message's part of the memory pool, unless its sender keeps that.
    permit: Option<Permit>,
}

/// Keeps the direct messages of one sender in order with its logged ones.
#[derive(Default)]
pub(crate) struct Order {
    /// The log entry that other nodes must apply before they deliver the sender's direct messages.
    pub(super) barrier: u64,
    /// Whether direct messages may be on their way to other nodes.
    pub(super) has_forwarded: bool,
    /// Whether some of those messages are for persistent sessions or members of groups.
    pub(super) has_forwarded_to_targets: bool,
    /// Whether the sender's QoS 2 messages open exchanges in the log, as those of a persistent session do.
    pub(crate) logs_exchanges: bool,
}

/// What became of a message. A failure has already been logged.
pub(crate) enum Outcome {
    /// The message is stored and delivered. The value is the number of its recipients.
    Published(usize),
    /// The log has an earlier copy of this QoS 2 message, or a message with its idempotency key.
    Duplicate,
    /// The log did not take the message, so only its direct recipients have it.
    Unstored(Failure),
    /// No recipient has the message. The sender must report that with [`Publisher::refuse`].
    Refused(Failure),
    /// The message may or may not be in the log. Its sender must neither acknowledge nor refuse it or any later
    /// message.
    Unknown(Failure),
}

impl Staged {
    pub(super) fn new(routed: Routed, origin: &Origin<'_>) -> Box<Self> {
        Box::new(Self {
            is_best_effort: origin.is_best_effort(routed.message.publish.qos) && !routed.is_retained,
            is_acknowledged: origin.is_acknowledged(&routed.message),
            takers: Takers::NotOnlySubscribers,
            routed,
            commit: None,
            result: None,
            permit: None,
        })
    }

    /// A message that has no recipients now, because it is delayed or repeated.
    pub(crate) fn unrouted(message: Arc<Message>, commit: Option<Commit>) -> Box<Self> {
        Box::new(Self {
            routed: Routed::nowhere(message),
            commit,
            result: None,
            is_best_effort: false,
            is_acknowledged: false,
            takers: Takers::NotOnlySubscribers,
            permit: None,
        })
    }

    /// Keeps a permit until the message is complete.
    pub(crate) fn holding(mut self: Box<Self>, permit: Option<Permit>) -> Box<Self> {
        self.permit = permit;
        self
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.commit.is_some()
    }
}

impl Publisher {
    /// Waits for a message's commit if necessary, and hands the message to its direct recipients. Call it in the order
    /// of the sender's messages. The sender's response must wait for the confirmations, in [`super::Unconfirmed`].
    pub(crate) async fn complete(&self, staged: Box<Staged>, order: &mut Order) -> (Outcome, Vec<Confirmation>) {
        let Staged { mut routed, commit, mut result, is_best_effort, is_acknowledged, permit: _permit, .. } = *staged;
        if let Some(commit) = commit {
            result = Some(Box::pin(commit.done()).await);
        }
        let mut outcome = Outcome::Published(routed.count);
        if let Some(result) = result {
            outcome = match self.after_commit(&mut routed, result, order).await {
                Ok(outcome) => outcome,
                // The sender has lost its session, and its next connection sends the message again.
                Err(failure @ Failure::Refused(Refusal::Stale)) => Outcome::Unknown(failure),
                Err(failure) => {
                    self.env.report_unstored(&routed.message, &failure);
                    match failure {
                        _ if is_best_effort => Outcome::Unstored(failure),
                        Failure::Refused(Refusal::StoreFull | Refusal::TooManyRetained) | Failure::UserLimit(_) => {
                            Outcome::Refused(failure)
                        }
                        _ => Outcome::Unknown(failure),
                    }
                }
            };
        }
        match outcome {
            Outcome::Published(_) | Outcome::Unstored(_) => {}
            Outcome::Duplicate | Outcome::Refused(_) | Outcome::Unknown(_) => return (outcome, Vec::new()),
        }
        order.has_forwarded |= routed.is_for_other_nodes();
        order.has_forwarded_to_targets |=
            routed.targets.iter().any(|target| target.connection.0.node != self.env.scx().node.id());
        let mut confirmations = Vec::new();
        self.dispatcher.deliver(routed, order.barrier, is_acknowledged.then_some(&mut confirmations)).await;
        (outcome, confirmations)
    }

    /// Whether the log could deliver this message before the sender's earlier direct messages. If so, the caller must
    /// complete those first.
    pub(crate) fn could_overtake<R>(
        &self,
        publish: &Publish,
        purpose: Purpose,
        has_list: bool,
        pipeline: &Pipeline<R>,
    ) -> bool {
        if publish.retain && self.retention.logs_retained() {
            return true;
        }
        if publish.qos == QoS::ExactlyOnce && pipeline.order.logs_exchanges && self.relays_exchanges() {
            return true;
        }
        if publish.qos != QoS::AtMostOnce {
            return !self.dispatcher.unlinked_nodes().is_empty();
        }
        // A QoS 0 message goes through the log if it has a list of userids, or matches a stream, a named queue or a work queue.
        let is_logged = |state: &State| {
            let matches = state.matches(&publish.topic, "");
            let mut groups = matches.route.shares.iter().filter_map(|id| state.shared_queue(*id));
            !matches.streams.is_empty() || !matches.queues.is_empty() || groups.any(|group| group.work.is_some())
        };
        let may_be_logged = || self.replica.log.estimate(&publish.topic).is_none_or(|estimate| estimate.shared > 0);
        !purpose.is_online_only
            && pipeline.has_targeted_messages()
            && (has_list || may_be_logged() && self.replica.read(is_logged))
    }

    /// Waits until the other nodes have queued the sender's direct messages, so that none is overtaken through the log.
    pub(crate) async fn flush_forwarded(&self, order: &mut Order) {
        order.has_forwarded_to_targets = false;
        if std::mem::take(&mut order.has_forwarded) {
            self.dispatcher.flush_forwarded().await;
        }
    }

    async fn after_commit(
        &self,
        routed: &mut Routed,
        result: Result<Committed, Failure>,
        order: &mut Order,
    ) -> Result<Outcome, Failure> {
        let committed = result?.durable()?;
        let recipients = match committed.reply {
            Reply::Duplicate => {
                self.env.metrics().repeated.inc_by(routed.message.idempotency_key.is_some().into());
                return Ok(Outcome::Duplicate);
            }
            Reply::Published(logged) => {
                logged + routed.relayed + routed.local.len() + routed.nodes.len() + routed.targets.len()
            }
            _ => routed.count,
        };
        order.barrier = committed.index;
        if routed.is_retained {
            Box::pin(self.complete_retained(routed, committed)).await?;
        } else if routed.relayed > 0 {
            // The sender's next direct message must not overtake this one.
            Box::pin(self.replica.reach(committed.index)).await;
        }
        Ok(Outcome::Published(recipients))
    }

    /// Waits until every node has a retained message, and leaves in `routed` only the recipients that the log does not
    /// serve. From cluster version 3 on, each node hands the message to its clean sessions in the order of the log.
    async fn complete_retained(&self, routed: &mut Routed, committed: Committed) -> Result<(), Failure> {
        self.replica.reach_everywhere(committed.index).await?;
        if Feature::RelayedRetained.is_in(committed.version) {
            routed.local.clear();
            routed.nodes.clear();
            self.replica.reach(committed.index).await;
        } else {
            // A clean session that subscribes meanwhile is either found now, or finds the message in its replica.
            self.routing.find_clean_subscribers(routed).await;
        }
        Ok(())
    }
}
