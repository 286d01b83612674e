//! A message that the backend sends to a list of users. The log stores it once, and serves all persistent sessions.
//! An online-only message bypasses the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ciqadamq_core::{ListFault, QUEUE_NAME_BYTES_MAX, USERIDS_PROPERTY, UserId, UserList, key_of_user, topic_of_user};
use ciqadamq_protocol::code;
use ciqadamq_session_state::{Audience, Feature, IdempotencyKey, ListedUser, NodeId, Retain, State};
use futures::future::join_all;
use rmqtt::types::{Publish, QoS};

use super::{Origin, Publisher, Refused, Staged};
use crate::base::directives::{PROPERTIES_WITH_LIST_MAX, remove_list};
use crate::base::failure::Failure;
use crate::base::message::Message;
use crate::delivery::routing::{Logging, Plan, Routed};
use crate::replica::Flush;

impl Refused {
    pub(crate) fn list(fault: ListFault) -> Self {
        let code = match fault {
            ListFault::NoLevel | ListFault::TopicTooLong => code::TOPIC_NAME_INVALID,
            _ => code::IMPLEMENTATION_SPECIFIC_ERROR,
        };
        Self { reason_string: Some(fault.as_str()), ..Self::new(code, fault.as_str()) }
    }
}

impl Publisher {
    /// Reads the list in a message of the backend. `key` is the routing key of a message from AMQP.
    pub(crate) fn read_list(&self, publish: &Publish, key: Option<&str>) -> Result<Option<UserList>, ListFault> {
        let properties = publish.properties.as_ref().map_or(&[][..], |all| &all.user_properties);
        let mut values = properties.iter().filter(|(name, _)| &**name == USERIDS_PROPERTY).peekable();
        if values.peek().is_none() {
            return Ok(None);
        }
        // The decoder has cut off the further properties, which may have held part of the list.
        if properties.len() > PROPERTIES_WITH_LIST_MAX {
            return Err(ListFault::TooManyProperties);
        }
        if publish.retain {
            return Err(ListFault::Retained);
        }
        if publish.delay_interval.is_some() || publish.topic.starts_with("$delayed/") {
            return Err(ListFault::Delayed);
        }
        let list = UserList::parse(values.map(|(_, value)| &**value))?;
        check_templates(&list, publish, key)?;
        if self.replica.has(Feature::UserLists) { Ok(Some(list)) } else { Err(ListFault::OldCluster) }
    }

    /// Like [`Self::read_list`], but also removes the list from the message, so that it is not stored.
    pub(crate) fn take_list(&self, publish: &mut Publish, key: Option<&str>) -> Result<Option<UserList>, ListFault> {
        let list = self.read_list(publish, key);
        remove_list(publish);
        list
    }

    /// Routes the message to each user's topic, and proposes it once.
    pub(super) async fn stage_list(
        &self,
        message: &Arc<Message>,
        list: &UserList,
        origin: Origin<'_>,
        key: Option<IdempotencyKey>,
    ) -> Result<Box<Staged>, Failure> {
        if list.userids().is_empty() {
            return Ok(Staged::unrouted(message.clone(), None));
        }
        if message.purpose.is_online_only {
            return Ok(self.stage_for_connected(message, list, &origin).await);
        }
        let (without_session, reached_directly) = self.find_unsubscribed(message, list).await;
        let mut routed = Routed::to_list(message.clone(), without_session);
        let is_repeat = self.is_repeat(message, key);
        let mut users = Vec::with_capacity(list.userids().len());
        for userid in list.userids().iter().map(UserId::as_str) {
            let copy = message.share_with(userid);
            let msg_id = if is_repeat { None } else { self.archive_for(&origin, &copy).await };
            let (leg, plan) = self.routing.route(copy, msg_id, Logging::Always).await;
            if leg.count == 0 {
                self.report_unrouted(&leg.message).await;
            }
            routed.add_user(userid, leg);
            users.push(ListedUser {
                userid: userid.into(),
                is_reached_directly: reached_directly.contains(userid),
                members: plan.map(|plan| plan.members).unwrap_or_default(),
            });
        }
        routed.add_unlinked_nodes(self.unlinked_nodes(message, &origin));
        let flush = Flush::now_if(message.publish.qos != QoS::AtMostOnce);
        let idempotency = key.map(|key| routed.relay_through_log(key));
        let plan = Plan { users, flush, idempotency, ..Plan::to(Audience::All) };
        let mut staged = Staged::new(routed, &origin);
        self.add_commit(&mut staged, origin, Retain::No, plan).await?;
        Ok(staged)
    }

