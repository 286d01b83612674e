//! Routes a message, and proposes it if it needs the log.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_codec::encode_message;
use ciqadamq_core::UserList;
use ciqadamq_session_log::Fault;
use ciqadamq_session_state::{self as state, Audience, Command, FromAmqp, Identities, NodeId, Publication, Retain};
use rmqtt::types::{self as engine, MsgID, QoS};

use super::takers::Takers;
use super::{Envelope, Origin, Publisher, Staged, idempotency};
use crate::base::env::boxed;
use crate::base::failure::Failure;
use crate::base::message::{Message, clears_retained};
use crate::delivery::routing::{Logging, Plan, Routed};
use crate::replica::notices::BEHIND;
use crate::replica::{Commit, Flush};
use crate::sessions::session::EngineSession;

/// The longest wait of one message for hooks that are behind the log.
const HOOKS_WAIT: Duration = Duration::from_secs(1);
/// The smallest payload that gets a stub. A smaller one takes about as much of the store as a stub would.
const STUBBED_BYTES_MIN: usize = 1024;

impl Publisher {
    /// Routes a message, and proposes it if it needs the log. `follows_commit` says that an earlier message of the
    /// sender waits for its commit.
    ///
    /// # Errors
    /// Fails only if the message is certainly not in the log. The failure is logged.
    pub(crate) async fn stage(
        &self,
        message: &Arc<Message>,
        list: Option<&UserList>,
        origin: Origin<'_>,
        follows_commit: bool,
    ) -> Result<Box<Staged>, Failure> {
        let staged = self.try_stage(message, list, origin, follows_commit).await;
        staged.inspect_err(|failure| self.env.report_unstored(message, failure))
    }

    /// Routes a message that the log publishes to all subscribers. `None` if nothing is to be published.
    pub(crate) async fn prepare(&self, engine: &EngineSession, message: Arc<Message>) -> Option<Box<state::Message>> {
        let msg_id = self.archive(engine, &message).await;
        let retain = self.retain(engine, &message, msg_id).await.unwrap_or_else(|failure| {
            self.env.report_unstored(&message, &failure);
            Retain::FlagOnly
        });
        let (routed, plan) = self.routing.route(message.clone(), msg_id, Logging::Will).await;
        self.note_if_missed(&routed);
        if routed.count == 0 {
            self.report_unrouted(&message).await;
        }
        let plan = plan.filter(|_| message.publish.target_clientid.is_none() || routed.count > 0)?;
        let encoded = self.dispatcher.encode(&message, &[], retain, plan).map(Box::new);
        encoded.inspect_err(|failure| self.env.report_unstored(&message, failure)).ok()
    }

    /// Routes a dead letter to the subscribers of its topic. `None` if there are none. The log finds its named queues itself.
    pub(crate) async fn prepare_dead_letter(
        &self,
        message: Arc<Message>,
    ) -> Result<Option<Box<state::Message>>, Failure> {
        let (routed, plan) = self.routing.route(message.clone(), None, Logging::Will).await;
        self.note_if_missed(&routed);
        let matches = self.replica.read(|state| state.matches(&message.publish.topic, &message.from.client_id));
        let logged = matches.route.recipients.len() + matches.route.shares.len() + matches.readers;
        let plan = plan.filter(|_| logged + routed.local.len() + routed.nodes.len() > 0);
        plan.map(|plan| self.dispatcher.encode(&message, &[], Retain::No, plan).map(Box::new)).transpose()
    }

    /// The part of [`Routed::work`] that the replica knows before a message is routed.
    pub(crate) fn logged_work(&self, topic: &str) -> usize {
        if let Some(estimate) = self.replica.log.estimate(topic) {
            return (estimate.unshared + estimate.groups) as usize;
        }
        self.replica.read(|state| {
            let state::Matches { route, streams, queues, .. } = state.matches(topic, "");
            route.recipients.len() + route.shares.len() + queues.len() + state.online_reader_count(&streams)
        })
    }

