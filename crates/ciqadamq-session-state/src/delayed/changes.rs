//! Stores delayed messages, and publishes or removes them.

use ciqadamq_core::{Revision, topic_name_fault};

use super::DelayedMessage;
use crate::apply::{Apply, Outcome};
use crate::store::{Demand, Quota};
use crate::types::after;
use crate::{Delay, Delayed, DiscardCause, HolderKind, Message, Owner, Refusal, Reply, Retain, Session, Usage};

impl Apply<'_> {
    pub(crate) fn delay(&mut self, Delay { message, secs, publisher }: &Delay) -> Outcome {
        if topic_name_fault(&message.topic).is_some() {
            return Err(Refusal::Invalid);
        }
        let session = publisher.and_then(|(handle, _)| self.current(handle));
        let inbound = publisher.and_then(|(_, inbound)| inbound);
        if session.zip(inbound).is_some_and(|(from, inbound)| from.has_unreleased(inbound)) {
            return Ok(Reply::Duplicate);
        }
        let user = session.filter(|session| self.data.rules.owns_delayed && session.limited_user().is_some());
        let owner = user.map(|session| Box::new(session.owner.clone()));
        let payer = user.and_then(Session::payer);
        if let Some(owner) = owner.as_ref().filter(|owner| self.has_too_many_delayed(owner)) {
            let userid = owner.userid.as_deref().unwrap_or_default();
            self.out.refuse(HolderKind::User, userid, DiscardCause::DelayedLimit);
            return Err(Refusal::StoreFull);
        }
        self.check_delayed_input(message)?;
        let size = message.size.get();
        self.admit(&Demand::new(Usage::of(size), Quota::Client))?;
        let payload = self.store(&message.content, size);
        let delayed = Delayed { due_at: after(self.now, *secs), payload };
        self.add_delayed(delayed, DelayedMessage { topic: message.topic.clone(), size, owner });
        self.defer_sender(payload, payer);
        self.out.unused.push(payload);
        if let Some((handle, Some(inbound))) = publisher
            && let Some(session) = self.data.sessions.get_mut(&handle.session)
        {
            session.inbound.insert(inbound.packet_id, inbound.fingerprint);
        }
        Ok(Reply::Done)
    }

    /// From version 4 on, a message that cannot be published now stays for a later attempt.
    pub(crate) fn publish_delayed(&mut self, delayed: Delayed, message: Option<&Message>) -> Outcome {
        let Some(size) = self.data.delayed.get(&delayed).map(|stored| stored.size) else { return Ok(Reply::Duplicate) };
        let Some(message) = message else {
            self.remove_delayed(delayed);
            return Ok(Reply::Done);
        };
        if self.data.rules.holds_delayed_during_restore && self.data.is_restoring() {
            // Its recipients may not be restored yet.
            return Err(Refusal::Restoring);
        }
        let quota = Quota::Delayed { size };
        // The message reaches its subscribers even if its user may retain no more.
        let is_unretained = self.check_retained(message, quota).is_err();
        let message = if is_unretained { &Message { retain: Retain::FlagOnly, ..message.clone() } } else { message };
        let wills = self.out.effects.wills.len();
        self.deferred_sender = self.data.deferred_senders.get(&delayed.payload).cloned();
        let outcome = self.publish(message, quota);
        if outcome != Err(Refusal::StoreFull) {
            self.remove_delayed(delayed);
            self.out.effects.wills.insert(wills, message.clone());
        }
        outcome
    }

    pub(crate) fn add_delayed(&mut self, delayed: Delayed, message: DelayedMessage) {
        self.index.add_delayed(delayed, &message);
        self.data.delayed.insert(delayed, message);
    }

    pub(crate) fn remove_delayed(&mut self, delayed: Delayed) {
        let Some(DelayedMessage { size, owner, .. }) = self.data.delayed.remove(&delayed) else { return };
        self.data.deferred_senders.remove(&delayed.payload);
        self.out.unused.push(delayed.payload);
        let Some(owner) = owner else { return };
        self.index.disown(&owner.username, size);
        if let Some(owned) = self.index.delayed_by_user.get_mut(&owner.username)
            && owned.remove(&delayed)
            && owned.is_empty()
        {
            self.index.delayed_by_user.remove(&owner.username);
        }
    }

    /// Removes the messages of a deleted user's logins.
    pub(crate) fn remove_delayed_of(&mut self, username: &str, before: Revision) {
        for delayed in self.index.delayed_by_user.get(username).cloned().unwrap_or_default() {
            let owner = self.data.delayed.get(&delayed).and_then(|message| message.owner.as_ref());
            if owner.is_some_and(|owner| owner.is_revoked_by(username, before)) {
                self.remove_delayed(delayed);
            }
        }
    }

    pub(crate) fn has_too_many_delayed(&self, owner: &Owner) -> bool {
        let count_max = self.data.delivery_policy.delayed_per_user as usize;
        let count = self.index.delayed_by_user.get(&owner.username).map_or(0, |owned| owned.len());
        count_max > 0 && count >= count_max || self.owns_too_much(&owner.username)
    }
}
