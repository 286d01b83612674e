//! Publishes a message: QoS 2 repeats, quotas, the Retained Message and the fan-out.

mod obstacles;

use ciqadamq_core::{Address, ExchangeName, topic_name_fault};

use self::obstacles::check_recipients;
pub(crate) use self::obstacles::{check_delayed_input, obstacle};
use crate::amqp::{Entering, ExchangeRoute};
use crate::apply::{Apply, Outcome};
use crate::sessions::Share;
use crate::store::{COPY_BYTES, Demand, FAIR_SHARE, Quota, Room};
use crate::types::after;
use crate::{
    Audience, Blob, Delivery, Inbound, KeyedMessage, Matches, Message, Millis, QoS, Recipient, Refusal, Reply, Retain,
    Route, RoutedMessage, SessionId, Usage, amqp, events, retained, sessions, store, streams,
};

pub(crate) fn publish_once(cx: &mut Apply<'_>, id: SessionId, message: &Message, inbound: Inbound) -> Outcome {
    if cx.data.sessions.get(&id).is_some_and(|session| session.has_unreleased(inbound)) {
        return Ok(Reply::Duplicate);
    }
    let reply = publish(cx, message, Quota::Client)?;
    sessions::add_inbound(cx, id, inbound);
    Ok(reply)
}

pub(crate) fn publish(cx: &mut Apply<'_>, message: &Message, quota: Quota) -> Outcome {
    if topic_name_fault(&message.topic).is_some() {
        return Err(Refusal::Invalid);
    }
    let detached = detach_stub(cx, message);
    let (message, stub) = detached.as_ref().map_or((message, None), |(message, stub)| (message, Some(stub)));
    if message.retain == Retain::Clear {
        // This precedes the quota check, so that clients can empty a full store.
        retained::clear_retained(cx, &message.topic);
    }
    let has_publisher = quota.has_publisher();
    let entering = Entering {
        expiry_millis: has_own_expiry(cx, message).then(|| u64::from(message.expiry_secs) * 1000),
        is_refusable: has_publisher && message.qos != QoS::AtMostOnce,
        reaches_sessions: true,
        route: None,
    };
    let reply = distribute(cx, message, stub, quota, recipients(cx, message), entering)?;
    if has_publisher && cx.data.rules.relays_retained && message.reaches_clean_sessions_through_log() {
        cx.out.effects.wills.push(message.clone());
    }
    Ok(reply)
}

pub(crate) fn publish_keyed(cx: &mut Apply<'_>, keyed: &KeyedMessage) -> Outcome {
    let KeyedMessage { message, reaches_sessions, key, is_direct, expiry_millis } = keyed;
    let mut matches = session_recipients(cx, message, *reaches_sessions)?;
    let entering = Entering {
        expiry_millis: *expiry_millis,
        is_refusable: true,
        reaches_sessions: *reaches_sessions,
        route: None,
    };
    if !cx.data.rules.routes_through_exchanges {
        matches.queues = amqp::queues_without_exchanges(cx, key, *is_direct);
        return distribute(cx, message, None, Quota::Client, matches, entering);
    }
    // It was proposed before the upgrade.
    let address = Address::new(if *is_direct { ExchangeName::Default } else { ExchangeName::Mqtt }, key);
    let reach = cx.index.reach(&address, true);
    let route = ExchangeRoute { address: &address, reach: &reach, body_bytes: None, priority: 0 };
    matches.queues = reach.queues.keys().copied().collect();
    distribute(cx, message, None, Quota::Client, matches, Entering { route: Some(&route), ..entering })
}

pub(crate) fn publish_routed(cx: &mut Apply<'_>, routed: &RoutedMessage, priority: u8) -> Outcome {
    let RoutedMessage { message, reaches_sessions, routing, expiry_millis } = routed;
    let detached = detach_stub(cx, message);
    let (message, stub) = detached.as_ref().map_or((message, None), |(message, stub)| (message, Some(stub)));
    let mut matches = session_recipients(cx, message, *reaches_sessions)?;
    let address = &routing.address;
    let reach = cx.index.reach(address, routing.may_enter_mqtt);
    let route = ExchangeRoute { address, reach: &reach, body_bytes: Some(routing.body_bytes), priority };
    matches.queues = reach.queues.keys().copied().collect();
    let entering = Entering {
        expiry_millis: *expiry_millis,
        is_refusable: true,
        reaches_sessions: *reaches_sessions,
        route: Some(&route),
    };
    distribute(cx, message, stub, Quota::Client, matches, entering)
}