    async fn try_stage(
        &self,
        message: &Arc<Message>,
        list: Option<&UserList>,
        origin: Origin<'_>,
        follows_commit: bool,
    ) -> Result<Box<Staged>, Failure> {
        if matches!(origin, Origin::Api(..)) && self.env.alarm().messages.is_on() && !clears_retained(&message.publish)
        {
            return Err(Failure::MemoryAlarm);
        }
        let key = idempotency::digest(message, list, &origin);
        if let Some(list) = list {
            return Box::pin(self.stage_list(message, list, origin, key)).await;
        }
        let is_repeat = self.is_repeat(message, key);
        let msg_id = if is_repeat { None } else { self.archive_for(&origin, message).await };
        let retain = match &origin {
            _ if !message.publish.retain || is_repeat => Retain::No,
            Origin::Mqtt { engine, .. } | Origin::Api(engine, _) => {
                Box::pin(self.retain(engine, message, msg_id)).await?
            }
            Origin::Plugin(_) => Box::pin(self.renew_retained(message)).await,
            Origin::Amqp { .. } => Retain::No,
        };
        let unlinked = self.unlinked_nodes(message, &origin);
        let logging = match self.logging(message, &origin, &retain, follows_commit) {
            Logging::IfNeeded | Logging::InOrder if !unlinked.is_empty() => Logging::Always,
            logging => logging,
        };
        let (mut routed, mut plan) = match &origin {
            Origin::Amqp { envelope, .. } if !envelope.reaches_mqtt => {
                self.env.metrics().received.inc();
                (
                    Routed::nowhere(message.clone()),
                    (logging == Logging::Always || key.is_some()).then(|| Plan::to(Audience::All)),
                )
            }
            // The log finds its named queues, which the routing may not know.
            Origin::Amqp { envelope, .. }
                if logging == Logging::Always || key.is_some() && self.has_queues(envelope) =>
            {
                self.routing.route(message.clone(), msg_id, logging).await
            }
            _ => {
                let (routed, plan) = self.routing.route(message.clone(), msg_id, logging).await;
                self.note_if_missed(&routed);
                (routed, plan)
            }
        };
        routed.add_unlinked_nodes(unlinked);
        if routed.count == 0 && self.is_reported_as_unrouted(&origin) {
            self.report_unrouted(message).await;
        }
        if let Some(account) = origin.account() {
            account.charge_work(routed.work() + self.routing_work(&origin));
        }
        if let Some((user, plan)) = origin.user().zip(plan.as_mut()) {
            // This message may be the one that makes the backend's group outlast its clean members.
            plan.flush = if plan.has_clean_workers { Flush::Now } else { plan.flush };
            plan.reaches_clean_backend = self.reaches_clean_backend(&routed, user).await;
        }
        let takers = match origin {
            Origin::Mqtt { caller, has_reason_code: true, .. } => self.takers_of(&routed, caller).await,
            _ => Takers::NotOnlySubscribers,
        };
        if let Some((key, plan)) = key.zip(plan.as_mut()) {
            plan.idempotency = Some(routed.relay_through_log(key));
        }
        let mut staged = Staged::new(routed, &origin);
        staged.takers = takers;
        let submitter = origin.submitter();
        if let Some(plan) = plan {
            self.add_commit(&mut staged, origin, retain, plan).await?;
        }
        if staged.routed.must_follow_log && staged.commit.is_none() && staged.result.is_none() {
            // Wait for the log to deliver the earlier QoS 0 message. A failure is harmless, because without a quorum
            // that message does not arrive either.
            let beat = self.replica.propose_for(submitter, Command::Beat, Identities::default(), Flush::Later);
            staged.commit = Box::pin(beat).await.ok();
        }
        Ok(staged)
    }

    /// Whether the log gives a persistent session's QoS 2 messages to the clean subscribers. If this node died before its
    /// PUBREC, another node would acknowledge the repeat without delivering it.
    pub(super) fn relays_exchanges(&self) -> bool {
        self.dispatcher.is_clustered() && self.replica.has(state::Feature::LagReports)
    }

    /// The nodes whose clean sessions can get this message only through the log.
    pub(super) fn unlinked_nodes(&self, message: &Message, origin: &Origin<'_>) -> Vec<NodeId> {
        let is_for_subscribers = !message.purpose.is_online_only && message.publish.target_clientid.is_none();
        if is_for_subscribers && origin.is_acknowledged(message) {
            self.dispatcher.unlinked_nodes()
        } else {
            Vec::new()
        }
    }

