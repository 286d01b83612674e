//! Publishes a message: finds its recipients, checks their limits, stores it, and gives it to their queues.

mod distribution;
mod input;
mod legacy;
mod list;
mod obstacles;
mod recipients;

use std::borrow::Cow;

use ciqadamq_core::{Routing, topic_name_fault, topic_of_user};

use self::distribution::{Leg, distribute};
use self::legacy::publish_by_key;
use self::list::publish_to_users;
pub(crate) use self::obstacles::{check_delayed_input, obstacle};
pub(crate) use self::recipients::{are_all_online, private_recipients};
use self::recipients::{recipients, session_recipients};
use crate::amqp::{Entering, ExchangeRoute};
use crate::apply::{Apply, Outcome};
use crate::model::{Publish, Way};
use crate::store::{Quota, Room};
use crate::{
    Blob, Delivery, Idempotency, Inbound, Matches, Message, Millis, PayloadId, QoS, Refusal, Reply, Retain, Route,
    SessionId, idempotency, retained, sessions, store,
};

/// Publishes a QoS 2 message unless its exchange is open already.
pub(crate) fn once(
    cx: &mut Apply<'_>,
    id: SessionId,
    inbound: Option<Inbound>,
    publish: impl FnOnce(&mut Apply<'_>) -> Outcome,
) -> Outcome {
    let Some(inbound) = inbound else { return publish(cx) };
    if cx.data.sessions.get(&id).is_some_and(|session| session.has_unreleased(inbound)) {
        return Ok(Reply::Duplicate);
    }
    publish(cx).inspect(|_| sessions::add_inbound(cx, id, inbound))
}

pub(crate) fn publish(cx: &mut Apply<'_>, message: &Message, quota: Quota) -> Outcome {
    publish_to_topic(cx, message, quota, Entering::PLAIN)
}

/// Publishes a proposed message, unless its idempotency key is that of an accepted one.
pub(crate) fn publish_fully(cx: &mut Apply<'_>, publish: &Publish<'_>, quota: Quota) -> Outcome {
    let Some(&Idempotency { key, has_clean_subscribers }) = publish.idempotency else {
        let reply = publish_new(cx, publish, quota)?;
        if publish.is_relayed {
            relay(cx, publish);
        }
        return Ok(reply);
    };
    if idempotency::contains(cx.data, cx.index, key, cx.now) {
        return Ok(Reply::Duplicate);
    }
    let reply = publish_new(cx, publish, quota)?;
    // AMQP returns an unroutable message to its publisher, which may declare a queue and try again.
    let is_unroutable = reply == Reply::Published(0) && publish.users.is_empty() && !has_clean_subscribers;
    if !is_unroutable || matches!(publish.way, Way::Topic) {
        idempotency::remember(cx, key);
    }
    if has_clean_subscribers && !publish.message.reaches_clean_sessions_through_log() {
        relay(cx, publish);
    }
    Ok(reply)
}

/// Lets each node give a message to its clean sessions.
fn relay(cx: &mut Apply<'_>, publish: &Publish<'_>) {
    let message = detach_stub(cx, publish.message).0.into_owned();
    let topics = publish.users.iter().filter_map(|user| topic_of_user(&message.topic, &user.userid));
    cx.out.effects.wills.extend(topics.map(|topic| Message { topic: topic.into(), ..message.clone() }));
    if publish.users.is_empty() {
        cx.out.effects.wills.push(message);
    }
}

fn publish_new(cx: &mut Apply<'_>, publish: &Publish<'_>, quota: Quota) -> Outcome {
    if !publish.users.is_empty() {
        return publish_to_users(cx, publish, quota);
    }
    let Publish { message, expiry_millis, reaches_sessions, has_direct_recipients, events, .. } = *publish;
    let entering = Entering {
        expiry_millis,
        reaches_sessions,
        may_have_direct_recipients: has_direct_recipients,
        reaches_clean_backend: publish.reaches_clean_backend,
        events,
        ..Entering::PLAIN
    };
    match publish.way {
        Way::Topic => publish_to_topic(cx, message, quota, entering),
        Way::Exchange { routing, priority } => publish_to_exchange(cx, message, (routing, priority), entering),
        Way::Key { key, is_direct } => publish_by_key(cx, message, (key, is_direct), entering),
    }
}

/// Gives a dead letter to the subscribers of its topic. `can_wait` says that its queue will try again after a refusal.
pub(crate) fn publish_to_subscribers(cx: &mut Apply<'_>, message: &Message, can_wait: bool) -> Outcome {
    let matches = Matches { queues: Vec::new(), ..session_recipients(cx, message, true)? };
    let entering = Entering { is_refusable: can_wait && cx.data.rules.holds_letters_for_groups, ..Entering::PLAIN };
    let sender = cx.sender.clone();
    cx.deferred_sender = sender.as_ref().map(|sender| sender.payer.clone());
    let outcome = distribute(cx, Quota::Will, None, &mut [Leg::new(message, matches, entering)]);
    cx.sender = sender;
    outcome
}

/// Whether the publisher chose the expiry. The broker's limit does not apply to named queues and durable groups.
pub(crate) fn has_own_expiry(cx: &Apply<'_>, message: &Message) -> bool {
    let limit = cx.data.settings.message_expiry_secs;
    let is_longer = message.expiry_secs > limit && message.expiry_secs < u32::MAX;
    message.expiry_secs < limit || cx.data.rules.applies_message_expiry && is_longer
}

pub(crate) fn session_expiry_secs(cx: &Apply<'_>, message: &Message) -> u32 {
    let limit = if cx.data.rules.applies_message_expiry { cx.data.settings.message_expiry_secs } else { u32::MAX };
    message.expiry_secs.min(limit)
}

/// Stores the payload of a message. The caller owns one reference to it.
pub(crate) fn store_message(cx: &mut Apply<'_>, message: &Message, expires_at: Millis) -> Delivery {
    let (size, retain) = (message.size.get(), message.retain != Retain::No);
    Delivery {
        payload: store::store(cx, &message.content, size),
        size,
        expires_at,
        qos: message.qos,
        retain,
        is_fanout: false,
        has_own_expiry: cx.data.gaps.are_watched() && message.expiry_secs < cx.data.settings.message_expiry_secs,
        extra: None,
    }
}

/// Gives a delivery to the sessions and groups of a route. The groups get `for_groups` instead, if that is set.
///
/// `own_expiry` is the time at which the publisher lets the message expire. `replaced` is the Retained Message that it has
/// replaced.
pub(crate) fn fan_out(
    cx: &mut Apply<'_>,
    delivery: &Delivery,
    for_groups: Option<&Delivery>,
    own_expiry: Millis,
    (topic, route): (&str, &Route),
    replaced: Option<PayloadId>,
    room: &Room,
) {
    for recipient in &route.recipients {
        // A replay leaves out the topics that change meanwhile, so even a full queue must take the change.
        let replaces_copy =
            replaced.is_some_and(|replaced| cx.data.replays.would_copy(recipient.session, topic, replaced));
        let room = if replaces_copy { &Room::Unlimited } else { room };
        let copy = delivery.copy_for(recipient);
        if cx.data.input_queues.contains(recipient.session.as_queue()) {
            sessions::enqueue_input(cx, recipient.session, Delivery { expires_at: own_expiry, ..copy }, room);
        } else {
            sessions::enqueue(cx, recipient.session, copy, room);
        }
    }
    for share in &route.shares {
        let copy = sessions::copy_for_group(cx, *share, for_groups.unwrap_or(delivery), own_expiry);
        sessions::enqueue_shared(cx, *share, sessions::with_lane(cx, *share, copy, topic), room);
    }
}

fn publish_to_topic(cx: &mut Apply<'_>, message: &Message, quota: Quota, entering: Entering<'_>) -> Outcome {
    if topic_name_fault(&message.topic).is_some() {
        return Err(Refusal::Invalid);
    }
    let (message, stub) = detach_stub(cx, message);
    if message.retain == Retain::Clear {
        // This precedes the quota check, so that clients can empty a full store.
        retained::clear_retained(cx, &message.topic);
    }
    let leg = Leg::new(&message, recipients(cx, &message), from_mqtt(cx, &message, quota, entering));
    let reply = distribute(cx, quota, stub.as_ref(), &mut [leg])?;
    if quota.has_publisher() && cx.data.rules.relays_retained && message.reaches_clean_sessions_through_log() {
        cx.out.effects.wills.push(message.into_owned());
    }
    Ok(reply)
}

fn publish_to_exchange(
    cx: &mut Apply<'_>,
    message: &Message,
    (routing, priority): (&Routing, u8),
    entering: Entering<'_>,
) -> Outcome {
    let (message, stub) = detach_stub(cx, message);
    let mut matches = session_recipients(cx, &message, entering.reaches_sessions)?;
    let address = &routing.address;
    let reach = cx.index.reach(address, routing.may_enter_mqtt);
    let route = ExchangeRoute { address, reach: &reach, body_bytes: Some(routing.body_bytes), priority };
    matches.queues = reach.queues.keys().copied().collect();
    let entering = Entering { is_refusable: true, route: Some(&route), ..entering };
    distribute(cx, Quota::Client, stub.as_ref(), &mut [Leg::new(&message, matches, entering)])
}

/// How a message that was not sent over AMQP enters named queues.
pub(crate) fn from_mqtt<'a>(cx: &Apply<'_>, message: &Message, quota: Quota, entering: Entering<'a>) -> Entering<'a> {
    Entering {
        expiry_millis: has_own_expiry(cx, message).then(|| u64::from(message.expiry_secs) * 1000),
        is_refusable: quota.has_publisher() && message.qos != QoS::AtMostOnce,
        ..entering
    }
}

pub(crate) fn detach_stub<'a>(cx: &Apply<'_>, message: &'a Message) -> (Cow<'a, Message>, Option<Blob>) {
    match cx.data.rules.keeps_stubs.then(|| message.detach_stub()).flatten() {
        Some((message, stub)) => (Cow::Owned(message), Some(stub)),
        None => (Cow::Borrowed(message), None),
    }
}
