//! Sessions for the plugin that speaks AMQP.
//!
//! Such a connection logs in as a clean MQTT 5 session would, so that throttling, limits, revocation, hooks and listings
//! treat both alike. Its window in the log holds the messages that named queues have assigned to it.

mod assignments;
mod dead_letters;
mod declarations;
mod event_keys;
mod lifecycle;
mod publish;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use ciqadamq_core::{
    AUDIT, ConsumerRank, DeathReason, ExchangeName, ExchangeRequest, PayloadReader, Principal, Provenance, Publication,
    PublishOutcome, QueueConnection, QueueError, QueueLoginRefusal, QueueProgress, QueueReply, QueueRequest, Routing,
    Secret, Settlement, StoredMessage, excerpt,
};
use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_protocol::code;
use ciqadamq_session_state::{Delivery, ShareId};
use futures::FutureExt as _;
use rmqtt::hook::Hook;
use rmqtt::types::{Publish, QoS, Subscribe};
use tokio::time::{Instant, Sleep, sleep_until};
use tracing::warn;

pub(crate) use self::dead_letters::resolve_referrals;
pub(crate) use self::lifecycle::Connector;
use crate::base::close::{Close, SHORT_OF_MEMORY};
use crate::base::mailbox::memory::Direction;
use crate::base::message::Message;
use crate::front::broker::Broker;
use crate::front::reload;
use crate::front::topology::exchange_changes;
use crate::front::topology::queue_changes::{self, unavailable};
use crate::publish::{Envelope, Pipeline, Unconfirmed};
use crate::replica::Flush;
use crate::sessions::access::event_topics;
use crate::sessions::session::Session;

struct QueueClient {
    broker: Arc<Broker>,
    session: Arc<Session>,
    hooks: Arc<dyn Hook>,
    /// The messages that have no outcome yet.
    pipeline: Pipeline<()>,
    /// The assigned messages that have not been read, by position. The log has their content.
    unread: BTreeMap<u64, Delivery>,
    /// The queues that the client reads. The client must be told when one of them is deleted.
    queues: BTreeSet<ShareId>,
    /// The outcomes of the completed messages that the client has not been told.
    outcomes: Unconfirmed<PublishOutcome>,
    throttled_until: Option<Instant>,
    /// A message that waits for its user's turn until `throttled_until`.
    held: Option<(Arc<Message>, Box<Envelope>)>,
    /// When the credential expires, if that ends the connection.
    expires_at: Option<Instant>,
    /// Set to the earliest deadline. A deadline that moves later does not reset it.
    timer: Option<Pin<Box<Sleep>>>,
}

#[async_trait]
impl QueueConnection<Publish> for QueueClient {
    fn principal(&self) -> Option<&Principal> {
        self.session.caller.principal()
    }

    fn is_superuser(&self) -> bool {
        self.session.caller.is_superuser()
    }

    fn is_trusted(&self) -> bool {
        self.session.caller.is_trusted()
    }

    async fn may_subscribe(&self, filter: &str) -> bool {
        let Ok(request) = Subscribe::from_v3(&filter.into(), QoS::AtLeastOnce, false, false) else { return false };
        event_topics::allows(self.broker.owners(), filter, self.is_superuser())
            && self.hooks.client_subscribe_check_acl(&request).await.is_none_or(|verdict| verdict.success().is_some())
    }

    async fn renew_credential(&mut self, secret: Secret) -> Result<(), QueueLoginRefusal> {
        self.renew(&secret).await
    }

    fn report_denial(&self, action: &'static str, subject: &str, reason: &str) {
        let id = &self.session.engine.id;
        if action == "publish" {
            self.broker.recorder().refused_publish(id, subject, code::NOT_AUTHORIZED, Some(reason));
        } else {
            self.broker.recorder().refused_subscription(id, subject, reason);
        }
        let refusal = (id.username_ref(), subject, reason);
        if let Some(suppressed) = self.broker.env().log_budget().spend_about(action, refusal) {
            warn!(
                target: AUDIT,
                event = "amqp_refused",
                action,
                subject = excerpt(subject),
                reason = excerpt(reason),
                username = id.username_ref(),
                client_id = &*id.client_id,
                address = id.remote_addr.map(tracing::field::display),
                suppressed,
                "AMQP request refused"
            );
        }
    }

