//! Subscriptions: subscriber limits, group membership and the replay of Retained Messages.

use ciqadamq_core::is_valid_filter;

use super::share::Share;
use crate::apply::{Apply, Outcome};
use crate::routes::Subscriber;
use crate::store::{Demand, Quota, Room};
use crate::types::after;
use crate::{
    Delivery, DiscardCause, DropReason, LossReason, Millis, Options, Recipient, Refusal, Reply, RetainHandling,
    SessionId, ShareId, Subscription, SubscriptionKey, retained, store, streams,
};

/// How long a group without members keeps its messages. This covers a worker that reconnects with a clean session.
const MEMBER_WAIT_SECS: u32 = 2;

impl Apply<'_> {
    pub(crate) fn subscribe(&mut self, id: SessionId, subscription: &Subscription) -> Outcome {
        let Subscription { key, options } = subscription;
        // MQTT-3.8.3-4 forbids No Local in a Shared Subscription.
        if is_valid_filter(&key.filter).is_err() || key.share.is_some() && options.no_local {
            return Err(Refusal::Invalid);
        }
        let existed = self.data.sessions.get(&id).is_some_and(|session| session.find(key).is_ok());
        if !existed
            && options.limit.is_some_and(|limit| self.index.has_subscribers(self.data, &key.filter, limit as usize))
        {
            return Err(Refusal::TooManySubscribers);
        }
        self.add_subscription(id, subscription);
        let wants_retained = match options.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => !existed,
            RetainHandling::Never => false,
        };
        if wants_retained && key.share.is_none() {
            self.replay(id, subscription);
        }
        Ok(Reply::Existed(existed))
    }

    pub(crate) fn add_subscription(&mut self, id: SessionId, subscription: &Subscription) {
        let Subscription { key, options } = subscription;
        let is_unchanged = self
            .data
            .sessions
            .get(&id)
            .is_some_and(|session| session.find(key).is_ok_and(|at| session.subscriptions[at].options == *options));
        if key.share.is_none() && !is_unchanged {
            streams::unstream(self, id, &store::room(self, Quota::Stored));
        }
        let share_id = key
            .share
            .as_ref()
            .map(|_| *self.index.shares.entry(key.clone()).or_insert_with(|| ShareId(self.data.next_id())));
        let Some(session) = self.data.sessions.get_mut(&id) else { return };
        match session.find(key) {
            Ok(at) => session.subscriptions[at].options = *options,
            Err(at) => {
                if session.subscriptions.len() < 8 {
                    // Most sessions have few, and doubling would waste memory.
                    session.subscriptions.reserve_exact(1);
                }
                session.subscriptions.insert(at, subscription.clone());
                self.index.accounts.add_subscriptions(session.limited_user(), key.memory_bytes());
            }
        }
        let Some(share_id) = share_id else {
            let subscriber = session.subscriber();
            if !streams::add_reader(self, id, &key.filter) {
                self.index.routes.insert(&key.filter, subscriber, *options);
                streams::open_stream_if_wide(self, &key.filter);
            }
            return;
        };
        if !self.data.shares.contains_key(&share_id) {
            self.data.shares.edit().insert(share_id, Share::new(key.clone()));
        }
        let Some(share) = self.data.shares.edit().get_mut(&share_id) else { return };
        if !share.members.contains_key(&id) {
            self.index.routes.add_member(&key.filter, session.is_persistent);
        }
        share.add(share_id, session, *options);
        share.ends_at = Millis::MAX;
        self.index.routes.insert(&key.filter, Subscriber::Share(share_id), Options::default());
        self.changed_shares.insert(share_id);
    }

    /// Returns whether the subscription existed. Messages that the session already has stay with it.
    pub(crate) fn unsubscribe(&mut self, id: SessionId, key: &SubscriptionKey) -> bool {
        if key.share.is_none() && self.data.sessions.get(&id).is_some_and(|session| session.find(key).is_ok()) {
            streams::unstream(self, id, &store::room(self, Quota::Stored));
        }
        let Some(session) = self.data.sessions.get_mut(&id) else { return false };
        let Ok(at) = session.find(key) else { return false };
        session.subscriptions.remove(at);
        self.index.accounts.remove_subscriptions(session.limited_user(), key.memory_bytes());
        if let Some(&share_id) = self.index.shares.get(key)
            && let Some(share) = self.data.shares.edit().get_mut(&share_id)
        {
            session.shares.remove(&share_id);
            share.members.remove(&id);
            self.index.routes.remove_member(&key.filter, session.is_persistent);
            share.online.remove(&id);
            share.users.remove(&id);
            if share.members.is_empty() {
                share.ends_at = after(self.now, MEMBER_WAIT_SECS);
                self.changed_shares.insert(share_id);
            }
        } else {
            let subscriber = session.subscriber();
            if !streams::remove_reader(self, id, &key.filter) {
                self.index.routes.remove(&key.filter, subscriber);
            }
        }
        true
    }

    pub(crate) fn expire_share(&mut self, id: ShareId) {
        let work_per_entry = self.work_per_entry();
        let Some(share) = self.data.shares.edit().get_mut(&id) else { return };
        self.changed_shares.insert(id);
        if self.data.rules.budgets_purges && share.backlog.items().len() > work_per_entry {
            return self.expire_long_group(id);
        }
        let expired = share.backlog.expire(self.now);
        let has_ended = share.ends_at <= self.now;
        let left = if has_ended { share.backlog.truncate(0) } else { Vec::new() };
        self.discard_shared(id, expired, DiscardCause::Expired);
        self.discard_shared(id, left, DiscardCause::Ended);
        if has_ended && let Some(share) = self.data.shares.edit().remove(&id) {
            self.index.routes.remove(&share.key.filter, Subscriber::Share(id));
            self.index.shares.remove(&share.key);
        }
    }

    /// Takes only from the front, within the budget, so the cost does not depend on the length. No member gets a message
    /// that has expired behind it.
    pub(crate) fn expire_long_group(&mut self, id: ShareId) {
        let Some(share) = self.data.shares.edit().get_mut(&id) else { return };
        let has_ended = share.ends_at <= self.now;
        let mut removed = Vec::new();
        // At least one, because the deadline itself has taken from the budget.
        while removed.len() <= self.budget
            && share.backlog.items().front().is_some_and(|first| has_ended || first.expires_at <= self.now)
        {
            removed.extend(share.backlog.pop());
        }
        share.backlog.schedule_by_first(self.now);
        self.spend(removed.len());
        self.discard_shared(id, removed, if has_ended { DiscardCause::Ended } else { DiscardCause::Expired });
    }

    /// Queues all matching Retained Messages, or none if the queue is already full or the store has no room for them.
    pub(crate) fn replay(&mut self, id: SessionId, subscription: &Subscription) {
        if self.data.sessions.get(&id).is_none_or(|session| !session.is_persistent) {
            return;
        }
        let recipient = Recipient { retain_as_published: true, ..Recipient::new(id, &subscription.options) };
        let copies = retained::matching(&self.data.retained, &subscription.key.filter).map(|(_, retained)| Delivery {
            expires_at: retained.delivery.expires_at.min(after(self.now, retained.queue_expiry_secs)),
            ..retained.delivery.copy_for(&recipient)
        });
        let copies: Vec<_> = copies.filter(|copy| copy.expires_at > self.now).collect();
        if !copies.is_empty() {
            // The copies have old identifiers, and would overtake the unread messages.
            streams::unstream(self, id, &store::room(self, Quota::Stored));
        }
        let demand = Demand::of_copies(copies.len(), Quota::Stored);
        let fits = !self.data.rules.limits_retained_replay || store::fits(self, &demand, demand.reserve_tenths());
        let Some(session) = self.data.sessions.get(&id) else { return };
        if fits && !store::room(self, Quota::Stored).is_full(session.backlog.load(), session.kind()) {
            return copies.into_iter().for_each(|copy| self.enqueue(id, copy, &Room::Unlimited));
        }
        let loss = if fits { LossReason::QueueFull } else { LossReason::StoreFull };
        for copy in copies {
            self.out.report_dropped(Some(&session.client_id), copy, DropReason::QueueFull, Some(loss));
        }
    }
}