/// Gives a dead letter to the subscribers of its topic. Like a Will, it has no publisher who could try again.
pub(crate) fn publish_to_subscribers(cx: &mut Apply<'_>, message: &Message) -> Outcome {
    let matches = Matches { queues: Vec::new(), ..session_recipients(cx, message, true)? };
    let entering = Entering { expiry_millis: None, is_refusable: false, reaches_sessions: true, route: None };
    let sender = cx.sender.clone();
    cx.deferred_sender = sender.as_ref().map(|sender| sender.payer.clone());
    let outcome = distribute(cx, message, None, Quota::Will, matches, entering);
    cx.sender = sender;
    outcome
}

fn detach_stub(cx: &Apply<'_>, message: &Message) -> Option<(Message, Blob)> {
    if cx.data.rules.keeps_stubs { message.detach_stub() } else { None }
}

/// The MQTT recipients of a message from AMQP.
fn session_recipients(cx: &Apply<'_>, message: &Message, reaches_sessions: bool) -> Result<Matches, Refusal> {
    if message.retain != Retain::No || (reaches_sessions && topic_name_fault(&message.topic).is_some()) {
        return Err(Refusal::Invalid);
    }
    Ok(if reaches_sessions { recipients(cx, message) } else { Matches::default() })
}

fn distribute(
    cx: &mut Apply<'_>,
    message: &Message,
    stub: Option<&Blob>,
    quota: Quota,
    matches: Matches,
    entering: Entering<'_>,
) -> Outcome {
    let count = matches.route.recipients.len() + matches.route.shares.len() + matches.readers + matches.queues.len();
    if count == 0 && !matches!(message.retain, Retain::Set { .. }) {
        return Ok(Reply::Published(0));
    }
    let may_reach_backend =
        !matches.queues.is_empty() || !matches.route.shares.is_empty() || cx.index.has_event_takers();
    cx.sender = if may_reach_backend { store::sender_of(cx, message, quota) } else { None };
    if entering.is_refusable {
        check_recipients(cx, message, &matches, quota, entering)?;
        // The limit that has not refused it must not drop a copy either.
        cx.sender.iter_mut().for_each(|sender| sender.is_over_quota = false);
    }
    retained::check_retained(cx, message, quota)?;
    let absent_users = events::absent_users(cx, message, &matches);
    let mut demand = demand(cx, message, &matches, quota, absent_users.len());
    demand.usage += stub.map(|stub| Usage::of(stub.0.len() as u32)).unwrap_or_default();
    store::admit(cx, &demand)?;
    // The queues must decide as the checks above did, or an accepted message would be dropped.
    let admitted = cx.data.rules.fixes_room_at_admission.then(|| store::room(cx, quota));
    let mut delivery = store_message(cx, message, after(cx.now, session_expiry_secs(cx, message)));
    delivery.is_fanout = cx.data.rules.marks_fanout && cx.data.policy.is_fanout(&message.topic);
    retained::retain(cx, message, &delivery, cx.now);
    events::await_acknowledgements(cx, message, stub, &delivery, &matches);
    let room = admitted.unwrap_or_else(|| store::room(cx, quota));
    let room = if entering.is_refusable { room.without_refusals() } else { room };
    let Matches { mut route, streams, queues, .. } = matches;
    let for_groups = (!route.shares.is_empty()).then(|| sessions::with_affinity(cx, &delivery, message));
    if let Some(shared) = &for_groups {
        route.shares.retain(|id| {
            let member = message.members.iter().find(|(share, _)| share == id);
            !member.is_some_and(|(_, member)| sessions::assign(cx, *id, *member, shared, &room))
        });
    }
    fan_out(cx, &delivery, for_groups.as_ref(), &route, &room);
    if !queues.is_empty() {
        amqp::enqueue_all(cx, &queues, &delivery, &message.topic, entering, &room);
    }
    streams::append(cx, &streams, message, &delivery, &room);
    cx.out.unused.push(delivery.payload);
    events::publish_offline_events(cx, absent_users, message);
    Ok(Reply::Published(count))
}

/// Whether the publisher chose the expiry. The broker's limit is for sessions, and does not apply to named queues.
pub(crate) fn has_own_expiry(cx: &Apply<'_>, message: &Message) -> bool {
    let limit = cx.data.policy.message_expiry_secs;
    let is_longer = message.expiry_secs > limit && message.expiry_secs < u32::MAX;
    message.expiry_secs < limit || cx.data.rules.applies_message_expiry && is_longer
}

pub(crate) fn session_expiry_secs(cx: &Apply<'_>, message: &Message) -> u32 {
    let limit = if cx.data.rules.applies_message_expiry { cx.data.policy.message_expiry_secs } else { u32::MAX };
    message.expiry_secs.min(limit)
}

