//! An AMQP client's messages: hooks, checks, the log, and their results in order.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ciqadamq_core::{Publication, PublishOutcome, QueueError};
use ciqadamq_protocol::code;
use ciqadamq_session_state::{Audience, Command, KeyedMessage, Refusal, Reply, Retain};
use rmqtt::codec::v5::PublishAckReason;
use rmqtt::types::{From, Publish, QoS};
use tokio::time::{Instant, timeout_at};

use super::QueueClient;
use crate::access::event_topics;
use crate::delivery::encode_with_annex;
use crate::delivery::message::{Message, validate};
use crate::delivery::routing::{Logging, Plan, Routed};
use crate::mqtt::THROTTLE_MAX;
use crate::operations::named_queues::unavailable;
use crate::replica::failure::{COMMIT_WAIT, Failure};
use crate::replica::notices::BEHIND;
use crate::replica::{Commit, Committed, Flush};

/// Reading pauses at either limit.
const PUBLICATIONS_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;

/// The messages that have no outcome yet, oldest first.
#[derive(Default)]
pub(super) struct Publications {
    entries: VecDeque<Entry>,
    bytes: usize,
}

struct Entry {
    routed: Routed,
    commit: Option<Commit>,
    result: Option<Result<Committed, Failure>>,
    deadline: Instant,
}

impl Publications {
    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= PUBLICATIONS_MAX || self.bytes >= BYTES_MAX
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.entries.front().map(|entry| entry.deadline)
    }

    /// Ready when the first message waits for nothing more.
    pub(super) fn poll_front(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(entry) = self.entries.front_mut() else { return Poll::Pending };
        if let Some(commit) = &mut entry.commit {
            entry.result = Some(ready!(commit.poll_done(cx)));
            entry.commit = None;
        }
        Poll::Ready(())
    }

    fn push(&mut self, routed: Routed, proposed: Result<Option<Commit>, Failure>) {
        self.bytes += routed.weight();
        let (commit, result) = proposed.map_or_else(|failure| (None, Some(Err(failure))), |commit| (commit, None));
        self.entries.push_back(Entry { routed, commit, result, deadline: Instant::now() + COMMIT_WAIT });
    }

    fn pop(&mut self, cx: &mut Context<'_>) -> Option<Entry> {
        if self.poll_front(cx).is_pending() {
            let overdue = self.entries.front_mut().filter(|entry| entry.deadline <= Instant::now())?;
            overdue.result = Some(Err(Failure::TimedOut));
        }
        self.entries.pop_front().inspect(|entry| self.bytes -= entry.routed.weight())
    }
}

impl QueueClient {
    pub(super) async fn stage(&mut self, publication: Publication<Publish>) -> Result<(), QueueError> {
        let Publication { message, reaches_mqtt, key, is_direct, expiry_millis, annex, is_confirmed } = publication;
        let broker = self.broker.clone();
        let replica = broker.replica();
        let availability = replica.hold().await;
        self.check_open()?;
        if !replica.may_acknowledge(availability) {
            return Err(unavailable(Failure::NoQuorum));
        }
        let from = From::from_custom(self.session.engine.id.clone());
        let mut publish = message.create_time(replica.log.now());
        if reaches_mqtt {
            publish = self.hooks.message_publish(from.clone(), &publish).await.unwrap_or(publish);
            self.authorize(&publish).await?;
        }
        if let Some(pause) = self.session.principal.as_ref().and_then(|principal| principal.meter.take_owed()) {
            broker.metrics().throttled.inc();
            self.throttled_until = Some(Instant::now() + pause.min(THROTTLE_MAX));
        }
        let message = Arc::new(Message::new(from, publish));
        let has_queues = is_direct || replica.read(|state| state.has_bound_queue(&key));
        let (routed, plan) = if reaches_mqtt {
            let logging = match () {
                () if has_queues => Logging::Always,
                () if is_confirmed || !self.publications.entries.is_empty() => Logging::InOrder,
                () => Logging::IfNeeded,
            };
            let msg_id = broker.dispatcher().archive(&self.session.engine, &message).await;
            broker.routing().route(message.clone(), msg_id, logging).await
        } else {
            broker.metrics().received.inc();
            (Routed::nowhere(message.clone()), has_queues.then(|| Plan::to(Audience::All)))
        };
        if replica.reports.len() > BEHIND {
            replica.reports.handled(THROTTLE_MAX).await;
        }
        let proposing = async {
            match plan {
                Some(plan) if plan.unawaited.is_some() => broker.dispatcher().propose(&message, plan).await,
                Some(plan) => {
                    replica.check_disk()?;
                    let flush = Flush::now_if(is_confirmed || message.publish.qos != QoS::AtMostOnce);
                    let message = *encode_with_annex(broker.config(), &message, &annex, Retain::No, plan)?;
                    let keyed = KeyedMessage {
                        message,
                        reaches_sessions: reaches_mqtt,
                        key: key.into(),
                        is_direct,
                        expiry_millis,
                    };
                    replica.submit(flush, |node| node.publish_keyed(self.session.connection, keyed)).await.map(Some)
                }
                None if routed.must_follow_log => replica.propose(Command::Beat, Flush::Later).await.map(Some),
                None => Ok(None),
            }
        };
        let proposed = proposing.await;
        self.publications.push(routed, proposed);
        Ok(())
    }

