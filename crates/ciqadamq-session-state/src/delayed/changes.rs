//! Stores delayed messages, and publishes or removes them.

use ciqadamq_core::{Revision, topic_name_fault};

use super::DelayedMessage;
use crate::apply::{Apply, Outcome};
use crate::state::Index;
use crate::store::{Demand, Quota};
use crate::types::after;
use crate::{
    Delay, Delayed, DiscardCause, HolderKind, Message, Owner, Refusal, Reply, Retain, Session, Usage, publish,
    retained, sessions, store,
};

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
        // Its recipients may not be restored yet.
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
    if let Some(owner) = &message.owner {
        index.delayed_by_user.edit().entry(owner.username.clone()).or_default().insert(delayed);
        index.accounts.add_owned(&owner.username, message.size);
    }
}

pub(crate) fn remove_delayed(cx: &mut Apply<'_>, delayed: Delayed) {
    let Some(DelayedMessage { size, owner, .. }) = cx.data.delayed.edit().remove(&delayed) else { return };
    store::forget_deferred_sender(cx, delayed.payload);
    cx.out.unused.push(delayed.payload);
    let Some(owner) = owner else { return };
    cx.index.accounts.remove_owned(&owner.username, size);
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

fn has_too_many_delayed(cx: &Apply<'_>, owner: &Owner) -> bool {
    let count_max = cx.data.delivery_policy.delayed_per_user as usize;
    let count = cx.index.delayed_by_user.get(&owner.username).map_or(0, |owned| owned.len());
    count_max > 0 && count >= count_max || store::owns_too_much(cx, &owner.username)
}
