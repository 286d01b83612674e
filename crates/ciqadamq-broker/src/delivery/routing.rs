//! Finds the recipients of a message, and decides which of them it reaches through the log.

mod local;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ciqadamq_codec::to_qos;
use ciqadamq_core::{FilterCache, UserId};
use ciqadamq_session_log::{Availability, SessionLog};
use ciqadamq_session_state::{
    self as state, Audience, ConnectionId, Feature, Idempotency, ListedUser, Matches, NodeId, Process, Recipient,
    Route, SessionId, SessionIdentity, ShareId, SharedQueue, State,
};
use rmqtt::router::Router;
use rmqtt::types::{ClientId, ForwardedRecipients, Id, MsgID, QoS, SharedGroup, SubscriptionOptions, TopicFilter};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::base::dollar_levels::escape;
use crate::base::env::Env;
use crate::base::mailbox::Mailbox;
use crate::base::message::{Delivery, Message};
use crate::delivery::cluster::Cluster;
use crate::delivery::turns::Turns;
use crate::replica::Flush;
use crate::sessions::Sessions;

/// The direct recipients of a message that has not been delivered to them yet.
pub(crate) struct Routed {
    pub(crate) message: Arc<Message>,
    /// The message's id in rmqtt-message-storage.
    pub(crate) msg_id: Option<MsgID>,
    /// The clean subscribers on this node.
    pub(crate) local: Vec<(Arc<Mailbox>, Delivery)>,
    /// The other nodes with clean subscribers.
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) targets: Vec<Target>,
    /// The number of all recipients, including those in the log. Each other node counts as one.
    pub(crate) count: usize,
    /// Whether a group in the log takes the message.
    pub(crate) has_groups: bool,
    /// The groups in the log that `count` leaves out.
    further_groups: usize,
    /// How many of `count` are offline readers of streams, or miss an online-only message. They cause no work.
    idle_readers: usize,
    /// An earlier QoS 0 message may be on its way to one of the targets through the log.
    pub(crate) must_follow_log: bool,
    /// Whether the message changes a Retained Message in the log. The log then delivers it to clean sessions too.
    pub(crate) is_retained: bool,
    /// The clean subscribers and nodes that get the message from the log.
    pub(crate) relayed: usize,
    /// Whether some of `nodes` can get the message only from the log.
    pub(crate) has_unlinked_nodes: bool,
    pub(crate) listed: Option<Box<Listed>>,
}

/// The additional routing results of a message with a list of userids.
#[derive(Default)]
pub(crate) struct Listed {
    /// For each of [`Routed::nodes`], the users whose topics may have clean subscribers there.
    pub(crate) by_node: BTreeMap<NodeId, Vec<ListedCopy>>,
    /// The users that have no session with a subscription to their topic.
    pub(crate) without_session: Vec<UserId>,
}

/// The copy of a message with a list that goes to one user's topic.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListedCopy {
    pub(crate) userid: Box<str>,
    /// See [`Routed::msg_id`].
    pub(crate) msg_id: Option<MsgID>,
}

impl Routed {
    /// A message that has no recipients yet.
    pub(crate) fn nowhere(message: Arc<Message>) -> Self {
        Self {
            message,
            msg_id: None,
            local: Vec::new(),
            nodes: Vec::new(),
            targets: Vec::new(),
            count: 0,
            has_groups: false,
            further_groups: 0,
            idle_readers: 0,
            must_follow_log: false,
            is_retained: false,
            relayed: 0,
            has_unlinked_nodes: false,
            listed: None,
        }
    }

    /// Like [`Self::nowhere`], for a message with a list of userids.
    pub(crate) fn to_list(message: Arc<Message>, without_session: Vec<UserId>) -> Self {
        Self { listed: Some(Box::new(Listed { without_session, ..Listed::default() })), ..Self::nowhere(message) }
    }