    /// Routes an online-only message to the connected subscribers of each user's topic.
    async fn stage_for_connected(&self, message: &Arc<Message>, list: &UserList, origin: &Origin<'_>) -> Box<Staged> {
        // The search may ask other nodes, and only the API's response needs its result.
        let without_session = match origin {
            Origin::Api(..) => self.find_unsubscribed(message, list).await.0,
            Origin::Mqtt { .. } | Origin::Amqp { .. } | Origin::Plugin(_) => Vec::new(),
        };
        let mut routed = Routed::to_list(message.clone(), without_session);
        for userid in list.userids().iter().map(UserId::as_str) {
            let (leg, _) = self.routing.route(message.share_with(userid), None, Logging::Never).await;
            if leg.count == 0 {
                self.report_unrouted(&leg.message).await;
            }
            routed.add_user(userid, leg);
        }
        Staged::new(routed, origin)
    }

    /// Looks at the users whose userid has no subscription to their topic in the log. Returns those without any
    /// subscription, and those that a clean session or a device with another userid has subscribed for.
    ///
    /// Only a clean session's own node knows its subscriptions. If that node does not respond, the user counts as not
    /// subscribed.
    async fn find_unsubscribed(&self, message: &Arc<Message>, list: &UserList) -> (Vec<UserId>, BTreeSet<String>) {
        let template = &*message.publish.topic;
        let (mut unlogged, mut subscribed) = self.replica.read(|state| {
            let unlogged = without_logged_subscription(state, template, list);
            let has_device = |userid: &&str| state.has_device_for(template, userid);
            let subscribed: BTreeSet<_> =
                unlogged.iter().map(UserId::as_str).filter(has_device).map(String::from).collect();
            (unlogged, subscribed)
        });
        let mut by_node = BTreeMap::<NodeId, BTreeSet<String>>::new();
        for userid in unlogged.iter().map(UserId::as_str).filter(|userid| !subscribed.contains(*userid)) {
            let mut clean = Routed::nowhere(message.share_with(userid));
            self.routing.find_clean_subscribers(&mut clean).await;
            let own_node = (!clean.local.is_empty()).then(|| self.env.scx().node.id());
            for node in clean.nodes.into_iter().chain(own_node) {
                by_node.entry(node).or_default().insert(userid.to_owned());
            }
        }
        let ask = |(node, userids)| self.surveys.subscribed_on(node, template, userids);
        subscribed.extend(join_all(by_node.into_iter().map(ask)).await.into_iter().flatten());
        unlogged.retain(|userid| !subscribed.contains(userid.as_str()));
        (unlogged, subscribed)
    }
}

fn check_templates(list: &UserList, publish: &Publish, key: Option<&str>) -> Result<(), ListFault> {
    let longest = list.userids().iter().map(UserId::as_str).max_by_key(|userid| userid.len()).unwrap_or_default();
    let topic = topic_of_user(&publish.topic, longest).filter(|_| publish.target_clientid.is_none());
    let topic_len = topic.ok_or(ListFault::NoLevel)?.len();
    let key_len = key.map_or(Some(0), |key| Some(key_of_user(key, longest)?.len())).ok_or(ListFault::NoLevel)?;
    if topic_len > u16::MAX.into() || key_len > QUEUE_NAME_BYTES_MAX { Err(ListFault::TopicTooLong) } else { Ok(()) }
}

fn without_logged_subscription(state: &State, template: &str, list: &UserList) -> Vec<UserId> {
    let is_subscribed =
        |userid: &str| topic_of_user(template, userid).is_some_and(|topic| state.has_subscriber_of(userid, &topic));
    list.userids().iter().filter(|userid| !is_subscribed(userid.as_str())).cloned().collect()
}
