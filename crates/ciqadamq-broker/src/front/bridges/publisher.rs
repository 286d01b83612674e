//! Publishes a bridge's messages in order. They share commits, as those of a connection do.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{
    ListFault, PURPOSE_PROPERTIES, PurposeFault, USER_PROPERTIES_MAX, USERID_LEVEL, USERIDS_PROPERTY, UserList,
    has_malformed_properties, topic_of_user,
};
use ciqadamq_memory_pool::{Claim, Permit};
use ciqadamq_protocol::has_control_characters;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Feature, Submitter, Usage};
use rmqtt::types::{From, Id, Publish};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::{BridgeError, Phase, expiry};
use crate::base::directives::Directives;
use crate::base::failure::Failure;
use crate::base::message::{Message, validate};
use crate::front::bridges::headroom::{Headroom, has_nearly_full_queue};
use crate::front::broker::{Broker, Restored};
use crate::publish::purpose::check_purpose;
use crate::publish::{Entry, Origin, Outcome, Pipeline, Refused, Unconfirmed};
use crate::sessions::session::EngineSession;

/// For this long after a failure, each message is proposed only when the previous one is committed.
const CAUTION: Duration = Duration::from_secs(2);
/// The longest wait of one message for the memory pool. The bridge then tries again, and can serve its source meanwhile.
const POOL_WAIT: Duration = Duration::from_secs(5);
/// The longest string in an MQTT packet.
const STRING_BYTES_MAX: usize = u16::MAX as usize;

/// Publishes without an ACL check. A message that the log refuses reaches nobody, unlike the messages of other plugins.
pub struct BridgePublisher {
    stored_expiry: Duration,
    restored: Restored,
    phase: watch::Receiver<Phase>,
    session: Option<EngineSession>,
    pipeline: Pipeline<()>,
    failed_at: Option<Instant>,
}

/// Why a message can never be published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unpublishable {
    /// The topic is not a valid Topic Name.
    Topic,
    /// The message is larger than `mqtt.max_packet_size`.
    Size,
    /// Its list of userids is invalid.
    List(ListFault),
    /// Its events or its online-only flag are invalid.
    Purpose(PurposeFault),
}

impl BridgePublisher {
    pub(super) fn new(stored_expiry: Duration, restored: Restored, phase: watch::Receiver<Phase>) -> Self {
        Self { stored_expiry, restored, phase, session: None, pipeline: Pipeline::new(0), failed_at: None }
    }

    /// Whether the node is shutting down. The node then waits a few seconds for this publisher to be dropped.
    pub fn is_draining(&self) -> bool {
        *self.phase.borrow() == Phase::Draining
    }

    /// Whether the node has started, is not shutting down, and has a quorum or expects one soon.
    pub fn is_available(&self) -> bool {
        let can_publish = |broker: &Arc<Broker>| {
            !broker.replica().is_cut_off() && !broker.sessions().login_pause().lacks_data(broker.replica())
        };
        *self.phase.borrow() == Phase::Serving && self.restored.get().is_ok_and(can_publish)
    }

    /// Whether the node refuses messages for lack of memory. Another node may still take them.
    pub fn has_memory_alarm(&self) -> bool {
        self.restored.get().is_ok_and(|broker| broker.env().alarm().messages.is_on())
    }