    /// Adds the recipients of one user's topic. The log serves all but the clean subscribers, unless the message is
    /// online-only.
    pub(crate) fn add_user(&mut self, userid: &str, mut leg: Self) {
        self.count += leg.count;
        self.further_groups += leg.further_groups;
        self.idle_readers += leg.idle_readers;
        self.local.append(&mut leg.local);
        self.targets.extend(leg.targets.into_iter().map(|target| Target { userid: Some(userid.into()), ..target }));
        for node in leg.nodes {
            let copies = self.listed.get_or_insert_default().by_node.entry(node).or_default();
            self.nodes.extend(copies.is_empty().then_some(node));
            copies.push(ListedCopy { userid: userid.into(), msg_id: leg.msg_id });
        }
    }

    /// Counts [these nodes](super::Dispatcher::unlinked_nodes) as recipients, because their filters are not known.
    pub(crate) fn add_unlinked_nodes(&mut self, nodes: Vec<NodeId>) {
        self.has_unlinked_nodes = !nodes.is_empty();
        self.count += nodes.len();
        self.nodes.extend(nodes);
    }

    /// Leaves the clean subscribers to the log, and returns whether there are any. A repeat then reaches none, and none
    /// loses the message with this node.
    pub(crate) fn leave_to_log(&mut self) -> bool {
        self.relayed = self.local.len() + self.nodes.len();
        self.local.clear();
        self.nodes.clear();
        self.relayed > 0
    }

    /// The bytes that the message counts as while it waits for its commit. Each recipient adds to them, which limits
    /// the work that one connection can put into one log entry.
    pub(crate) fn weight(&self) -> usize {
        const RECIPIENT_BYTES: usize = 64;
        self.message.size() + self.work() * RECIPIENT_BYTES
    }

    /// The number of copies that the message causes.
    pub(crate) fn work(&self) -> usize {
        self.count + self.further_groups - self.idle_readers
    }

    pub(crate) fn is_for_other_nodes(&self) -> bool {
        !self.nodes.is_empty() || !self.targets.is_empty()
    }

    /// Whether a later retained message, which the log delivers, could overtake this message.
    pub(crate) fn can_be_overtaken(&self) -> bool {
        !self.is_retained && (!self.local.is_empty() || self.is_for_other_nodes())
    }
}

/// A connection that the replica names as a recipient.
#[derive(Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) session: SessionId,
    pub(crate) connection: (Process, ConnectionId),
    pub(crate) qos: state::QoS,
    pub(crate) retain: bool,
    pub(crate) subscription_ids: Vec<u32>,
    /// `None` under cluster version 1, whose frames have no room for it.
    #[serde(skip)]
    pub(crate) identity: Option<SessionIdentity>,
    /// The user whose topic the connection gets, if an online-only message has a list.
    #[serde(skip)]
    pub(crate) userid: Option<Box<str>>,
}

/// The part of a message's delivery that goes through the log.
pub(crate) struct Plan {
    pub(crate) audience: Audience,
    /// The identity of the session that [`Audience::Direct`] names.
    pub(crate) addressee: Option<SessionIdentity>,
    pub(crate) members: Vec<(ShareId, SessionId)>,
    pub(crate) flush: Flush,
    pub(crate) has_recipients: bool,
    /// The replica's last id when the message was routed. It is set only if the plan just queues a QoS 0 message for
    /// offline sessions, in which case nobody waits for the commit.
    pub(crate) unawaited: Option<u64>,
    /// The users of a message with a list.
    pub(crate) users: Vec<ListedUser>,
    /// Whether the only recipient is a named queue, which may then refuse the message.
    pub(crate) is_for_one_queue: bool,
    pub(crate) idempotency: Option<Idempotency>,
    /// Whether the log gives a message without a key to the clean subscribers.
    pub(crate) is_relayed: bool,
    /// Whether a QoS 1 or 2 message is for a group that has a trusted member with a clean session.
    pub(crate) has_clean_workers: bool,
    /// See [`state::Publication::reaches_clean_backend`].
    pub(crate) reaches_clean_backend: bool,
}