    async fn request(&mut self, queue: &str, request: QueueRequest) -> Result<QueueReply, QueueError> {
        self.check_open()?;
        self.check_keys_of(&request)?;
        let replica = self.broker.replica();
        replica.hold().await;
        let request = queue_changes::within_version(replica, request)?;
        // Only changes must be flushed to disk. Adding a consumer need not be, because a restart ends every consumer.
        let joins = matches!(request, QueueRequest::Consume { .. } | QueueRequest::Get);
        let flush = Flush::now_if(queue_changes::is_change(&request));
        let commit = if self.shows_backend(queue, &request) {
            self.declare_as_backend(queue, &request).await
        } else {
            self.propose_request(self.session.connection, queue, &request, flush).await
        };
        let reply = match queue_changes::complete(replica, queue, &request, commit.map_err(unavailable)?).await {
            // The log answers `Locked` both when another connection owns the queue and when only the exclusive flag
            // differs.
            Err(QueueError::Locked) if request.declaration().is_some() && self.may_use(queue) => {
                return Err(QueueError::ExclusiveDiffers);
            }
            result => result?,
        };
        let is_bind = matches!(request, QueueRequest::Bind(_) | QueueRequest::BindTo(_));
        if let Some(binding) = request.binding().filter(|_| is_bind) {
            reload::recheck_binding(&self.broker, &self.session, queue, binding).await.map_err(unavailable)?;
        }
        if queue_changes::is_change(&request) {
            replica.read(|state| self.session.watch_account(state, &self.broker.metrics().discards, 0));
        }
        if joins {
            self.queues.insert(ShareId(reply.id));
            // The queue may have been deleted already, and the signal makes `take_assignments` look for that.
            self.session.mailbox.signal();
        }
        Ok(reply)
    }

    fn can_publish(&self) -> bool {
        self.throttled_until.is_none() && !self.pipeline.is_full() && !self.outcomes.is_full()
    }

    fn awaits_turn(&self) -> bool {
        self.held.is_some()
    }

    async fn publish(
        &mut self,
        publication: Publication<Publish>,
        routing: Routing,
        priority: u8,
    ) -> Result<(), QueueError> {
        self.stage(publication, routing, priority).await
    }

    async fn change_exchange(&mut self, name: &ExchangeName, request: ExchangeRequest) -> Result<(), QueueError> {
        self.check_open()?;
        if let ExchangeRequest::Bind(binding) = &request {
            self.check_binding_key(binding)?;
        }
        let replica = self.broker.replica();
        let id = self.session.connection;
        exchange_changes::change(replica, name, request, |node, name, request| {
            node.request_exchange(id, name, request)
        })
        .await?;
        replica.read(|state| self.session.watch_account(state, &self.broker.metrics().discards, 0));
        Ok(())
    }

    fn reject(&mut self, positions: &[u64]) {
        let id = self.session.connection;
        self.broker.replica().with_node(|node, state| node.give_up(state, id, positions, DeathReason::Rejected));
    }

    fn set_rank(&mut self, queue: u64, rank: ConsumerRank) {
        let id = self.session.connection;
        self.broker.replica().with_node(|node, state| node.set_rank(state, id, ShareId(queue), rank));
    }

    fn consumer_timeout_millis(&self, queue: u64) -> Option<u64> {
        self.broker.replica().read(|state| state.consumer_timeout_millis(ShareId(queue)))
    }

    fn provenance(&self, position: u64) -> Provenance {
        self.unread.get(&position).map(Delivery::provenance).unwrap_or_default()
    }

    fn is_blocked(&self) -> bool {
        self.broker.env().alarm().messages.holds(&self.session.mailbox)
    }

    fn pauses_uploads(&self) -> bool {
        self.broker.env().alarm().uploads.holds(&self.session.mailbox)
    }

    fn read_bytes_max(&self) -> u32 {
        let memory = self.broker.env().memory();
        // Large headers show only once a message is read, and an AMQP delivery cannot wait after that.
        let is_large = |delivery: &Delivery| delivery.size as usize > SMALL_BYTES;
        let must_wait = !memory.has_room_for_assigned()
            && !memory.has_room(self.is_trusted())
            && self.unread.values().any(is_large)
            && memory.delays_copy(&self.session.mailbox, self.is_trusted());
        if must_wait { SMALL_BYTES as u32 } else { u32::MAX }
    }

    fn has_idempotency_keys(&self) -> bool {
        self.broker.replica().log.has_idempotency_keys()
    }