    /// Hands the messages whose commits are done to their direct recipients.
    pub(super) async fn complete_publications(&mut self, outcomes: &mut Vec<PublishOutcome>) -> Result<(), QueueError> {
        while let Some(Entry { routed, result, .. }) = poll_fn(|cx| Poll::Ready(self.publications.pop(cx))).await {
            let mut count = routed.count;
            match result.map(|result| result?.durable()) {
                None => {}
                Some(Ok(committed)) => {
                    self.barrier = committed.index;
                    if let Reply::Published(logged) = committed.reply {
                        count = logged + routed.local.len() + routed.nodes.len() + routed.targets.len();
                    }
                }
                Some(Err(failure)) => {
                    self.broker.env().report_unstored(&routed.message, &failure);
                    if matches!(failure, Failure::Refused(Refusal::StoreFull) | Failure::Disk(_)) {
                        outcomes.push(PublishOutcome::Refused);
                        continue;
                    }
                    // The message may be in the log, so the client must get no verdict on it or on a later one.
                    self.publications = Publications::default();
                    return Err(unavailable(failure));
                }
            }
            if count == 0 {
                self.broker.scx().extends.hook_mgr().message_nonsubscribed(routed.message.from.clone()).await;
            }
            outcomes.push(if count > 0 { PublishOutcome::Routed } else { PublishOutcome::Unroutable });
            self.broker.dispatcher().deliver(routed, self.barrier).await;
        }
        Ok(())
    }

    /// Completes all messages, for a connection that ends. A failure is logged.
    pub(super) async fn drain_publications(&mut self) {
        while self.complete_publications(&mut Vec::new()).await.is_ok()
            && let Some(deadline) = self.publications.deadline()
        {
            // The next round reports a message that is overdue.
            let _ = timeout_at(deadline, poll_fn(|cx| self.publications.poll_front(cx))).await;
        }
    }

    async fn authorize(&self, publish: &Publish) -> Result<(), QueueError> {
        let principal = self.session.principal.as_deref();
        let id = &self.session.engine.id;
        let verdict = self.hooks.message_publish_check_acl(publish).await.pub_res();
        let may_publish = event_topics::allows(self.broker.owners(), &publish.topic, self.is_superuser, principal);
        if verdict.reason_code == PublishAckReason::NotAuthorized || !may_publish {
            self.broker.scx().metrics.client_publish_auth_error_inc();
            self.broker.recorder().refused_publish(id, &publish.topic, code::NOT_AUTHORIZED, None);
            return Err(QueueError::Denied("the ACL does not allow this topic; `ciqadamq acl check` shows why".into()));
        }
        let is_trusted = self.broker.env().allows_control_characters(self.is_superuser, principal);
        let reason = match validate(publish, is_trusted) {
            Ok(()) if verdict.is_success() => return Ok(()),
            Ok(()) => "the topic or a property is not valid in MQTT",
            Err(violation) => violation.reason,
        };
        self.broker.recorder().refused_publish(id, &publish.topic, verdict.reason_code.into(), Some(reason));
        Err(QueueError::Invalid(reason.into()))
    }
}