/// Says when a message goes through the log. At QoS 1 and 2, a message for persistent sessions or groups always does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Logging {
    IfNeeded,
    /// The message is logged even at QoS 0, because it must keep its place among the publisher's uncommitted messages.
    InOrder,
    /// The message is logged even without recipients, because it opens a QoS 2 exchange or goes to a named queue.
    Always,
    /// The message is always logged, because it changes a Retained Message.
    Retained,
    /// The message is a Will, which is always logged, even for clean sessions.
    Will,
    /// The same holds for a message with an idempotency key.
    Keyed,
    /// The message is online-only. Offline sessions, named queues and work queues miss it.
    Never,
}

impl Logging {
    fn is_forced(self) -> bool {
        matches!(self, Self::Always | Self::Retained | Self::Will | Self::Keyed)
    }
}

/// A matching group and its connected members.
struct Group {
    id: ShareId,
    name: SharedGroup,
    members: Vec<(ClientId, Target)>,
}

/// What the log must know about a message's groups.
#[derive(Default)]
struct Choices {
    members: Vec<(ShareId, SessionId)>,
    /// The groups without a connected member.
    idle_groups: Vec<ShareId>,
}

/// The recipients in the replica.
#[derive(Default)]
struct Found {
    count: usize,
    has_groups: bool,
    further_groups: usize,
    /// The named queues in `count`.
    queues: usize,
    idle_readers: usize,
    /// Whether the message must stay out of the log.
    is_online_only: bool,
    is_logged: bool,
    is_durable: bool,
    has_clean_workers: bool,
    addressee: Option<(SessionId, SessionIdentity)>,
    names_targets: bool,
    online: Vec<Target>,
    offline: BTreeSet<SessionId>,
    groups: Vec<Group>,
    newest_epoch: u64,
    last_id: u64,
    /// The names of the recipients, for rmqtt-message-storage.
    names: ForwardedRecipients,
}

impl Plan {
    pub(crate) fn to(audience: Audience) -> Self {
        Self {
            audience,
            addressee: None,
            members: Vec::new(),
            flush: Flush::Now,
            has_recipients: true,
            unawaited: None,
            users: Vec::new(),
            is_for_one_queue: false,
            idempotency: None,
            is_relayed: false,
            has_clean_workers: false,
            reaches_clean_backend: false,
        }
    }
}

/// Finds recipients in the replica, in this node's router and on other nodes.
pub(crate) struct Routing {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    /// The subscriptions of this node's clean sessions.
    router: Arc<dyn Router>,
    filter_cache: Option<Arc<dyn FilterCache>>,
    cluster: Arc<Cluster>,
    turns: Option<Turns>,
}

impl Routing {
    pub(crate) fn new(
        env: Arc<Env>,
        sessions: Arc<Sessions>,
        router: Arc<dyn Router>,
        filter_cache: Option<Arc<dyn FilterCache>>,
        cluster: Arc<Cluster>,
    ) -> Self {
        let turns = Turns::if_configured(env.scx());
        Self { env, sessions, router, filter_cache, cluster, turns }
    }

    pub(crate) fn router(&self) -> &dyn Router {
        &*self.router
    }

    /// Adds or replaces a clean session's subscription. A new subscription is announced to the other nodes.
    pub(crate) async fn add_route(
        &self,
        id: &Id,
        filter: &str,
        options: &SubscriptionOptions,
        is_new: bool,
    ) -> rmqtt::Result<()> {
        self.router.add(filter, id.clone(), options.clone()).await?;
        self.cluster.forwarding().filter(|_| is_new).inspect(|forwarding| forwarding.add_filter(filter));
        Ok(())
    }

    pub(crate) async fn remove_route(&self, id: &Id, filter: &str) {
        self.cluster.forwarding().inspect(|forwarding| forwarding.remove_filter(filter));
        if let Err(error) = self.router.remove(filter, id.clone()).await {
            warn!(client_id = &*id.client_id, %error, "route could not be removed");
        }
    }

    /// The clean sessions on this node that have subscribed to `filter` without a limit. The log does not know them.
    pub(crate) fn count_unlogged(&self, filter: &TopicFilter) -> usize {
        let Some(subscribers) = self.router.relations().get(&*escape(filter)) else { return 0 };
        subscribers.values().filter(|(_, options)| options.limit_subs().is_none()).count()
    }

