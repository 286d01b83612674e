//! The events of earlier cluster versions. Their results must not change.

use std::collections::BTreeSet;

use super::event::EventTopic;
use crate::apply::Apply;
use crate::store::{Demand, Quota};
use crate::{Matches, Message, QoS, SessionId, UserEvent};

impl Apply<'_> {
    /// The users without a device online who get this message, and whose event has a subscriber.
    pub(crate) fn absent_users(&self, message: &Message, matches: &Matches) -> BTreeSet<Box<str>> {
        if !self.data.rules.copies_offline_messages || !self.is_reported(message) {
            return BTreeSet::new();
        }
        let readers = matches.streams.iter().filter_map(|filter| self.index.readers.get(filter));
        let readers = readers.flat_map(|readers| &readers.offline).filter(|id| self.gets_copy(**id, message));
        let ids = matches.route.recipients.iter().map(|recipient| &recipient.session).chain(readers);
        let userids = ids.filter_map(|id| self.data.sessions.get(id)?.owner.userid.as_deref());
        let absent: BTreeSet<&str> = userids.filter(|userid| !self.index.presence.has_device(userid)).collect();
        let wanted = absent.into_iter().filter(|userid| self.index.has_match(&EventTopic::Offline.of(userid)));
        wanted.map(Into::into).collect()
    }

    /// Each event has a copy of the message.
    pub(crate) fn publish_offline_events(&mut self, userids: BTreeSet<Box<str>>, message: &Message) {
        for userid in userids {
            let event = UserEvent::Offline { userid, at: self.now, content: message.content.clone() };
            self.publish_user_event(&event, message.expiry_secs);
        }
    }

    pub(crate) fn gets_copy(&self, id: SessionId, message: &Message) -> bool {
        let session = self.data.sessions.get(&id);
        session.is_some_and(|session| !session.recipients(&message.topic, &message.publisher).is_empty())
    }

    /// Without `Rules::admits_events_with_messages`.
    pub(crate) fn admit_event_by_itself(&mut self, matches: &Matches) -> bool {
        let copies = matches.route.recipients.len() + matches.route.shares.len() + matches.queues.len();
        // The reference that the pending event holds is one of the copies.
        let mut demand = Demand::of_copies(copies.saturating_sub(1), Quota::Event);
        demand.is_for_online = self.are_all_online(matches, QoS::AtLeastOnce);
        // An event can keep a payload for a long time, so it needs room even if it adds nothing.
        demand.usage.bytes += u64::from(copies > 0);
        self.admit(&demand).is_ok()
    }
}
