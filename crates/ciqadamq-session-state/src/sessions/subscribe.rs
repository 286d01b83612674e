//! Subscriptions: subscriber limits and group membership.

use ciqadamq_core::is_valid_filter;

use super::declared::{may_join, return_waiting};
use super::discards::{discard_shared, purge_share};
use super::ended::{forget_filter, remember_group};
use super::index::{list_group, unlist_group};
use super::input_queues::forget_input_queue;
use super::replay::replay;
use super::service::service_clock;
use super::session::Role;
use super::share::Share;
use super::work;
use crate::apply::{Apply, Outcome};
use crate::routes::MemberKind;
use crate::store::Quota;
use crate::types::after;
use crate::{
    DiscardCause, Millis, Refusal, Reply, RetainHandling, Session, SessionId, ShareId, State, Subscription,
    SubscriptionKey, store, streams,
};

/// The most Retained Messages that are visited to find out whether a subscription is redundant.
const REDUNDANCY_VISITS_MAX: usize = 1024;
/// How long an undeclared group without members keeps its messages. This covers a worker that reconnects with a clean session.
pub(super) const MEMBER_WAIT_SECS: u32 = 2;

impl State {
    /// Whether [`crate::Request::Subscribe`] would change nothing and queue no Retained Message at the log time `now`.
    ///
    /// The answer is `false` if only a long search could tell.
    pub fn is_redundant_subscription(&self, session: &Session, subscription: &Subscription, now: Millis) -> bool {
        let Subscription { key, options } = subscription;
        if !has_subscription(session, subscription) {
            return false;
        }
        if key.share.is_some() {
            // Joining a group also forgets the ended groups with its filter.
            return self.ended_groups().iter().all(|ended| ended.filter != key.filter);
        }
        let wants_retained = session.is_persistent && options.retain_handling == RetainHandling::Always;
        let may_have_retained = || {
            let mut has_match = false;
            let step = self.search_retained(&key.filter, "", REDUNDANCY_VISITS_MAX, now, |_| has_match = true);
            has_match || step.resume_after.is_some()
        };
        !(wants_retained && may_have_retained() || streams::lacks_stream(&self.data, &self.index, &key.filter))
    }
}

pub(crate) fn subscribe(cx: &mut Apply<'_>, id: SessionId, subscription: &Subscription) -> Outcome {
    let Subscription { key, options } = subscription;
    // MQTT-3.8.3-4 forbids No Local in a Shared Subscription.
    if is_valid_filter(&key.filter).is_err() || key.share.is_some() && options.no_local {
        return Err(Refusal::Invalid);
    }
    if !may_join(cx, id, subscription) {
        return Err(Refusal::MayNotJoin);
    }
    let existed = cx.data.sessions.get(&id).is_some_and(|session| session.subscriptions.get(key).is_some());
    if !existed && options.limit.is_some_and(|limit| cx.index.has_subscribers(cx.data, &key.filter, limit as usize)) {
        return Err(Refusal::TooManySubscribers);
    }
    add_subscription(cx, id, subscription);
    let wants_retained = match options.retain_handling {
        RetainHandling::Always => true,
        RetainHandling::IfNew => !existed,
        RetainHandling::Never => false,
    };
    if wants_retained && key.share.is_none() {
        replay(cx, id, subscription);
    }
    Ok(Reply::Existed(existed))
}

pub(super) fn add_subscription(cx: &mut Apply<'_>, id: SessionId, subscription: &Subscription) {
    let Subscription { key, options } = subscription;
    if !cx.data.sessions.get(&id).is_some_and(|session| has_subscription(session, subscription)) {
        cx.out.rerouted.push(id);
        if key.share.is_none() {
            streams::unstream(cx, id, &store::room(cx, Quota::Stored));
        }
    }
    let share_id = key.share.is_some().then(|| find_or_create_group(cx, key));
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    if session.subscriptions.insert(subscription) {
        cx.index.accounts.add_subscriptions(session.limited_user(), key.memory_bytes());
    }
    let Some(share_id) = share_id else {
        let subscriber = session.subscriber();
        if !streams::add_reader(cx, id, &key.filter) {
            cx.index.routes.insert(&key.filter, subscriber, *options);
            streams::open_stream_if_wide(cx, &key.filter);
        }
        return;
    };
    let Some(share) = cx.data.shares.edit().get_mut(&share_id) else { return };
    if !share.members.contains_key(&id) {
        cx.index.routes.add_member(&key.filter, MemberKind::of(session));
    }
    share.add(share_id, session, *options);
    share.ends_at = Millis::MAX;
    cx.changed_shares.insert(share_id);
    if share.kind().is_backend {
        forget_filter(cx, &key.filter);
    }
}