    pub(crate) async fn route(
        &self,
        message: Arc<Message>,
        msg_id: Option<MsgID>,
        logging: Logging,
    ) -> (Routed, Option<Plan>) {
        self.env.metrics().received.inc();
        let replica = self.sessions.replica();
        let estimated = if msg_id.is_none() { self.estimate(&message, logging) } else { None };
        let mut found = estimated
            .unwrap_or_else(|| replica.read(|state| find(state, &replica.log, &message, logging, msg_id.is_some())));
        let mut routed = Routed {
            msg_id,
            count: found.count,
            has_groups: found.has_groups,
            further_groups: found.further_groups,
            idle_readers: found.idle_readers,
            is_retained: logging == Logging::Retained,
            ..Routed::nowhere(message)
        };
        self.find_clean_subscribers(&mut routed).await;
        routed.count += routed.local.len() + routed.nodes.len();
        if let Some(msg_id) = msg_id {
            found.names.extend(routed.local.iter().map(|(mailbox, _)| (mailbox.id.client_id.clone(), None)));
            Box::pin(self.cluster.mark_forwarded(self.env.scx().node.id(), msg_id, std::mem::take(&mut found.names)))
                .await;
        }
        if found.count == 0 && !found.is_logged {
            return (routed, None);
        }
        let choices = if found.groups.is_empty() {
            Choices::default()
        } else {
            Box::pin(self.choose_members(&routed.message, &mut found)).await
        };
        if logging == Logging::Never {
            routed.idle_readers += found.offline.len();
            routed.targets = found.online;
            return (routed, None);
        }
        let plan = self.plan(&mut routed, found, choices);
        (routed, plan)
    }

    /// Computes the result of [`find`] without locking the state. That is possible only if the log has no recipient for
    /// the message, or finds all recipients itself.
    fn estimate(&self, Message { publish, .. }: &Message, logging: Logging) -> Option<Found> {
        if publish.target_clientid.is_some() {
            return None;
        }
        let estimate = self.sessions.replica().log.estimate(&publish.topic)?;
        let is_forced = logging.is_forced();
        let count = estimate.unshared as usize + usize::from(estimate.shared > 0);
        if count == 0 {
            return Some(Found { is_logged: is_forced, is_durable: is_forced, ..Found::default() });
        }
        let is_logged = publish.qos != QoS::AtMostOnce && (estimate.durable > 0 || estimate.unshared == 0);
        let needs_members = estimate.shared > 0 && self.turns.is_none();
        let is_durable = is_forced || estimate.durable > 0;
        let further_groups = estimate.groups.saturating_sub(1) as usize;
        (is_logged && !needs_members).then(|| Found {
            count,
            has_groups: estimate.shared > 0,
            further_groups,
            is_logged,
            is_durable,
            has_clean_workers: estimate.clean_workers > 0,
            ..Found::default()
        })
    }

    /// Whether another node may have a clean subscriber of a topic.
    pub(crate) async fn is_read_on_other_nodes(&self, topic: &str) -> bool {
        let Some(forwarding) = self.cluster.forwarding() else { return false };
        !forwarding.nodes_for(topic).await.is_empty()
    }

    pub(crate) async fn find_clean_subscribers(&self, routed: &mut Routed) {
        if routed.message.publish.target_clientid.is_none() {
            routed.local = self.local_subscribers(&routed.message).await;
            if let Some(forwarding) = self.cluster.forwarding() {
                routed.nodes = forwarding.nodes_for(&routed.message.publish.topic).await;
            }
        }
    }

    /// Chooses a member of each group. A member that gets the message directly is added to `found`.
    async fn choose_members(&self, message: &Message, found: &mut Found) -> Choices {
        let mut choices = Choices::default();
        // Without a choice in the command, the log gives the message to the next member that has room.
        if found.is_logged && self.turns.is_some() {
            return choices;
        }
        for group in std::mem::take(&mut found.groups) {
            match (group.id, self.choose(message, group).await) {
                (id, Some(member)) if found.is_logged => choices.members.push((id, member.session)),
                (_, Some(member)) => found.online.push(member),
                (id, None) => choices.idle_groups.push(id),
            }
        }
        choices
    }