    /// Proposes a routed message.
    pub(super) async fn add_commit(
        &self,
        staged: &mut Staged,
        origin: Origin<'_>,
        retain: Retain,
        mut plan: Plan,
    ) -> Result<(), Failure> {
        let opens_exchange = matches!(origin, Origin::Mqtt { inbound: Some(_), .. });
        let needs_relay = staged.routed.has_unlinked_nodes || opens_exchange && self.relays_exchanges();
        if needs_relay && plan.idempotency.is_none() && !staged.routed.is_retained {
            plan.is_relayed = staged.routed.leave_to_log();
        }
        match boxed(|| self.propose(&staged.routed.message, origin, retain, plan)).await {
            Ok(commit) => staged.commit = commit,
            Err(failure) if staged.is_best_effort => staged.result = Some(Err(failure)),
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Gives a message to rmqtt-message-storage if its origin calls for that, and returns its id there.
    pub(super) async fn archive_for(&self, origin: &Origin<'_>, message: &Message) -> Option<MsgID> {
        match origin {
            _ if message.purpose.is_online_only => None,
            Origin::Amqp { envelope, .. } if !envelope.reaches_mqtt => None,
            Origin::Mqtt { engine, .. } | Origin::Amqp { engine, .. } | Origin::Api(engine, _) => {
                self.archive(engine, message).await
            }
            Origin::Plugin(msg_id) => *msg_id,
        }
    }

    fn logging(&self, message: &Message, origin: &Origin<'_>, retain: &Retain, follows_commit: bool) -> Logging {
        match origin {
            _ if message.purpose.is_online_only => Logging::Never,
            _ if matches!(retain, Retain::Set { .. } | Retain::Clear) => Logging::Retained,
            _ if message.idempotency_key.is_some() => Logging::Keyed,
            Origin::Mqtt { inbound: Some(_), .. } => Logging::Always,
            Origin::Amqp { envelope, .. } if self.has_queues(envelope) => Logging::Always,
            Origin::Amqp { envelope, .. } if envelope.is_confirmed => Logging::InOrder,
            _ if follows_commit && self.replica.store_refusal().is_none() => Logging::InOrder,
            _ => Logging::IfNeeded,
        }
    }

    /// Whether MessageNonsubscribed fires for a message without MQTT recipients. As in rmqtt, it does not fire for a
    /// plugin's own message.
    fn is_reported_as_unrouted(&self, origin: &Origin<'_>) -> bool {
        match origin {
            Origin::Plugin(_) => false,
            Origin::Amqp { envelope, .. } => !self.has_queues(envelope),
            Origin::Mqtt { .. } | Origin::Api(..) => true,
        }
    }

    pub(super) async fn report_unrouted(&self, message: &Message) {
        self.env.scx().extends.hook_mgr().message_nonsubscribed(message.from.clone()).await;
    }

    fn has_queues(&self, envelope: &Envelope) -> bool {
        self.replica.read(|state| state.leads_to_queue(&envelope.routing))
    }

    /// The number of queues, exchanges and header bindings that a message from AMQP visits. It is 0 for any other
    /// message.
    fn routing_work(&self, origin: &Origin<'_>) -> usize {
        let Origin::Amqp { envelope, .. } = origin else { return 0 };
        self.replica.read(|state| state.routing_work(&envelope.routing))
    }

    /// Attaches a copy of a large message without its payload, so that a receipt need not keep the payload in the
    /// store.
    fn attach_stub(&self, message: &Message, encoded: &mut state::Message) -> Result<(), Failure> {
        let Message { from, publish, purpose, .. } = message;
        let may_cause_receipt = publish.qos != QoS::AtMostOnce && purpose.events.delivered;
        if publish.payload.len() >= STUBBED_BYTES_MIN && may_cause_receipt && self.replica.wants_stubs() {
            let mut stub = publish.clone();
            stub.payload = Default::default();
            encoded.attach_stub(&encode_message(from, &stub).map_err(Failure::other)?);
        }
        Ok(())
    }

    /// Proposes a message as its plan says. Returns `None` if nobody waits for the commit.
    pub(crate) async fn propose(
        &self,
        message: &Message,
        origin: Origin<'_>,
        retain: Retain,
        mut plan: Plan,
    ) -> Result<Option<Commit>, Failure> {
        let replica = &self.replica;
        // A plugin's message does not wait for the hooks. It may come from a hook, which would then wait for itself.
        if replica.reports.len() > BEHIND && !matches!(origin, Origin::Plugin(_)) {
            replica.reports.handled(HOOKS_WAIT).await;
        }
        // Clearing a Retained Message without recipients is allowed on a full disk. The disk's reserve exists so that
        // clients can free space.
        if retain != Retain::Clear || plan.has_recipients || matches!(replica.log.fault(), Some(Fault::Broken(_))) {
            replica.check_disk()?;
        }
        let Plan { mut flush, addressee, is_for_one_queue, idempotency, is_relayed, reaches_clean_backend, .. } = plan;
        let unawaited = plan.unawaited.filter(|_| !matches!(origin, Origin::Api(..)));
        let users = std::mem::take(&mut plan.users);
        let annex: &[u8] = if let Origin::Amqp { envelope, .. } = &origin { &envelope.annex } else { &[] };
        let mut encoded = match &origin {
            Origin::Mqtt { encoder, .. } => self.dispatcher.encode_with(encoder, message, annex, retain, plan)?,
            _ => self.dispatcher.encode(message, annex, retain, plan)?,
        };
        self.attach_stub(message, &mut encoded)?;
        let mut publication = Box::new(Publication::new(encoded));
        let submitter = origin.submitter();
        replica.wait_if_large(submitter, &publication.message).await?;
        if let Some(last_id) = unawaited {
            return replica.propose_unawaited(submitter, publication, addressee, last_id).await.map(|()| None);
        }
        publication.users = users;
        publication.idempotency = idempotency;
        publication.is_relayed = is_relayed;
        publication.reaches_clean_backend = reaches_clean_backend;
        publication.events = message.purpose.events;
        publication.has_direct_recipients = !is_for_one_queue;
        match origin {
            Origin::Mqtt { inbound, .. } => publication.inbound = inbound,
            Origin::Amqp { envelope, .. } => {
                let Envelope { reaches_mqtt, routing, expiry_millis, priority, is_confirmed, .. } = *envelope;
                publication.from_amqp = Some(FromAmqp { routing, expiry_millis, priority });
                publication.skips_sessions = !reaches_mqtt;
                flush = Flush::now_if(is_confirmed || message.publish.qos != QoS::AtMostOnce);
            }
            Origin::Api(..) | Origin::Plugin(_) => {}
        }
        // A repeat is acknowledged on the strength of this commit, whatever its own QoS is.
        let flush = if idempotency.is_some() { Flush::Now } else { flush };
        replica.publish(submitter, publication, addressee, flush).await.map(Some)
    }

    /// Returns what the log must do about a message's RETAIN flag. If a plugin keeps the Retained Messages, this also
    /// stores the message there.
    async fn retain(
        &self,
        publisher: &EngineSession,
        message: &Message,
        msg_id: Option<MsgID>,
    ) -> Result<Retain, Failure> {
        let Message { from, publish, .. } = message;
        if !publish.retain {
            return Ok(Retain::No);
        }
        let expiry = Some(publisher.fitter.message_expiry_interval(publish));
        if self.retention.logs_retained() {
            return Ok(self.retention.retention(message, expiry));
        }
        let retainer = self.env.scx().extends.retain().await;
        if retainer.enable() {
            let retained = engine::Retain { msg_id, from: from.clone(), publish: publish.clone() };
            retainer.set(&publish.topic, retained.clone(), expiry).await.map_err(Failure::other)?;
            self.dispatcher.remote().broadcast_retained(&retained, expiry).await.map_err(Failure::other)?;
        }
        Ok(Retain::FlagOnly)
    }

    /// Gives a message to rmqtt-message-storage, if that is enabled, and returns its id there.
    async fn archive(&self, publisher: &EngineSession, message: &Message) -> Option<MsgID> {
        if self.unused_hooks().delivery {
            return None;
        }
        let archive = self.env.scx().extends.message_mgr().await;
        let msg_id = archive.enable().then(|| archive.next_msg_id())?;
        let expiry = publisher.fitter.message_expiry_interval(&message.publish);
        if let Err(error) = archive.store(msg_id, message.from.clone(), message.publish.clone(), expiry, None).await {
            self.env.report_unstored(message, &Failure::other(error));
        }
        Some(msg_id)
    }
}
