//! The offline events of `Rules::copies_offline_messages`.

use std::collections::BTreeSet;

use crate::apply::Apply;
use crate::event::EventTopic;
use crate::{Matches, Message, SessionId, UserEvent};

impl Apply<'_> {
    /// The users without a device online who get this message, and whose event has a subscriber.
    pub(in crate::apply) fn absent_users(&self, message: &Message, matches: &Matches) -> BTreeSet<Box<str>> {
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
    pub(in crate::apply) fn publish_offline_events(&mut self, userids: BTreeSet<Box<str>>, message: &Message) {
        for userid in userids {
            let event = UserEvent::Offline { userid, at: self.now, content: message.content.clone() };
            self.publish_user_event(&event, message.expiry_secs);
        }
    }

    fn gets_copy(&self, id: SessionId, message: &Message) -> bool {
        let session = self.data.sessions.get(&id);
        session.is_some_and(|session| !session.recipients(&message.topic, &message.publisher).is_empty())
    }
}