    fn plan(&self, routed: &mut Routed, found: Found, Choices { members, idle_groups }: Choices) -> Option<Plan> {
        routed.must_follow_log =
            !found.online.is_empty() && self.sessions.replica().has_unawaited_before(found.newest_epoch);
        routed.targets = found.online;
        let audience = match found.addressee {
            _ if !found.is_logged && found.offline.is_empty() && idle_groups.is_empty() => return None,
            Some((session, _)) => Audience::Direct(session, Vec::new()),
            None if found.is_logged && routed.message.publish.target_clientid.is_none() => Audience::All,
            None => Audience::Only(found.offline, idle_groups),
        };
        let (flush, unawaited) = (Flush::now_if(found.is_durable), (!found.is_logged).then_some(found.last_id));
        let addressee = found.addressee.map(|(_, identity)| identity);
        let is_for_one_queue = found.queues == 1 && routed.count == 1;
        let has_recipients = found.count > 0;
        Some(Plan {
            addressee,
            members,
            flush,
            has_recipients,
            unawaited,
            is_for_one_queue,
            has_clean_workers: found.has_clean_workers,
            ..Plan::to(audience)
        })
    }

    /// Takes the member whose turn it is, or asks rmqtt-shared-subscription for one.
    async fn choose(&self, message: &Message, Group { id, name, mut members }: Group) -> Option<Target> {
        if let Some(turns) = self.turns.as_ref().filter(|_| !members.is_empty()) {
            return Some(members.swap_remove(turns.next(id, members.len())).1);
        }
        let describe = |(client_id, target): &(ClientId, Target)| {
            (target.connection.0.node, client_id.clone(), SubscriptionOptions::default(), None, Some(true))
        };
        let candidates: Vec<_> = members.iter().map(describe).collect();
        let strategy = self.env.scx().extends.shared_subscription().await;
        let choice =
            strategy.choice(self.env.scx(), &name, &message.from.id, &message.publish.topic, &candidates).await;
        members.into_iter().nth(choice.map_or(0, |(at, _)| at)).map(|(_, target)| target)
    }
}

fn find(state: &State, log: &SessionLog, message: &Message, logging: Logging, with_names: bool) -> Found {
    let Message { from, publish, .. } = message;
    let is_forced = logging.is_forced();
    let mut found = Found { last_id: state.last_id(), is_logged: is_forced, is_durable: is_forced, ..Found::default() };
    found.is_online_only = logging == Logging::Never;
    found.names_targets = Feature::TargetIdentities.is_in(state.version());
    let route = match publish.target_clientid.as_ref().map(|client_id| state.session(client_id)) {
        None => {
            let matches = state.matches(&publish.topic, &from.client_id);
            found.add_queues(state, log, matches.queues.len(), publish);
            found.add_streams(state, log, matches, message, with_names)
        }
        Some(None) => return found,
        Some(Some(session)) => {
            let recipient = Recipient {
                session: session.handle().session,
                qos: to_qos(publish.qos),
                retain_as_published: true,
                subscription_ids: Vec::new(),
            };
            if !session.is_persistent && !matches!(logging, Logging::Will | Logging::Keyed) {
                found.count = 1;
                let target = found.target(session, recipient, publish);
                return Found { online: target.into_iter().collect(), ..found };
            }
            found.addressee = Some((recipient.session, session.identity()));
            Route { recipients: vec![recipient], shares: Vec::new() }
        }
    };
    found.count += route.recipients.len() + route.shares.len();
    found.has_groups = !route.shares.is_empty();
    let is_acknowledged = publish.qos != QoS::AtMostOnce;
    found.is_durable |=
        is_acknowledged && route.recipients.iter().any(|recipient| recipient.qos != state::QoS::AtMostOnce);
    found.is_logged |= found.is_durable
        || is_acknowledged && !route.shares.is_empty()
        || logging == Logging::InOrder && found.count > 0;
    for id in route.shares {
        let Some((key, sessions)) = state.group(id) else { continue };
        let name = SharedGroup::from(key.share.as_deref().unwrap_or_default());
        let is_lasting = |group: SharedQueue<'_>| group.declaration.is_some() || group.is_input_queue;
        found.is_durable |= is_acknowledged && state.shared_queue(id).is_some_and(is_lasting);
        for session in sessions {
            found.is_durable |= is_acknowledged && session.is_persistent;
            found.has_clean_workers |= is_acknowledged && !session.is_persistent && session.is_trusted();
            found
                .names
                .extend(with_names.then(|| ((*session.client_id).into(), Some(((*key.filter).into(), name.clone())))));
        }
        if state.work_status(key).is_some() {
            // Like a named queue, a work queue gets every message through the log.
            found.is_logged |= found.can_log(state, log);
            continue;
        }
        let members = state.online_members(id).filter_map(|member| {
            let session = state.session_by_id(member.session)?;
            Some(((*session.client_id).into(), found.target(session, member, publish)?))
        });
        let members = members.collect();
        found.groups.push(Group { id, name, members });
    }
    if found.is_logged && !with_names {
        return found;
    }
    for recipient in route.recipients {
        let Some(session) = state.session_by_id(recipient.session) else { continue };
        found.names.extend(with_names.then(|| ((*session.client_id).into(), None)));
        match found.target(session, recipient, publish) {
            _ if found.is_logged => {}
            Some(target) => found.online.push(target),
            None => found.offline.extend([session.handle().session]),
        }
    }
    found
}

