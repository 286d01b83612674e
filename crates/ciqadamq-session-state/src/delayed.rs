//! Messages that wait for the end of a delay.

use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::{Revision, topic_name_fault};
use serde::{Deserialize, Serialize};

use crate::apply::{Apply, Outcome};
use crate::collections::{Owned, owner};
use crate::state::Index;
use crate::store::{Demand, Quota, user_key};
use crate::types::after;
use crate::{
    Delay, DiscardCause, HolderKind, Message, Millis, Owner, PayloadId, Refusal, Reply, Retain, Session, State, Usage,
    publish, retained, sessions, store,
};

owner!(ByDelayed);

/// Names a delayed message. Delayed messages are published in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Delayed {
    /// When its delay ends.
    pub due_at: Millis,
    /// [`crate::Message::content`].
    pub payload: PayloadId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DelayedMessage {
    pub(crate) topic: Box<str>,
    pub(crate) size: u32,
    /// `None` for superusers and plugins. Version 4 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) owner: Option<Box<Owner>>,
}

impl State {
    /// The number of delayed messages.
    pub fn delayed_count(&self) -> usize {
        self.data.delayed.len()
    }

    /// The number of delayed messages that count against a user name.
    pub fn delayed_count_of(&self, username: &str) -> usize {
        self.index.delayed_by_user.get(username).map_or(0, |owned| owned.len())
    }

    /// The delayed messages of a user name that follow `after`, with their topics.
    pub fn delayed_of(&self, username: &str, after: Option<Delayed>) -> impl Iterator<Item = (Delayed, &str)> {
        let owned = self.index.delayed_by_user.get(username).into_iter();
        let later = owned.flat_map(move |owned| owned.range((after.map_or(Unbounded, Excluded), Unbounded)));
        later.filter_map(|delayed| Some((*delayed, &*self.data.delayed.get(delayed)?.topic)))
    }

    /// The logins behind the delayed messages of a user name.
    pub fn delayed_logins(&self, username: &str) -> impl Iterator<Item = &Owner> {
        let owned = self.index.delayed_by_user.get(username).into_iter().flatten();
        owned.filter_map(|delayed| self.delayed_owner(*delayed))
    }

    /// The user names that have delayed messages and sort after this one, in order.
    pub fn delayed_users_after<'a>(&'a self, username: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.index.delayed_by_user.range::<str, _>((Excluded(username), Unbounded)).map(|(name, _)| &**name)
    }

    /// The bytes that a delayed message counts as. `None` if there is no such message.
    pub fn delayed_size(&self, delayed: Delayed) -> Option<u32> {
        self.data.delayed.get(&delayed).map(|message| message.size)
    }

    /// The login that a delayed message counts against.
    pub fn delayed_owner(&self, delayed: Delayed) -> Option<&Owner> {
        self.data.delayed.get(&delayed)?.owner.as_deref()
    }

    /// The delayed messages after this one, with their topics. The leader publishes those that are due.
    pub fn delayed_after(&self, after: Option<Delayed>) -> impl Iterator<Item = (Delayed, &str)> {
        let entries = self.data.delayed.range_from(after.as_ref().map_or(Unbounded, Excluded));
        entries.map(|(key, message)| (*key, &*message.topic))
    }
}

pub(crate) fn delay(cx: &mut Apply<'_>, Delay { message, secs, publisher }: &Delay) -> Outcome {
    if topic_name_fault(&message.topic).is_some() {
        return Err(Refusal::Invalid);
    }
    let session = publisher.and_then(|(handle, _)| sessions::current(cx, handle));
    let inbound = publisher.and_then(|(_, inbound)| inbound);
    if session.zip(inbound).is_some_and(|(from, inbound)| from.has_unreleased(inbound)) {
        return Ok(Reply::Duplicate);
    }
    let user = session.filter(|session| cx.data.rules.owns_delayed && session.limited_user().is_some());
    let owner = user.map(|session| Box::new(session.owner.clone()));
    let payer = user.and_then(Session::payer);
    if let Some(owner) = owner.as_ref().filter(|owner| has_too_many_delayed(cx, owner)) {
        let userid = owner.userid.as_deref().unwrap_or_default();
        cx.out.refuse(HolderKind::User, userid, DiscardCause::DelayedLimit);
        return Err(Refusal::StoreFull);
    }
    publish::check_delayed_input(cx, message)?;
    let size = message.size.get();
    store::admit(cx, &Demand::new(Usage::of(size), Quota::Client))?;
    let payload = store::store(cx, &message.content, size);
    let delayed = Delayed { due_at: after(cx.now, *secs), payload };
    add_delayed(cx, delayed, DelayedMessage { topic: message.topic.clone(), size, owner });
    store::defer_sender(cx, payload, payer);
    cx.out.unused.push(payload);
    if let Some((handle, Some(inbound))) = publisher {
        sessions::add_inbound(cx, handle.session, *inbound);
    }
    Ok(Reply::Done)
}