    fn must_save_memory(&self) -> bool {
        self.broker.env().memory().must_save()
    }

    fn report_buffers(&mut self, bytes: usize, is_full: bool, transferred: u64) {
        let bytes = bytes + self.held.as_ref().map_or(0, |(message, _)| message.size());
        self.broker.env().memory().set_buffered(&self.session.mailbox, bytes, Direction::of_socket(is_full));
        self.session.mailbox.measure_progress(|| transferred);
    }

    fn set_credit(&mut self, queue: u64, limit: u64) {
        let id = self.session.connection;
        self.broker.replica().with_node(|node, state| node.set_credit(state, id, ShareId(queue), limit));
    }

    fn settle(&mut self, positions: &[u64], settlement: Settlement) {
        for position in positions {
            self.unread.remove(position);
        }
        self.broker.replica().with_node(|node, _| node.settle(self.session.connection, positions, settlement));
    }

    fn poll_progress(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let has_news = self.session.mailbox.with(|state| {
            state.waker.get_or_insert_with(|| cx.waker().clone());
            state.is_signalled || state.close.is_some() || state.queue.front().is_some()
        });
        let is_ready = has_news
            || self.pipeline.poll_front(cx).is_ready()
            || self.outcomes.poll_front(cx).is_ready()
            || self.poll_timer(cx);
        if is_ready { Poll::Ready(()) } else { Poll::Pending }
    }

    async fn progress(&mut self) -> Result<QueueProgress, QueueError> {
        self.throttled_until.take_if(|until| *until <= Instant::now());
        if self.throttled_until.is_none()
            && let Some((message, envelope)) = self.held.take()
        {
            self.check_publisher().await?;
            self.submit(message, envelope).await;
        }
        let mut progress = QueueProgress::default();
        self.complete_publications().await?;
        while let Some(outcome) = self.outcomes.pop().await {
            progress.outcomes.push(outcome.map_err(unavailable)?);
        }
        self.check_open()?;
        self.take_assignments(&mut progress).await;
        Ok(progress)
    }

    async fn read(&mut self, positions: &[u64]) -> Result<Vec<Option<StoredMessage<Publish>>>, QueueError> {
        self.read_assigned(positions).await
    }

    async fn open(
        &mut self,
        position: u64,
    ) -> Result<Option<(StoredMessage<Publish>, Option<Box<dyn PayloadReader>>)>, QueueError> {
        self.open_assigned(position).await
    }

    async fn close(self: Box<Self>, error: Option<String>) {
        self.finish(error).await;
    }
}

impl QueueClient {
    /// Whether a queue exists, and is not exclusive to another connection.
    fn may_use(&self, queue: &str) -> bool {
        self.broker.replica().read(|state| {
            let is_open = state.queue(queue).is_some_and(|queue| !queue.settings.is_exclusive);
            is_open || state.exclusive_queues(self.session.handle.session).any(|own| own == queue)
        })
    }

    /// Why the broker ends the connection, if it does.
    fn close_reason(&self) -> Option<Box<Close>> {
        if self.session.is_revoked() {
            Some(Close::revoked())
        } else if self.expires_at.is_some_and(|at| at <= Instant::now()) {
            Some(Close::expired())
        } else {
            self.session.mailbox.with(|state| state.close.clone())
        }
    }

    fn check_open(&self) -> Result<(), QueueError> {
        let Some(close) = self.close_reason() else { return Ok(()) };
        Err(match close.code {
            _ if self.session.is_revoked() => {
                unavailable("the user was deleted, or its password or permissions changed")
            }
            _ if close.is_for_memory => unavailable(SHORT_OF_MEMORY),
            Some(code::ADMINISTRATIVE_ACTION) => unavailable("an administrator closed the connection"),
            _ => unavailable(close.reason),
        })
    }

    /// Whether a deadline may have passed.
    fn poll_timer(&mut self, cx: &mut Context<'_>) -> bool {
        let measurement = self.session.mailbox.next_measurement();
        let deadlines = [self.throttled_until, self.expires_at, self.pipeline.deadline(), measurement];
        let Some(earliest) = deadlines.into_iter().flatten().min() else { return false };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(earliest)));
        if earliest < timer.deadline() {
            timer.as_mut().reset(earliest);
        }
        self.timer.take_if(|timer| timer.poll_unpin(cx).is_ready()).is_some()
    }
}