    /// Checks a message, and removes the User Properties that MQTT cannot carry. Call it once [`Self::is_available`].
    ///
    /// `x-userids` is a list of users if the topic has `{userid}`, and is otherwise removed. The properties of a
    /// purpose count as those of a trusted login.
    pub fn prepare(&self, mut publish: Publish) -> Result<Publish, Unpublishable> {
        let Ok(broker) = self.restored.get() else { return Ok(publish) };
        let allows_controls = broker.settings().backend_may_use_control_characters();
        let mut pairs = publish.properties.take().map(|properties| properties.user_properties).unwrap_or_default();
        if validate(&publish, broker.settings().allow_control_characters).is_err() {
            return Err(Unpublishable::Topic);
        }
        let lists: Vec<_> = pairs.extract_if(.., |(name, _)| &**name == USERIDS_PROPERTY).collect();
        let of_purpose: Vec<_> = pairs.extract_if(.., |(name, _)| PURPOSE_PROPERTIES.contains(&&**name)).collect();
        let purpose = broker.publisher().read_purpose(&of_purpose).map_err(Unpublishable::Purpose)?;
        check_purpose(purpose, &publish, false).map_err(Unpublishable::Purpose)?;
        let mut probe = Message::placeholder().publish.clone();
        pairs.retain(|(name, value)| {
            [name, value].into_iter().all(|text| {
                probe.topic = text.clone();
                let is_malformed = text.len() > STRING_BYTES_MAX || has_malformed_properties([&**text], None);
                !is_malformed && (allows_controls || !has_control_characters(&probe))
            })
        });
        pairs.truncate(USER_PROPERTIES_MAX);
        if !lists.is_empty() && publish.topic.contains(USERID_LEVEL) {
            let list = UserList::parse(lists.iter().map(|(_, value)| &**value)).map_err(Unpublishable::List)?;
            pairs.push((USERIDS_PROPERTY.into(), list.to_value().into()));
        }
        let pair_bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
        let bytes = publish.topic.len() + pair_bytes + publish.payload.len();
        if bytes > broker.env().listener().max_packet_size as usize {
            return Err(Unpublishable::Size);
        }
        publish.properties = Some(pairs.into());
        match broker.publisher().read_list(&publish, None) {
            Ok(_) | Err(ListFault::OldCluster) => {}
            Err(fault) => return Err(Unpublishable::List(fault)),
        }
        // The purpose comes last, because it counts against no limit.
        let pairs = &mut publish.properties.get_or_insert_default().user_properties;
        pairs.extend(purpose.to_properties().map(|(name, value)| (name.into(), value.into())));
        Ok(publish)
    }

    /// Publishes prepared messages in order, until one fails. Returns how many are durable and delivered, and why the next
    /// one is not. Any of the others may have been stored, so publishing them again can repeat them.
    pub async fn publish<'a>(
        &mut self,
        messages: impl Iterator<Item = &'a (From, Publish)> + Send,
    ) -> (usize, Result<(), BridgeError>) {
        let mut unconfirmed = Unconfirmed::default();
        let sent = self.send(messages, &mut unconfirmed).await;
        let (published, confirmed) = unconfirmed.finish().await;
        let outcome = confirmed.and(sent);
        if outcome.is_err() {
            self.pipeline.clear();
            self.failed_at = Some(Instant::now());
        }
        (published.len(), outcome.map_err(BridgeError))
    }

    async fn send<'a>(
        &mut self,
        messages: impl Iterator<Item = &'a (From, Publish)> + Send,
        published: &mut Unconfirmed<()>,
    ) -> Result<(), Failure> {
        let broker = self.restored.wait().await?.clone();
        let session = match &self.session {
            Some(session) => session.clone(),
            None => self.session.insert(expiry::session(&broker, self.stored_expiry).await?).clone(),
        };
        let mut headroom = Headroom::default();
        let mut ahead = Usage::default();
        for (from, publish) in messages {
            let mut publish = publish.clone();
            // `prepare` has refused an invalid purpose.
            let purpose = broker.publisher().take_purpose(&mut publish, true).unwrap_or_default();
            let mut publish = run_hooks(&broker, from, publish).await;
            let list = broker.publisher().take_list(&mut publish, None);
            let message = Arc::new(without_owner(from, publish).with_directives(Directives { key: None, purpose }));
            let list = match list {
                Ok(list) => list,
                Err(fault) => {
                    self.complete(&broker, published).await?;
                    refuse_list(&broker, &message, fault).await?;
                    published.push((), Vec::new());
                    continue;
                }
            };
            if broker.publisher().could_overtake(&message.publish, purpose, list.is_some(), &self.pipeline) {
                if self.pipeline.has_overtakable_messages() {
                    self.complete(&broker, published).await?;
                }
                broker.publisher().flush_forwarded(&mut self.pipeline.order).await;
            }
            let permit = self.reserve(&broker, Claim::complete(message.size()), published).await?;
            if self.pipeline.is_empty() {
                let is_cautious = self.failed_at.is_some_and(|at| at.elapsed() < CAUTION);
                headroom = if is_cautious { Headroom::default() } else { Headroom::of(broker.replica()) };
                ahead = Usage::default();
            }
            let mut may_be_refused = false;
            // A queue of the backend may get each user's copy, so each counts as a message.
            for topic in topics(&message.publish.topic, list.as_ref()) {
                may_be_refused = may_be_refused
                    || !headroom.spend(message.size())
                    || has_nearly_full_queue(broker.replica(), &topic, ahead);
                ahead += Usage::new(1, message.size() as u64);
            }
            if let Err(failure) = self.stage(&broker, &session, &message, list.as_ref(), permit).await {
                return self.complete(&broker, published).await.and(Err(failure));
            }
            if may_be_refused || self.pipeline.is_full() {
                self.complete(&broker, published).await?;
            }
        }
        self.complete(&broker, published).await
    }

    /// Takes a message's part of the memory pool. If that needs a wait, the earlier messages end first, because their
    /// permits may be the ones that it waits for.
    async fn reserve(
        &mut self,
        broker: &Broker,
        claim: Claim,
        published: &mut Unconfirmed<()>,
    ) -> Result<Option<Permit>, Failure> {
        let pool = broker.env().pool();
        if let Some(permit) = pool.try_reserve(claim) {
            return Ok(Some(permit));
        }
        self.complete(broker, published).await?;
        if claim.is_free() {
            return Ok(None);
        }
        if !pool.admits(claim) {
            return Err(Failure::MemoryAlarm);
        }
        timeout(POOL_WAIT, pool.acquire(claim)).await.map(Some).map_err(|_| Failure::TimedOut)
    }

    async fn stage(
        &mut self,
        broker: &Broker,
        session: &EngineSession,
        message: &Arc<Message>,
        list: Option<&UserList>,
        permit: Option<Permit>,
    ) -> Result<(), Failure> {
        // Without a lease the replica may lack subscriptions.
        if broker.replica().hold().await != Availability::Leased {
            return Err(Failure::NoQuorum);
        }
        let follows_commit = self.pipeline.has_uncommitted_messages();
        let origin = Origin::Api(session, Submitter::Api);
        let staged = broker.publisher().stage(message, list, origin, follows_commit).await?;
        self.pipeline.push(Entry::Message(staged.holding(permit)), (), &broker.replica().log);
        Ok(())
    }

    /// Waits for the staged messages and delivers them, up to the first one that fails. No hook reports that message as
    /// dropped, because the bridge tries again.
    async fn complete(&mut self, broker: &Broker, published: &mut Unconfirmed<()>) -> Result<(), Failure> {
        while self.pipeline.wait().await {
            let Some((Entry::Message(staged), ())) = self.pipeline.pop().await else { continue };
            let (outcome, confirmations) = broker.publisher().complete(staged, &mut self.pipeline.order).await;
            match outcome {
                Outcome::Published(_) | Outcome::Duplicate => published.push((), confirmations),
                Outcome::Refused(failure) | Outcome::Unstored(failure) | Outcome::Unknown(failure) => {
                    return Err(failure);
                }
            }
        }
        Ok(())
    }
}

