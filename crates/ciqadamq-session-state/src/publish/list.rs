//! Publishes one message to the topics of a list of users.

use std::collections::BTreeSet;

use ciqadamq_core::{
    Address, LISTED_USERS_MAX, QUEUE_NAME_BYTES_MAX, filter_matches, key_of_user, topic_name_fault, topic_of_user,
};

use super::distribution::{Leg, distribute};
use super::recipients::{is_online, is_served, keeps_up, private_recipients};
use super::{detach_stub, from_mqtt};
use crate::amqp::{Entering, ExchangeRoute, Reach};
use crate::apply::{Apply, Outcome};
use crate::model::{Publish, Way};
use crate::state::{Data, Index};
use crate::store::Quota;
use crate::{
    Audience, DiscardCause, ListedUser, Matches, Message, QoS, Refusal, Retain, SessionId, ShareId, State, events,
    sessions,
};

impl State {
    /// Whether a session of this user has a subscription in the log that matches a topic.
    pub fn has_subscriber_of(&self, userid: &str, topic: &str) -> bool {
        has_subscriber(&self.data, &self.index, userid, topic)
    }

    /// Whether an ordinary user of any userid has a subscription in the log that matches a listed user's topic, and
    /// names that user instead of a wildcard. `template` is the topic of the message.
    ///
    /// The userid of an imported user can differ from the name in its topics.
    pub fn has_device_for(&self, template: &str, userid: &str) -> bool {
        let topic = &topic_of_user(template, userid).unwrap_or_default();
        let route = self.matches(topic, "").route;
        let members =
            route.shares.iter().filter_map(|id| self.data.shares.get(id)).flat_map(|group| group.users.keys());
        let ids = route.recipients.iter().map(|recipient| &recipient.session).chain(members);
        let devices =
            ids.filter_map(|id| self.data.sessions.get(id)).filter(|session| session.limited_user().is_some());
        let mut filters =
            devices.flat_map(|session| session.subscriptions.iter()).map(|subscription| &subscription.key.filter);
        filters.any(|filter| filter_matches(filter, topic) && !filter_matches(filter, template))
    }
}

pub(super) fn publish_to_users(cx: &mut Apply<'_>, publication: &Publish<'_>, quota: Quota) -> Outcome {
    let (message, stub) = detach_stub(cx, publication.message);
    let is_plain = message.retain == Retain::No && message.audience == Audience::All;
    if !is_plain || publication.users.len() > LISTED_USERS_MAX {
        return Err(Refusal::Invalid);
    }
    let mut seen = BTreeSet::new();
    let users = publication.users.iter().filter(|user| seen.insert(&user.userid));
    let copies = users.map(|user| UserCopy::new(cx, &message, publication.way, user));
    let copies = copies.collect::<Option<Vec<_>>>().ok_or(Refusal::Invalid)?;
    let routes: Vec<_> = copies.iter().map(|copy| copy.route(publication.way)).collect();

    let mut legs = Vec::with_capacity(copies.len());
    for (UserCopy { user, message, .. }, route) in copies.iter().zip(&routes) {
        let mut matches = private_recipients(cx, &message.topic, &message.publisher);
        let mut entering = from_mqtt(cx, message, quota, Entering { events: publication.events, ..Entering::PLAIN });
        if let Some(route) = route {
            matches.queues = route.reach.queues.keys().copied().collect();
            entering = Entering {
                expiry_millis: publication.expiry_millis,
                is_refusable: true,
                route: Some(route),
                ..entering
            };
        }
        let is_unreached = publication.events.offline
            && !user.is_reached_directly
            && !includes_user(cx.data, &matches, &user.userid)
            && events::wants_push(cx, message, &user.userid)
            && !has_subscriber(cx.data, cx.index, &user.userid, &message.topic);
        legs.push(Leg {
            userid: Some((*user.userid).into()),
            is_unreached,
            is_reached_directly: user.is_reached_directly,
            ..Leg::new(message, matches, entering)
        });
    }
    distribute(cx, quota, stub.as_ref(), &mut legs)
}

