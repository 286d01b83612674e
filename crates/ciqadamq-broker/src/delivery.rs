//! Hands messages to their direct recipients, on this node and on others. A direct recipient gets a message from
//! memory, and not through the log.

pub(crate) mod backlog;
pub(crate) mod cluster;
pub(crate) mod early;
pub(crate) mod maintenance;
pub(crate) mod replay;
pub(crate) mod routing;
pub(crate) mod shedding;
pub(crate) mod subscriptions;
pub(crate) mod turns;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_codec::{Encoder, from_qos, to_qos};
use ciqadamq_core::Confirmation;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{
    self as state, Audience, Feature, LossReason, NodeId, Publication, Retain, SessionId, SessionIdentity, Submitter,
};
use rmqtt::types::{self as engine, QoS, Reason};
use tokio::task::yield_now;
use tracing::warn;

use crate::base::close::Close;
use crate::base::env::{Env, guarded};
use crate::base::failure::Failure;
use crate::base::limits::holder::Holder;
use crate::base::mailbox::Mailbox;
use crate::base::mailbox::queue::{BATCH, Mark};
use crate::base::mailbox::retained::Cursor;
use crate::base::message::{Delivery, DropCause, Message, seconds};
use crate::delivery::backlog::Backlog;
use crate::delivery::cluster::Cluster;
use crate::delivery::cluster::remote::{Header, OnlineRecipients, Remote, decode_frame};
use crate::delivery::routing::{Plan, Routed, Routing, Target};
use crate::replica::{Commit, Flush, Published, Replica, content};

/// Takes messages to this node's mailboxes and to the other nodes.
pub(crate) struct Dispatcher {
    env: Arc<Env>,
    replica: Arc<Replica>,
    routing: Arc<Routing>,
    cluster: Arc<Cluster>,
    remote: Remote,
    backlog: Backlog,
}

impl Dispatcher {
    pub(crate) fn new(env: Arc<Env>, replica: Arc<Replica>, routing: Arc<Routing>, cluster: Arc<Cluster>) -> Self {
        let remote = Remote::new(env.clone(), cluster.clone());
        let backlog = Backlog::new(&env.settings());
        Self { env, replica, routing, cluster, remote, backlog }
    }

    /// The log time.
    pub(crate) fn now(&self) -> state::Millis {
        self.replica.log.now()
    }

    pub(crate) fn remote(&self) -> &Remote {
        &self.remote
    }

    pub(crate) fn is_clustered(&self) -> bool {
        self.cluster.forwarding().is_some()
    }

