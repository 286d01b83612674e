//! The events of earlier cluster versions. Their results must not change.

use std::collections::BTreeSet;

use ciqadamq_core::EventKind;

use super::publication::{is_reported, publish_user_event};
use crate::apply::Apply;
use crate::store::{Demand, Quota};
use crate::{Matches, Message, QoS, SessionId, UserEvent, publish, store};

/// The users without a device online who get this message, and whose event has a subscriber.
pub(crate) fn absent_users(cx: &Apply<'_>, message: &Message, matches: &Matches) -> BTreeSet<Box<str>> {
    if !cx.data.rules.copies_offline_messages || !is_reported(cx, message) {
        return BTreeSet::new();
    }
    let readers = matches.streams.iter().filter_map(|filter| cx.index.readers.get(filter));
    let readers = readers.flat_map(|readers| &readers.offline).filter(|id| gets_copy(cx, **id, message));
    let ids = matches.route.recipients.iter().map(|recipient| &recipient.session).chain(readers);
    let userids = ids.filter_map(|id| cx.data.sessions.get(id)?.owner.userid.as_deref());
    let absent: BTreeSet<&str> = userids.filter(|userid| !cx.index.presence.has_device(userid)).collect();
    let wanted = absent.into_iter().filter(|userid| cx.index.has_match(&EventKind::Offline.topic(userid)));
    wanted.map(Into::into).collect()
}

/// Each event has a copy of the message.
pub(crate) fn publish_offline_events(cx: &mut Apply<'_>, userids: BTreeSet<Box<str>>, message: &Message) {
    for userid in userids {
        let event = UserEvent::Offline { userid, at: cx.now, content: message.content.clone() };
        publish_user_event(cx, &event, message.expiry_secs);
    }
}

fn gets_copy(cx: &Apply<'_>, id: SessionId, message: &Message) -> bool {
    let session = cx.data.sessions.get(&id);
    session.is_some_and(|session| !session.recipients(&message.topic, &message.publisher).is_empty())
}

/// Makes room for an event separately from its message, without `Rules::admits_events_with_messages`.
pub(super) fn admit_event_by_itself(cx: &mut Apply<'_>, matches: &Matches) -> bool {
    let copies = matches.route.recipients.len() + matches.route.shares.len() + matches.queues.len();
    // The reference that the pending event holds is one of the copies.
    let mut demand = Demand::of_copies(copies.saturating_sub(1), Quota::Event);
    demand.is_for_online = publish::are_all_online(cx, matches, QoS::AtLeastOnce);
    // An event can keep a payload for a long time, so it needs room even if it adds nothing.
    demand.usage.bytes += u64::from(copies > 0);
    store::admit(cx, &demand).is_ok()
}