impl Found {
    /// Whether the message may enter the log, and the log would take it at QoS 0.
    fn can_log(&self, state: &State, log: &SessionLog) -> bool {
        !self.is_online_only
            && log.availability() == Availability::Leased
            && log.fault().is_none()
            && !state.is_full(&log.limits_in(state))
    }

    /// Counts the matching named queues. A named queue gets every message through the log, so it misses a QoS 0 message
    /// that the log cannot take.
    fn add_queues(&mut self, state: &State, log: &SessionLog, queues: usize, publish: &rmqtt::types::Publish) {
        let is_acknowledged = publish.qos != QoS::AtMostOnce;
        if queues > 0 && (is_acknowledged || self.can_log(state, log)) {
            self.count += queues;
            self.queues = queues;
            self.is_durable |= is_acknowledged;
            self.is_logged = true;
        }
    }

    /// Returns the recipients that must be handled one by one.
    ///
    /// A message for a stream goes through the log, also at QoS 0, so that its cost does not depend on the subscribers.
    /// If the log cannot take a QoS 0 message, the online subscribers get it directly.
    fn add_streams(
        &mut self,
        state: &State,
        log: &SessionLog,
        Matches { mut route, streams, readers, .. }: Matches,
        Message { from, publish, .. }: &Message,
        with_names: bool,
    ) -> Route {
        if streams.is_empty() {
            return route;
        }
        self.is_durable |= publish.qos != QoS::AtMostOnce;
        self.is_logged |= self.is_durable || self.can_log(state, log);
        if self.is_logged && with_names {
            return state.route(&publish.topic, &from.client_id);
        }
        if self.is_logged {
            self.count += readers;
            self.idle_readers = readers.saturating_sub(state.online_reader_count(&streams));
        } else {
            if self.is_online_only {
                self.idle_readers = readers.saturating_sub(state.online_reader_count(&streams));
                self.count += self.idle_readers;
            }
            let online = state.online_readers(&streams);
            route.recipients.extend(online.flat_map(|session| session.recipients(&publish.topic, &from.client_id)));
        }
        route
    }

    /// `None` if the session is offline.
    fn target(
        &mut self,
        session: &state::Session,
        recipient: Recipient,
        publish: &rmqtt::types::Publish,
    ) -> Option<Target> {
        let connection = session.connection()?;
        self.newest_epoch = self.newest_epoch.max(session.attach_epoch.0);
        let (qos, retain) = (recipient.qos.min(to_qos(publish.qos)), publish.retain && recipient.retain_as_published);
        Some(Target {
            session: recipient.session,
            connection,
            qos,
            retain,
            subscription_ids: recipient.subscription_ids,
            identity: self.names_targets.then(|| session.identity()),
            userid: None,
        })
    }
}
