//! Sends a routed message on its way: into the log, and after the commit to its direct recipients.

use std::num::NonZeroU32;
use std::sync::Arc;

use ciqadamq_codec::{encode_message, from_qos, to_qos};
use ciqadamq_core::excerpt;
use ciqadamq_session_state::{self as state, Audience, Command, NodeId, Retain, SessionId};
use rmqtt::types::{ForwardedRecipients, MsgID, QoS, Reason};
use tokio::task::yield_now;
use tokio::time::timeout;
use tracing::warn;

use crate::attach::seconds;
use crate::broker::Broker;
use crate::mailbox::Mailbox;
use crate::message::{Delivery, Message};
use crate::replica::{COMMIT_WAIT, Commit, Failure, Flush};
use crate::routing::{Logging, Plan, Routed, Target};
use crate::session::EngineSession;

/// Messages that a loop over a whole queue handles before it lets other tasks run.
pub(crate) const BATCH: usize = 32;

impl Plan {
    pub(crate) fn to(audience: Audience) -> Self {
        Self { audience, members: Vec::new(), flush: Flush::Now, has_recipients: true, unawaited: None }
    }
}

impl Broker {
    /// The log's form of a message.
    pub(crate) fn encode(&self, message: &Message, retain: Retain, plan: Plan) -> Result<Box<state::Message>, Failure> {
        let content = encode_message(&message.from, &message.publish).map_err(Failure::other)?;
        Ok(Box::new(state::Message {
            topic: (*message.publish.topic).into(),
            qos: to_qos(message.publish.qos),
            retain,
            publisher: (*message.from.client_id).into(),
            expiry_secs: seconds(message.lifetime(self.config.listener.message_expiry_interval)),
            size: content.len().try_into().ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MAX),
            content: content[..].into(),
            audience: plan.audience,
            members: plan.members,
        }))
    }

    /// Proposes a message that changes no Retained Message and no publisher's session. `None` if nobody waits for it.
    pub(crate) async fn propose(&self, message: &Message, plan: Plan) -> Result<Option<Commit>, Failure> {
        self.check_disk()?;
        let (flush, unawaited) = (plan.flush, plan.unawaited);
        let encoded = self.encode(message, if message.publish.retain { Retain::FlagOnly } else { Retain::No }, plan)?;
        match unawaited {
            Some(last_id) => self.replica.propose_unawaited(encoded, last_id).await.map(|()| None),
            None => self.replica.propose(Command::Publish(encoded), flush).await.map(Some),
        }
    }

    /// Publishes a plugin's message, and returns the number of recipients. If the log fails, the direct ones still get it.
    pub(crate) async fn publish(&self, message: Arc<Message>, msg_id: Option<MsgID>) -> Result<usize, Failure> {
        // Plugins start before the sessions are there.
        timeout(COMMIT_WAIT, self.restored.wait()).await.map_err(|_| Failure::TimedOut)?;
        self.replica.hold().await;
        let (routed, plan) = self.route(message.clone(), msg_id, Logging::IfNeeded).await;
        let logged = async {
            let commit = if let Some(plan) = plan { self.propose(&message, plan).await? } else { None };
            match commit {
                Some(commit) => Ok(commit.done().await?.durable()?.index),
                None if routed.must_follow_log => Ok(self.replica.catch_up().await?.index),
                None => Ok(0),
            }
        };
        let (logged, count): (Result<u64, Failure>, _) = (logged.await, routed.count);
        self.deliver(routed, *logged.as_ref().unwrap_or(&0)).await;
        logged.inspect_err(|failure| self.report_unstored(&message, failure)).map(|_| count)
    }

    /// Hands a message to its direct recipients. Other nodes do so after they have applied the entry `barrier`.
    pub(crate) async fn deliver(&self, mut routed: Routed, barrier: u64) {
        self.enqueue(std::mem::take(&mut routed.local)).await;
        if !routed.targets.is_empty() {
            let own = routed.targets.extract_if(.., |target| target.connection.0.node == self.scx.node.id()).collect();
            Box::pin(self.deliver_to(&routed.message, own)).await;
        }
        if !routed.nodes.is_empty() || !routed.targets.is_empty() {
            Box::pin(self.send_to_nodes(routed, barrier)).await;
        }
    }

    /// Hands a message to connections of this node. It follows a session whose connection has ended through the log.
    pub(crate) async fn deliver_to(&self, message: &Arc<Message>, targets: Vec<Target>) {
        let (template, mut all) = (message.delivery(self.config.listener.message_expiry_interval), Vec::new());
        for Target { session, connection: (process, id), qos, retain, subscription_ids: ids } in targets {
            let delivery = Delivery {
                qos: from_qos(qos),
                retain,
                subscription_ids: (!ids.is_empty()).then(|| ids.into()),
                ..template.clone()
            };
            match self.replica.mailbox(id).filter(|_| process == self.replica.log.process()) {
                Some(mailbox) => all.push((mailbox, delivery)),
                None if delivery.qos == QoS::AtMostOnce => drop(self.queue_in_log(session, &delivery).await),
                // Only a clean session gets a higher QoS directly, and it has ended.
                None => {}
            }
        }
        self.enqueue(all).await;
    }

    /// Proposes a delivery for one session, regardless of its subscriptions. A failure is logged.
    pub(crate) async fn queue_in_log(&self, session: SessionId, delivery: &Delivery) -> Option<Commit> {
        let (from, publish) = delivery.to_publish(None);
        let audience = Audience::Direct(session, delivery.subscription_ids.as_deref().unwrap_or_default().into());
        let plan = Plan { flush: Flush::now_if(delivery.qos != QoS::AtMostOnce), ..Plan::to(audience) };
        let proposed = self.propose(&Message::new(from, publish), plan).await;
        proposed.inspect_err(|failure| self.report_unstored(&delivery.message, failure)).ok()?
    }

    /// Queues deliveries for their connections. Never waits for a client.
    pub(crate) async fn enqueue(&self, deliveries: Vec<(Arc<Mailbox>, Delivery)>) {
        self.metrics.delivered.inc_by(deliveries.len() as u64);
        let follows = self.replica.last_id();
        for (mailbox, delivery) in deliveries {
            let (dropped, reason) = mailbox.with(|state| {
                match () {
                    () if state.has_ended => return (vec![delivery], Reason::ConnectRemoteClose),
                    () if state.is_blocked => self.metrics.deferred.inc(),
                    () => state.wake(),
                }
                (self.backlog.push(&mut state.queue, Delivery { follows, ..delivery }), Reason::MessageQueueFull)
            });
            if !dropped.is_empty() {
                Box::pin(self.discard(&mailbox, dropped, reason)).await;
            }
        }
    }

    /// Tells the hooks about deliveries that have left a connection's queue unsent.
    pub(crate) async fn discard(&self, mailbox: &Mailbox, deliveries: Vec<Delivery>, reason: Reason) {
        self.recorder.dropped(&mailbox.id, &reason, deliveries.len());
        for (count, delivery) in (1..).zip(deliveries) {
            let (from, publish) = delivery.to_publish(None);
            self.scx.extends.hook_mgr().message_dropped(Some(mailbox.id.clone()), from, publish, reason.clone()).await;
            if count % BATCH == 0 {
                yield_now().await;
            }
        }
    }

    pub(crate) fn report_unstored(&self, message: &Message, failure: &Failure) {
        if let Some(suppressed) = self.log.spend() {
            let (client_id, topic) = (&*message.from.client_id, excerpt(&message.publish.topic));
            warn!(client_id, topic, reason = %failure, suppressed, "message could not be stored");
        }
    }

    /// Gives a client's message to rmqtt-message-storage, if that is enabled, and returns its number there.
    pub(crate) async fn archive(&self, publisher: &EngineSession, message: &Message) -> Option<MsgID> {
        let archive = self.scx.extends.message_mgr().await;
        let msg_id = archive.enable().then(|| archive.next_msg_id())?;
        let expiry = publisher.fitter.message_expiry_interval(&message.publish);
        if let Err(error) = archive.store(msg_id, message.from.clone(), message.publish.clone(), expiry, None).await {
            self.report_unstored(message, &Failure::other(error));
        }
        Some(msg_id)
    }

    /// Tells rmqtt-message-storage on the publisher's node not to replay a message to these clients.
    pub(crate) async fn mark_forwarded(&self, node: NodeId, msg_id: MsgID, recipients: ForwardedRecipients) {
        if !recipients.is_empty()
            && let Err(error) = self.engine_table().message_mark_forwarded(node, msg_id, recipients).await
            && let Some(suppressed) = self.log.spend()
        {
            warn!(%error, suppressed, "message storage did not record the recipients of a message");
        }
    }
}