/// Whether the session has this subscription with the same options.
fn has_subscription(session: &Session, Subscription { key, options }: &Subscription) -> bool {
    session.subscriptions.get(key) == Some(options)
}

pub(super) fn find_or_create_group(cx: &mut Apply<'_>, key: &SubscriptionKey) -> ShareId {
    if let Some(id) = cx.index.shares.get(key) {
        return *id;
    }
    let id = ShareId(cx.data.next_id());
    let group = Share::new(key.clone(), service_clock(cx));
    list_group(cx.index, id, &group);
    cx.data.shares.edit().insert(id, group);
    id
}

/// Ends a group and its members' subscriptions. Returns the number of messages that it still had.
pub(super) fn remove_group(cx: &mut Apply<'_>, id: ShareId) -> usize {
    let Some(group) = cx.data.shares.get(&id) else { return 0 };
    let key = group.key.clone();
    for member in group.members.clone().into_keys() {
        unsubscribe(cx, member, &key);
    }
    let discarded = purge_share(cx, id, DiscardCause::Purged);
    if let Some(group) = cx.data.shares.edit().remove(&id) {
        unlist_group(cx.index, id, &group);
    }
    forget_input_queue(cx, id);
    discarded
}

/// Returns whether the subscription existed. Messages that the session already has stay with it, except those of a
/// lasting group that it has not begun to send.
pub(crate) fn unsubscribe(cx: &mut Apply<'_>, id: SessionId, key: &SubscriptionKey) -> bool {
    if key.share.is_none() && cx.data.sessions.get(&id).is_some_and(|session| session.subscriptions.get(key).is_some())
    {
        streams::unstream(cx, id, &store::room(cx, Quota::Stored));
    }
    let clock = service_clock(cx);
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return false };
    if !session.subscriptions.remove(key) {
        return false;
    }
    cx.index.accounts.remove_subscriptions(session.limited_user(), key.memory_bytes());
    if let Some(&share_id) = cx.index.shares.get(key)
        && let Some(share) = cx.data.shares.edit().get_mut(&share_id)
    {
        session.shares.remove(&share_id);
        share.members.remove(&id);
        cx.index.routes.remove_member(&key.filter, MemberKind::of(session));
        share.remove_online(id, clock);
        share.users.remove(&id);
        // A retry may have waited for this member.
        cx.changed_shares.extend(share.work.is_some().then_some(share_id));
        if share.members.is_empty() {
            share.is_left_by_backend = cx.data.rules.traces_ended_groups && session.standing.role != Role::User;
        }
        if share.is_lasting() {
            return_waiting(cx, id, share_id);
        } else if share.members.is_empty() {
            share.ends_at = after(cx.now, MEMBER_WAIT_SECS);
            cx.changed_shares.insert(share_id);
        }
    } else {
        let subscriber = session.subscriber();
        if !streams::remove_reader(cx, id, &key.filter) {
            cx.index.routes.remove(&key.filter, subscriber);
        }
    }
    true
}

pub(crate) fn expire_share(cx: &mut Apply<'_>, id: ShareId) {
    work::disconnect_overdue(cx, id);
    let work_per_entry = cx.work_per_entry();
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    cx.changed_shares.insert(id);
    if cx.data.rules.budgets_purges && share.backlog.items().len() > work_per_entry {
        return expire_long_group(cx, id);
    }
    let expired = share.backlog.expire(cx.now);
    let has_ended = share.ends_at <= cx.now || share.is_drained();
    let left = if has_ended { share.backlog.truncate(0) } else { Vec::new() };
    let (expiry_cause, end_cause) = (share.expiry_cause(), share.end_cause());
    discard_shared(cx, id, expired, expiry_cause);
    discard_shared(cx, id, left, end_cause);
    if has_ended {
        remember_group(cx, id);
        remove_group(cx, id);
    }
}

/// Takes only from the front, within the budget, so the cost does not depend on the length. No member gets a message
/// that has expired behind it.
fn expire_long_group(cx: &mut Apply<'_>, id: ShareId) {
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    let has_ended = share.ends_at <= cx.now;
    let mut removed = Vec::new();
    // Remove at least one message, because the timer itself may have spent the rest of the budget.
    while removed.len() <= cx.budget
        && share.backlog.items().front().is_some_and(|first| has_ended || first.expires_at <= cx.now)
    {
        removed.extend(share.backlog.pop());
    }
    share.backlog.schedule_by_first(cx.now);
    let cause = if has_ended { share.end_cause() } else { share.expiry_cause() };
    cx.spend(removed.len());
    discard_shared(cx, id, removed, cause);
}