/// From version 4 on, a message that cannot be published now stays for a later attempt.
pub(crate) fn publish_delayed(cx: &mut Apply<'_>, delayed: Delayed, message: Option<&Message>) -> Outcome {
    let Some(size) = cx.data.delayed.get(&delayed).map(|stored| stored.size) else { return Ok(Reply::Duplicate) };
    let Some(message) = message else {
        remove_delayed(cx, delayed);
        return Ok(Reply::Done);
    };
    if cx.data.rules.holds_delayed_during_restore && cx.data.is_restoring() {
        // The message's recipients may not be restored yet.
        return Err(Refusal::Restoring);
    }
    let quota = Quota::Delayed { size };
    // The message reaches its subscribers even if its user may retain no more.
    let is_unretained = retained::check_retained(cx, message, quota).is_err();
    let message = if is_unretained { &Message { retain: Retain::FlagOnly, ..message.clone() } } else { message };
    let wills = cx.out.effects.wills.len();
    cx.deferred_sender = cx.data.deferred_senders.get(&delayed.payload).cloned();
    let outcome = publish::publish(cx, message, quota);
    if outcome != Err(Refusal::StoreFull) {
        remove_delayed(cx, delayed);
        cx.out.effects.wills.insert(wills, message.clone());
    }
    outcome
}

pub(crate) fn add_delayed(cx: &mut Apply<'_>, delayed: Delayed, message: DelayedMessage) {
    index_delayed(cx.index, delayed, &message);
    cx.data.delayed.edit().insert(delayed, message);
}

pub(crate) fn index_delayed(index: &mut Index, delayed: Delayed, message: &DelayedMessage) {
    index.payloads.hold(delayed.payload, message.size);
    index.charges.add_kept_message(&message.topic, message.owner.as_deref());
    if let Some(owner) = &message.owner {
        index.delayed_by_user.edit().entry(owner.username.clone()).or_default().insert(delayed);
        index.delayed_by_userid.edit().extend(userid_key(owner, delayed));
        index.accounts.add_owned(&owner.username, message.size);
    }
}

pub(crate) fn remove_delayed(cx: &mut Apply<'_>, delayed: Delayed) {
    let Some(DelayedMessage { topic, size, owner }) = cx.data.delayed.edit().remove(&delayed) else { return };
    cx.index.charges.remove_kept_message(&topic, owner.as_deref());
    store::forget_deferred_sender(cx, delayed.payload);
    cx.out.unused.push(delayed.payload);
    let Some(owner) = owner else { return };
    cx.index.accounts.remove_owned(&owner.username, size);
    userid_key(&owner, delayed).inspect(|key| _ = cx.index.delayed_by_userid.edit().remove(key));
    if let Some(owned) = cx.index.delayed_by_user.edit().get_mut(&owner.username)
        && owned.remove(&delayed)
        && owned.is_empty()
    {
        cx.index.delayed_by_user.edit().remove(&owner.username);
    }
}

/// Removes the messages of a deleted user's logins.
pub(crate) fn remove_delayed_of(cx: &mut Apply<'_>, username: &str, before: Revision) {
    for delayed in cx.index.delayed_by_user.get(username).cloned().unwrap_or_default() {
        let owner = cx.data.delayed.get(&delayed).and_then(|message| message.owner.as_ref());
        if owner.is_some_and(|owner| owner.is_revoked_by(username, before)) {
            remove_delayed(cx, delayed);
        }
    }
}

/// The first delayed message that belongs to a userid.
pub(crate) fn first_delayed_of(cx: &Apply<'_>, userid: &str) -> Option<Delayed> {
    let key = user_key(userid);
    let first = Delayed { due_at: Millis::MIN, payload: PayloadId(0) };
    let candidates = cx.index.delayed_by_userid.range((key, first)..).take_while(|(found, _)| *found == key);
    let owner_of = |delayed: &Delayed| cx.data.delayed.get(delayed)?.owner.as_deref();
    candidates.map(|(_, delayed)| *delayed).find(|delayed| owner_of(delayed).is_some_and(|by| by.has_userid(userid)))
}

fn userid_key(owner: &Owner, delayed: Delayed) -> Option<(u64, Delayed)> {
    Some((user_key(owner.userid.as_deref()?), delayed))
}

fn has_too_many_delayed(cx: &Apply<'_>, owner: &Owner) -> bool {
    let count_max = cx.data.settings.delayed_per_user as usize;
    let count = cx.index.delayed_by_user.get(&owner.username).map_or(0, |owned| owned.len());
    count_max > 0 && count >= count_max || store::owns_too_much(cx, &owner.username)
}
