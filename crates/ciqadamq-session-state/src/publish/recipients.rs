//! Finds the recipients of a message, and what their copies demand of the store.

use ciqadamq_core::topic_name_fault;

use crate::apply::Apply;
use crate::sessions::Share;
use crate::store::FAIR_SHARE;
use crate::{Audience, Matches, Message, QoS, Recipient, Refusal, Retain, Route, ShareId, streams};

pub(super) fn recipients(cx: &Apply<'_>, message: &Message) -> Matches {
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

/// The MQTT recipients of a message from AMQP.
pub(super) fn session_recipients(
    cx: &Apply<'_>,
    message: &Message,
    reaches_sessions: bool,
) -> Result<Matches, Refusal> {
    if message.retain != Retain::No || (reaches_sessions && topic_name_fault(&message.topic).is_some()) {
        return Err(Refusal::Invalid);
    }
    Ok(if reaches_sessions { recipients(cx, message) } else { Matches::default() })
}

/// The recipients of a copy that a stream cannot take, because its payload is not new. Its readers get private copies.
pub(crate) fn private_recipients(cx: &Apply<'_>, topic: &str, publisher: &str) -> Matches {
    let Matches { mut route, streams, queues, has_clean_subscribers, .. } = cx.index.matches(cx.data, topic, publisher);
    let readers = streams::readers_of(cx, &streams);
    route.recipients.extend(readers.flat_map(|session| session.recipients(topic, publisher)));
    Matches { route, queues, has_clean_subscribers, ..Matches::default() }
}

/// Whether a message will leave its queues soon.
pub(crate) fn are_all_online(cx: &Apply<'_>, Matches { route, streams, queues, .. }: &Matches, qos: QoS) -> bool {
    // A lane limits its QoS 0 messages by itself, and the driver sends them directly once the store is full.
    let is_brief =
        |filter| qos == QoS::AtMostOnce || cx.index.readers.get(filter).is_none_or(|all| all.offline.is_empty());
    route.recipients.iter().all(|recipient| is_online(cx, recipient))
        && route.shares.iter().all(|id| is_served(cx, *id))
        && streams.iter().all(is_brief)
        && queues.iter().all(|id| keeps_up(cx, *id))
}

pub(super) fn is_online(cx: &Apply<'_>, recipient: &Recipient) -> bool {
    cx.data.sessions.get(&recipient.session).is_some_and(|to| to.link.is_some())
}

/// The backend's queues do not share the budget, so a group with a slow member could fill the reserve.
pub(super) fn is_served(cx: &Apply<'_>, group: ShareId) -> bool {
    cx.data.shares.get(&group).is_some_and(|group| !group.online.is_empty() && !is_large(cx, group))
}

pub(super) fn keeps_up(cx: &Apply<'_>, queue: ShareId) -> bool {
    cx.data.shares.get(&queue).is_none_or(|queue| !queue.online.is_empty() && queue.backlog.items().is_empty())
}

fn is_large(cx: &Apply<'_>, group: &Share) -> bool {
    let load = group.backlog.load() - group.backlog.repeats(cx.data.rules).all;
    cx.data.rules.limits_online_groups && load.share(&cx.limits) >= FAIR_SHARE
}