async fn run_hooks(broker: &Broker, from: &From, publish: Publish) -> Publish {
    let publish = publish.create_time(broker.replica().log.now());
    broker.scx().extends.hook_mgr().message_publish(None, from.clone(), &publish).await.unwrap_or(publish)
}

/// Drops a message whose list a hook has made invalid. Fails if the message can be published later.
async fn refuse_list(broker: &Broker, message: &Message, fault: ListFault) -> Result<(), Failure> {
    if fault == ListFault::OldCluster {
        return Err(Failure::OldVersion(Feature::UserLists.first_version()));
    }
    broker.env().report_unstored(message, &Failure::other(fault.as_str()));
    broker.publisher().refuse(message, &Refused::list(fault)).await;
    Ok(())
}

/// A message's own topic, or that of each of its users.
fn topics<'a>(topic: &'a str, list: Option<&'a UserList>) -> impl Iterator<Item = Cow<'a, str>> {
    let userids = list.into_iter().flat_map(UserList::userids);
    let of_users = userids.filter_map(|userid| topic_of_user(topic, userid.as_str())).map(Cow::Owned);
    list.is_none().then_some(Cow::Borrowed(topic)).into_iter().chain(of_users)
}

fn without_owner(from: &From, publish: Publish) -> Message {
    if !publish.retain || from.username.is_none() {
        return Message::new(from.clone(), publish);
    }
    // Remove the user name. A user of that name would otherwise own the Retained Message, and that user's limit would
    // then stop the bridge.
    let id = Id::new(from.node_id, from.lid, from.local_addr, from.remote_addr, from.client_id.clone(), None);
    Message::new(From::from_bridge(id), publish)
}
