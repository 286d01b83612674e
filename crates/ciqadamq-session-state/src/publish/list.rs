//! Publishes one message to the topics of a list of users.

use std::collections::BTreeSet;

use ciqadamq_core::{
    Address, LISTED_USERS_MAX, QUEUE_NAME_BYTES_MAX, filter_matches, key_of_user, topic_name_fault, topic_of_user,
};

use super::distribution::{Leg, distribute};
use super::recipients::private_recipients;
use super::{detach_stub, from_mqtt};
use crate::amqp::{Entering, ExchangeRoute, Reach};
use crate::apply::{Apply, Outcome};
use crate::state::{Data, Index};
use crate::store::Quota;
use crate::{Audience, FromAmqp, ListedUser, Matches, Message, Publication, Refusal, Retain, State, events};

impl State {
    /// Whether a session of this user has a subscription in the log that matches a topic.
    pub fn has_subscriber_of(&self, userid: &str, topic: &str) -> bool {
        has_subscriber(&self.data, &self.index, userid, topic)
    }
}

pub(super) fn publish_to_users(cx: &mut Apply<'_>, publication: &Publication, quota: Quota) -> Outcome {
    let (message, stub) = detach_stub(cx, &publication.message);
    let is_plain = message.retain == Retain::No && message.audience == Audience::All;
    if !is_plain || publication.users.len() > LISTED_USERS_MAX {
        return Err(Refusal::Invalid);
    }
    let mut seen = BTreeSet::new();
    let users = publication.users.iter().filter(|user| seen.insert(&user.userid));
    let copies = users.map(|user| UserCopy::new(cx, &message, publication.from_amqp.as_ref(), user));
    let copies = copies.collect::<Option<Vec<_>>>().ok_or(Refusal::Invalid)?;
    let routes: Vec<_> = copies.iter().map(|copy| copy.route(publication.from_amqp.as_ref()?)).collect();

    let mut legs = Vec::with_capacity(copies.len());
    for (UserCopy { user, message, .. }, route) in copies.iter().zip(&routes) {
        let mut matches = private_recipients(cx, &message.topic, &message.publisher);
        let mut entering = from_mqtt(cx, message, quota, Entering::PLAIN);
        if let Some((route, from_amqp)) = route.as_ref().zip(publication.from_amqp.as_ref()) {
            matches.queues = route.reach.queues.keys().copied().collect();
            entering =
                Entering { expiry_millis: from_amqp.expiry_millis, is_refusable: true, route: Some(route), ..entering };
        }
        let is_unreached = !user.is_reached_directly
            && !includes_user(cx.data, &matches, &user.userid)
            && events::wants_push(cx, message, &user.userid)
            && !has_subscriber(cx.data, cx.index, &user.userid, &message.topic);
        legs.push(Leg { userid: Some((*user.userid).into()), is_unreached, ..Leg::new(message, matches, entering) });
    }
    distribute(cx, quota, stub.as_ref(), &mut legs)
}

/// The message as if it had been published to one user's topic.
struct UserCopy<'a> {
    user: &'a ListedUser,
    message: Message,
    /// For a message from AMQP.
    way: Option<(Address, Reach)>,
}

impl<'a> UserCopy<'a> {
    /// `None` if the user has no valid topic or routing key.
    fn new(cx: &Apply<'_>, message: &Message, from_amqp: Option<&FromAmqp>, user: &'a ListedUser) -> Option<Self> {
        let is_level = !user.userid.is_empty() && !user.userid.contains(['/', '.']);
        let topic = topic_of_user(&message.topic, &user.userid)
            .filter(|topic| is_level && topic_name_fault(topic).is_none())?;
        let message = Message { topic: topic.into(), members: user.members.clone(), ..message.clone() };
        let Some(FromAmqp { routing, .. }) = from_amqp else { return Some(Self { user, message, way: None }) };
        let key = key_of_user(&routing.address.key, &user.userid).filter(|key| key.len() <= QUEUE_NAME_BYTES_MAX)?;
        let address = Address { key: key.into(), ..routing.address.clone() };
        let reach = cx.index.reach(&address, routing.may_enter_mqtt);
        Some(Self { user, message, way: Some((address, reach)) })
    }

    fn route(&self, from_amqp: &FromAmqp) -> Option<ExchangeRoute<'_>> {
        let (address, reach) = self.way.as_ref()?;
        Some(ExchangeRoute {
            address,
            reach,
            body_bytes: Some(from_amqp.routing.body_bytes),
            priority: from_amqp.priority,
        })
    }
}

/// Whether a session of this user is among the recipients. That is the usual case, and it spares the slower
/// [`has_subscriber`], which also finds the members of groups.
fn includes_user(data: &Data, matches: &Matches, userid: &str) -> bool {
    let mut sessions = matches.route.recipients.iter().filter_map(|recipient| data.sessions.get(&recipient.session));
    sessions.any(|session| session.owner.userid.as_deref() == Some(userid))
}

fn has_subscriber(data: &Data, index: &Index, userid: &str, topic: &str) -> bool {
    let mut subscriptions = index.sessions_with_userid(data, userid).flat_map(|session| &session.subscriptions);
    subscriptions.any(|subscription| filter_matches(&subscription.key.filter, topic))
}