/// The recipients that miss a QoS 0 list, because a full store has room only for the copies that do not wait.
#[derive(Default)]
pub(super) struct WaitingCopies {
    sessions: Vec<SessionId>,
    queues: Vec<ShareId>,
}

impl WaitingCopies {
    /// Takes them out of the legs. `None` if the message must be refused as a whole, or would reach nobody.
    pub(super) fn take(cx: &Apply<'_>, legs: &mut [Leg<'_>]) -> Option<Self> {
        legs.first().filter(|leg| leg.userid.is_some() && leg.message.qos == QoS::AtMostOnce)?;
        if !cx.data.rules.serves_online_members {
            return None;
        }
        let mut waiting = Self::default();
        for leg in legs.iter_mut() {
            let Matches { route, queues, .. } = &mut leg.matches;
            let offline = route.recipients.extract_if(.., |recipient| !is_online(cx, recipient));
            waiting.sessions.extend(offline.map(|recipient| recipient.session));
            // The backend's queues take every message whose publisher learns of a refusal.
            if !leg.entering.is_refusable {
                waiting.queues.extend(route.shares.extract_if(.., |id| !is_served(cx, *id)));
                waiting.queues.extend(queues.extract_if(.., |id| !keeps_up(cx, *id)));
            }
        }
        legs.iter().any(|leg| leg.is_reached_directly || leg.matches.count() > 0).then_some(waiting)
    }

    pub(super) fn trace(self, cx: &mut Apply<'_>) {
        self.sessions.into_iter().for_each(|id| sessions::trace_session(cx, id, DiscardCause::StoreFull, 1));
        self.queues.into_iter().for_each(|id| sessions::trace_shared(cx, id, DiscardCause::StoreFull, 1));
    }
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
    fn new(cx: &Apply<'_>, message: &Message, way: Way<'_>, user: &'a ListedUser) -> Option<Self> {
        let is_level = !user.userid.is_empty() && !user.userid.contains(['/', '.']);
        let topic = topic_of_user(&message.topic, &user.userid)
            .filter(|topic| is_level && topic_name_fault(topic).is_none())?;
        let message = Message { topic: topic.into(), members: user.members.clone(), ..message.clone() };
        let Way::Exchange { routing, .. } = way else { return Some(Self { user, message, way: None }) };
        let key = key_of_user(&routing.address.key, &user.userid).filter(|key| key.len() <= QUEUE_NAME_BYTES_MAX)?;
        let address = Address { key: key.into(), ..routing.address.clone() };
        let reach = cx.index.reach(&address, routing.may_enter_mqtt);
        Some(Self { user, message, way: Some((address, reach)) })
    }

    fn route(&self, way: Way<'_>) -> Option<ExchangeRoute<'_>> {
        let (address, reach) = self.way.as_ref()?;
        let Way::Exchange { routing, priority } = way else { return None };
        Some(ExchangeRoute { address, reach, body_bytes: Some(routing.body_bytes), priority })
    }
}

/// Whether a session of this user is among the recipients. That is the usual case, and it spares the slower
/// [`has_subscriber`], which also finds the members of groups.
fn includes_user(data: &Data, matches: &Matches, userid: &str) -> bool {
    let mut sessions = matches.route.recipients.iter().filter_map(|recipient| data.sessions.get(&recipient.session));
    sessions.any(|session| session.owner.userid.as_deref() == Some(userid))
}

fn has_subscriber(data: &Data, index: &Index, userid: &str, topic: &str) -> bool {
    let mut subscriptions = index.sessions_with_userid(data, userid).flat_map(|session| session.subscriptions.iter());
    subscriptions.any(|subscription| filter_matches(&subscription.key.filter, topic))
}
