//! Follows the users' connections, and publishes the events about users.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use super::{Apply, Quota};
use crate::presence::Absence;
use crate::routes::Matches;
use crate::types::after;
use crate::{Audience, Message, Millis, QoS, Retain, SessionId, UserEvent};

impl Apply<'_> {
    pub(super) fn device_connected(&mut self, userid: &str) {
        if self.index.presence.add_device(userid) > 1 || !self.data.has_version_3() {
            return;
        }
        if self.take_absence(userid).is_none_or(|absence| absence.announce_at.is_none()) {
            self.publish_presence(userid, true, self.now);
        }
    }

    /// The event waits at least for the end of the change, in which a takeover attaches the next connection.
    pub(super) fn device_left(&mut self, userid: &str, since: Millis, grace_secs: u32) {
        if self.index.presence.remove_device(userid) > 0 || !self.data.has_version_3() {
            return;
        }
        let announce_at = after(self.now, grace_secs.max(self.data.added.policy.presence_grace_secs));
        self.set_absence(userid, Absence { since, announce_at: Some(announce_at) });
        self.departed_users.push(userid.into());
    }

    /// Announces or forgets an absent user, if that is due.
    pub(super) fn check_absence(&mut self, userid: &str) {
        if self.data.added.absences.get(userid).is_none_or(|absence| absence.deadline() > self.now) {
            return;
        }
        if let Some(Absence { since, announce_at: Some(_) }) = self.take_absence(userid) {
            self.set_absence(userid, Absence { since, announce_at: None });
            self.publish_presence(userid, false, since);
        }
    }

    /// The users without a device online who get this message, and whose event has a subscriber.
    pub(super) fn users_to_notify(&self, message: &Message, matches: &Matches) -> BTreeSet<Box<str>> {
        let is_eligible = self.data.has_version_3()
            && message.qos != QoS::AtMostOnce
            && self.index.has_event_takers()
            && !message.topic.starts_with('$')
            && !self.data.added.policy.is_fanout(&message.topic);
        if !is_eligible {
            return BTreeSet::new();
        }
        let readers = matches.streams.iter().filter_map(|filter| self.index.readers.get(filter));
        let readers = readers.flat_map(|readers| &readers.offline).filter(|id| self.gets_copy(**id, message));
        let ids = matches.route.recipients.iter().map(|recipient| &recipient.session).chain(readers);
        let userids = ids.filter_map(|id| self.data.sessions.get(id)?.owner.userid.as_deref());
        let absent: BTreeSet<&str> = userids.filter(|userid| !self.index.presence.has_device(userid)).collect();
        let wanted = absent.into_iter().filter(|userid| self.index.has_match(&UserEvent::offline_topic(userid)));
        wanted.map(Into::into).collect()
    }

    pub(super) fn publish_offline_events(&mut self, userids: BTreeSet<Box<str>>, message: &Message) {
        for userid in userids {
            let event = UserEvent::Offline { userid, at: self.now, content: message.content.clone() };
            self.publish_event(&event, message.expiry_secs);
        }
    }

    fn gets_copy(&self, id: SessionId, message: &Message) -> bool {
        self.data
            .sessions
            .get(&id)
            .is_some_and(|session| !session.recipients(&message.topic, &message.publisher).is_empty())
    }

    fn publish_presence(&mut self, userid: &str, online: bool, at: Millis) {
        if self.index.has_event_takers() {
            let event = UserEvent::Presence { userid: userid.into(), online, at };
            self.publish_event(&event, self.data.added.policy.message_expiry_secs);
        }
    }

    fn publish_event(&mut self, event: &UserEvent, expiry_secs: u32) {
        let topic = event.topic();
        let Some(content) = self.index.has_match(&topic).then(|| event.encode()).flatten() else { return };
        let message = Message {
            topic: topic.into(),
            qos: QoS::AtLeastOnce,
            retain: Retain::No,
            publisher: Box::default(),
            expiry_secs,
            size: content.0.len().try_into().ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MAX),
            content,
            audience: Audience::All,
            members: Vec::new(),
        };
        // It fails only for a userid that is no valid topic level.
        if self.publish(&message, Quota::Exempt).is_ok() {
            self.out.effects.wills.push(message);
        }
    }

    fn set_absence(&mut self, userid: &str, absence: Absence) {
        self.index.add_absence(userid, absence);
        self.data.added.absences.insert(userid.into(), absence);
    }

    fn take_absence(&mut self, userid: &str) -> Option<Absence> {
        let absence = self.data.added.absences.remove(userid)?;
        self.index.remove_absence(userid, absence);
        Some(absence)
    }
}