/// The caller owns one reference to the payload.
pub(crate) fn store_message(cx: &mut Apply<'_>, message: &Message, expires_at: Millis) -> Delivery {
    let (size, retain) = (message.size.get(), message.retain != Retain::No);
    Delivery {
        payload: store::store(cx, &message.content, size),
        size,
        expires_at,
        qos: message.qos,
        retain,
        is_fanout: false,
        extra: None,
    }
}

/// The groups get `for_groups`, if that is set.
pub(crate) fn fan_out(
    cx: &mut Apply<'_>,
    delivery: &Delivery,
    for_groups: Option<&Delivery>,
    route: &Route,
    room: &Room,
) {
    for recipient in &route.recipients {
        sessions::enqueue(cx, recipient.session, delivery.copy_for(recipient), room);
    }
    for share in &route.shares {
        sessions::enqueue_shared(cx, *share, for_groups.unwrap_or(delivery).clone(), room);
    }
}

fn recipients(cx: &Apply<'_>, message: &Message) -> Matches {
    if let Audience::Direct(session, ids) = &message.audience {
        let recipient = cx.data.sessions.contains_key(session).then(|| Recipient {
            session: *session,
            qos: message.qos,
            retain_as_published: true,
            subscription_ids: ids.clone(),
        });
        let route = Route { recipients: recipient.into_iter().collect(), shares: Vec::new() };
        return Matches { route, ..Matches::default() };
    }
    let matches = cx.index.matches(cx.data, &message.topic, &message.publisher);
    let Audience::Only(sessions, shares) = &message.audience else { return matches };
    let Matches { mut route, streams, .. } = matches;
    route.recipients.retain(|recipient| sessions.contains(&recipient.session));
    route.shares.retain(|share| shares.contains(share));
    // A stream cannot serve only some of its readers, so they get private copies.
    let readers: Vec<_> = streams.iter().filter_map(|filter| cx.index.readers.get(filter)).collect();
    let named = sessions.iter().filter(|id| readers.iter().any(|readers| readers.contains(**id)));
    let named = named.filter_map(|id| cx.data.sessions.get(id));
    route.recipients.extend(named.flat_map(|session| session.recipients(&message.topic, &message.publisher)));
    Matches { route, ..Matches::default() }
}

/// `events` is the number of offline events of version 3, which copy the message.
fn demand(cx: &Apply<'_>, message: &Message, matches: &Matches, quota: Quota, events: usize) -> Demand {
    let size = message.size.get();
    let mut demand = Demand { qos: message.qos, ..Demand::new(Usage::of(size), quota) };
    if !cx.data.rules.charges_copies {
        return demand;
    }
    let is_retained = matches!(message.retain, Retain::Set { .. });
    let Matches { route, streams, queues, .. } = matches;
    let mut copies = route.recipients.len() + route.shares.len() + streams.len() + queues.len();
    copies += usize::from(is_retained && cx.data.rules.counts_retained_copy);
    demand.usage.messages += events as u64;
    demand.usage.bytes += events as u64 * u64::from(size) + copies.saturating_sub(1) as u64 * COPY_BYTES;
    if let Quota::Delayed { size } = quota {
        demand.usage = Usage { messages: 0, bytes: demand.usage.bytes.saturating_sub(size.into()) };
    }
    let may_use_reserve = cx.data.rules.has_online_reserve && !is_retained;
    demand.is_for_online = may_use_reserve && are_all_online(cx, matches, message.qos);
    demand
}

/// Whether a message will leave its queues soon.
pub(crate) fn are_all_online(cx: &Apply<'_>, Matches { route, streams, queues, .. }: &Matches, qos: QoS) -> bool {
    let is_online =
        |recipient: &Recipient| cx.data.sessions.get(&recipient.session).is_some_and(|to| to.link.is_some());
    // A lane limits its QoS 0 messages by itself, and the driver sends them directly once the store is full.
    let is_brief =
        |filter| qos == QoS::AtMostOnce || cx.index.readers.get(filter).is_none_or(|all| all.offline.is_empty());
    // The backend's queues do not share the budget, so one with a slow consumer could fill the reserve.
    let is_served = |group: &Share| !group.online.is_empty() && !is_large(cx, group);
    let keeps_up = |queue: &Share| !queue.online.is_empty() && queue.backlog.items().is_empty();
    route.recipients.iter().all(is_online)
        && route.shares.iter().all(|id| cx.data.shares.get(id).is_some_and(is_served))
        && streams.iter().all(is_brief)
        && queues.iter().filter_map(|id| cx.data.shares.get(id)).all(keeps_up)
}

fn is_large(cx: &Apply<'_>, group: &Share) -> bool {
    cx.data.rules.limits_online_groups && group.backlog.load().share(&cx.limits) >= FAIR_SHARE
}