    /// The other nodes that serve clients, and that no link of this node reaches. The session log still reaches them
    /// through its leader, so it must deliver the acknowledged messages for their clean sessions.
    pub(crate) fn unlinked_nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.cluster.forwarding().map(|forwarding| forwarding.absent_nodes()).unwrap_or_default();
        if nodes.is_empty() {
            return nodes;
        }
        let has_lease = self.replica.log.availability() == Availability::Leased;
        let avoids_log = self.env.settings().acks_without_quorum && !has_lease;
        if avoids_log || !self.replica.has(Feature::LagReports) {
            return Vec::new();
        }
        self.replica.read(|state| nodes.retain(|node| state.live_processes().any(|process| process.node == *node)));
        nodes
    }

    pub(crate) fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// The log's form of a message. `annex` is what [`ciqadamq_codec::message_annex`] returns.
    pub(crate) fn encode(
        &self,
        message: &Message,
        annex: &[u8],
        retain: Retain,
        plan: Plan,
    ) -> Result<state::Message, Failure> {
        self.encode_with(&Encoder::default(), message, annex, retain, plan)
    }

    /// Like [`Self::encode`], but reuses the encoder of the publisher's connection.
    pub(crate) fn encode_with(
        &self,
        encoder: &Encoder,
        message: &Message,
        annex: &[u8],
        retain: Retain,
        plan: Plan,
    ) -> Result<state::Message, Failure> {
        let mut encoded = encode(&self.env, encoder, message, annex, retain, plan)?;
        if self.replica.has(Feature::MessageExpiry) {
            // Pass the publisher's own expiry. The log applies the configured limit, because that limit holds for
            // sessions and not for named queues.
            encoded.expiry_secs = message.expiry_interval().map_or(u32::MAX, NonZeroU32::get);
        }
        Ok(encoded)
    }

    /// Waits until the other nodes have queued the direct messages sent so far. Call it before proposing a message that
    /// the log delivers to clean sessions.
    pub(crate) async fn flush_forwarded(&self) {
        if let Some(forwarding) = self.cluster.forwarding() {
            forwarding.flush().await;
        }
    }

    /// Hands the messages that the log publishes to this node's clean sessions. Runs until it is cancelled.
    pub(crate) async fn deliver_published(self: Arc<Self>) {
        loop {
            for logged in self.replica.published.take().await {
                let (message, topics) = match logged {
                    Published::Content(content, topics) => (content::decode(&content.0), topics),
                    Published::Event(stored) => (Box::pin(stored.read()).await, Vec::new()),
                };
                if let Some(mut message) = message {
                    // An event is stored without a creation time. It gets the log time, because the wall clock must not
                    // decide when it expires.
                    message.publish.create_time.get_or_insert_with(|| self.now());
                    let message = Arc::new(message);
                    let mut copies: Vec<_> = topics.iter().map(|topic| message.share_on(topic)).collect();
                    copies.extend(topics.is_empty().then_some(message));
                    for copy in copies {
                        let subscribers = self.routing.local_subscribers(&copy).await;
                        guarded(self.enqueue(subscribers)).await;
                    }
                }
                self.replica.published.done(1);
            }
        }
    }

    /// Hands a message to its direct recipients. Other nodes do so after they have applied the entry `barrier`.
    /// `confirmations` is given if the publisher's acknowledgement waits for them.
    pub(crate) async fn deliver(
        &self,
        mut routed: Routed,
        barrier: u64,
        confirmations: Option<&mut Vec<Confirmation>>,
    ) {
        if !routed.local.is_empty() {
            self.enqueue(std::mem::take(&mut routed.local)).await;
        }
        if !routed.targets.is_empty() {
            let own =
                routed.targets.extract_if(.., |target| target.connection.0.node == self.env.scx().node.id()).collect();
            Box::pin(self.deliver_to(&routed.message, own)).await;
        }
        if routed.is_for_other_nodes() {
            Box::pin(self.remote.send_to_nodes(routed, barrier, confirmations)).await;
        }
    }

    /// Handles a frame of another node.
    pub(crate) async fn receive(&self, frame: &[u8]) {
        match decode_frame(frame) {
            Some((Header::Deliver { barrier, msg_id, to_subscribers, targets }, message)) => {
                self.replica.reach(barrier).await;
                if to_subscribers {
                    self.deliver_to_subscribers(&message, msg_id).await;
                }
                if !targets.is_empty() {
                    Box::pin(self.deliver_to(&message, targets)).await;
                }
            }
            Some((Header::DeliverToUsers { barrier, copies }, message)) => {
                self.replica.reach(barrier).await;
                for copy in copies {
                    self.deliver_to_subscribers(&message.share_with(&copy.userid), copy.msg_id).await;
                }
            }
            Some((Header::DeliverOnline { barrier, recipients }, message)) => {
                self.replica.reach(barrier).await;
                Box::pin(self.deliver_online_only(&message, recipients)).await;
            }
            Some((Header::Retain { msg_id, expiry }, message)) => {
                let retained = engine::Retain { msg_id, from: message.from.clone(), publish: message.publish.clone() };
                if let Err(error) =
                    self.env.scx().extends.retain().await.set(&message.publish.topic, retained, expiry).await
                {
                    self.env.report_unstored(&message, &Failure::other(error));
                }
            }
            Some((Header::Identities(_), _)) | None => {
                if let Some(suppressed) = self.env.log_budget().spend() {
                    warn!(suppressed, "malformed message from another node; run one version on all nodes");
                }
            }
        }
    }

    async fn deliver_online_only(&self, message: &Arc<Message>, recipients: OnlineRecipients) {
        let OnlineRecipients { to_subscribers, copies, targets } = recipients;
        if to_subscribers {
            self.deliver_to_subscribers(message, None).await;
        }
        for copy in copies {
            self.deliver_to_subscribers(&message.share_with(&copy.userid), None).await;
        }
        self.deliver_to(message, targets.into_iter().map(Target::from).collect()).await;
    }

    /// Hands another node's message to the clean sessions here that have subscribed to it.
    async fn deliver_to_subscribers(&self, message: &Arc<Message>, msg_id: Option<engine::MsgID>) {
        let subscribers = self.routing.local_subscribers(message).await;
        if let Some(msg_id) = msg_id {
            let names = subscribers.iter().map(|(mailbox, _)| (mailbox.id.client_id.clone(), None)).collect();
            self.cluster.mark_forwarded(message.from.node_id, msg_id, names).await;
        }
        self.enqueue(subscribers).await;
    }

    /// Hands a message to connections of this node. If a connection has ended, a QoS 0 message is queued for its
    /// session through the log instead, unless it is online-only.
    async fn deliver_to(&self, message: &Arc<Message>, targets: Vec<Target>) {
        let expiry_max = self.env.listener().message_expiry_interval;
        let template = message.delivery(expiry_max);
        let mut all = Vec::new();
        for target in targets {
            let Target { session, connection: (process, id), qos, retain, subscription_ids: ids, identity, userid } =
                target;
            let copy = match userid {
                Some(userid) => message.share_with(&userid).delivery(expiry_max),
                None => template.clone(),
            };
            let delivery = Delivery {
                qos: from_qos(qos),
                retain,
                subscription_ids: (!ids.is_empty()).then(|| ids.into()),
                ..copy
            };
            match self.replica.mailbox(id).filter(|_| process == self.replica.log.process()) {
                Some((_, found)) if identity.is_some_and(|meant| meant != found) => {
                    self.replica.log.report_mismatch(message.from.node_id);
                }
                Some((mailbox, _)) => {
                    if self.replica.has_work() {
                        // The log may hold an earlier broadcast that the connection has not been told of yet. The
                        // signal makes the connection send that broadcast first.
                        mailbox.signal();
                    }
                    all.push((mailbox, delivery));
                }
                None if message.purpose.is_online_only => {}
                None if delivery.qos == QoS::AtMostOnce => drop(self.queue_in_log(session, identity, &delivery).await),
                // Only a clean session gets a message above QoS 0 directly, and that session has ended with its
                // connection.
                None => {}
            }
        }
        self.enqueue(all).await;
    }

    /// Proposes a delivery for one session, regardless of its subscriptions. A failure is logged.
    pub(crate) async fn queue_in_log(
        &self,
        session: SessionId,
        addressee: Option<SessionIdentity>,
        delivery: &Delivery,
    ) -> Option<Commit> {
        let (from, publish) = delivery.to_publish(None);
        let audience = Audience::Direct(session, delivery.subscription_ids.as_deref().unwrap_or_default().into());
        let retain = if publish.retain { Retain::FlagOnly } else { Retain::No };
        let proposing = async {
            self.replica.check_disk()?;
            let message = self.encode(&Message::new(from, publish), &[], retain, Plan::to(audience))?;
            let flush = Flush::now_if(delivery.qos != QoS::AtMostOnce);
            // A newer message for the session must not overtake this one.
            self.replica.publish(Submitter::Urgent, Box::new(Publication::new(message)), addressee, flush).await
        };
        proposing.await.inspect_err(|failure| self.env.report_unstored(&delivery.message, failure)).ok()
    }

    /// Queues deliveries for their connections. Never waits for a client.
    pub(crate) async fn enqueue(&self, deliveries: Vec<(Arc<Mailbox>, Delivery)>) {
        let recipients = deliveries.len();
        self.env.metrics().delivered.inc_by(recipients as u64);
        let follows = self.replica.last_id();
        let is_fanout = |topic: &str| self.replica.log.settings().is_fanout(topic);
        for (mailbox, delivery) in deliveries {
            let lost = mailbox.with(|state| {
                match () {
                    () if state.has_ended => return Some((vec![delivery], Reason::ConnectRemoteClose)),
                    () if state.is_blocked => self.env.metrics().deferred.inc(),
                    () => state.wake(),
                }
                if self.encode_early(state, &delivery, recipients) {
                    return None;
                }
                let dropped = self.backlog.push(&mut state.queue, Delivery { follows, ..delivery }, is_fanout);
                (!dropped.is_empty()).then(|| (dropped, Reason::MessageQueueFull))
            });
            if let Some((dropped, reason)) = lost {
                Box::pin(self.discard(&mailbox, dropped, DropCause::Other(reason))).await;
            }
        }
    }

    /// Queues earlier messages as [`crate::base::mailbox::queue::Queue::insert`] does. A full queue drops them.
    pub(crate) async fn insert(&self, mailbox: &Mailbox, mark: &mut Mark, deliveries: Vec<Delivery>) {
        // Wait until the mailbox has every retained message that the log had published when `deliveries` were read.
        self.replica.reach(0).await;
        let refused = mailbox.with(|state| self.backlog.insert(&mut state.queue, mark, deliveries));
        self.discard(mailbox, refused, DropCause::Other(Reason::MessageQueueFull)).await;
    }

    /// Like [`Self::insert`], for a cursor that reads Retained Messages later. A client whose queue is full of cursors
    /// is disconnected.
    pub(crate) async fn insert_cursor(&self, mailbox: &Mailbox, mark: Mark, cursor: Cursor) {
        // Wait until the mailbox has every retained message that the log had published when the cursor was made.
        self.replica.reach(0).await;
        if !mailbox.with(|state| self.backlog.insert_cursor(&mut state.queue, mark, cursor)) {
            mailbox.request_close(Close::queue_full());
        }
    }

    /// Tells the hooks about deliveries that have left a connection's queue unsent.
    pub(crate) async fn discard(&self, mailbox: &Mailbox, deliveries: Vec<Delivery>, cause: DropCause) {
        self.discard_from(mailbox, deliveries, cause, None).await;
    }

    /// Like [`Self::discard`]. `logged` is the log's record of the delivery, which names its group.
    pub(crate) async fn discard_from(
        &self,
        mailbox: &Mailbox,
        deliveries: Vec<Delivery>,
        cause: DropCause,
        logged: Option<ciqadamq_session_state::Delivery>,
    ) {
        self.env.recorder().dropped(&mailbox.id, &cause, deliveries.len());
        let lost = deliveries.iter().filter(|delivery| delivery.qos != QoS::AtMostOnce).count() as u64;
        if let Some((reason, connection)) = cause.loss().zip(mailbox.connection.get()).filter(|_| lost > 0) {
            let is_wanted = |delivery: &Delivery| delivery.message.expires_at(Duration::ZERO) > self.now();
            if logged.is_none() && deliveries.iter().any(is_wanted) {
                mailbox.note_gap();
            }
            let backend = self.replica.with_node(|node, state| {
                node.report_loss(state, *connection, reason);
                let session = state.session(&mailbox.id.client_id).filter(|session| session.is_trusted())?;
                let is_wanted = matches!(reason, LossReason::Expired)
                    && logged.is_some_and(|logged| state.is_from_durable_queue(&logged));
                (!is_wanted).then(|| Holder::of_consumer(session))
            });
            if let Some(backend) = backend {
                self.env.metrics().discards.note_backend_loss(&backend, reason.as_str(), lost);
            }
        }
        for (count, delivery) in (1..).zip(deliveries) {
            let (from, publish) = content::with_payload(&delivery).await;
            self.env
                .scx()
                .extends
                .hook_mgr()
                .message_dropped(Some(mailbox.id.clone()), from, publish, cause.reason())
                .await;
            if count % BATCH == 0 {
                yield_now().await;
            }
        }
    }
}

/// The log's form of a message, with this node's limit on its expiry.
pub(crate) fn encode(
    env: &Env,
    encoder: &Encoder,
    message: &Message,
    annex: &[u8],
    retain: Retain,
    plan: Plan,
) -> Result<state::Message, Failure> {
    let content = encoder.message(&message.from, &message.publish, annex).map_err(Failure::other)?;
    Ok(state::Message {
        topic: (*message.publish.topic).into(),
        qos: to_qos(message.publish.qos),
        retain,
        publisher: (*message.from.client_id).into(),
        expiry_secs: seconds(message.lifetime(env.listener().message_expiry_interval)),
        size: content.len().try_into().ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MAX),
        content: content[..].into(),
        audience: plan.audience,
        members: plan.members,
    })
}
