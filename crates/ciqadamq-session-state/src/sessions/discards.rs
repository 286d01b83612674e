//! Discards the messages of groups and named queues, and leaves a trace of every discard.

use std::collections::BTreeSet;

use super::share::Share;
use crate::apply::Apply;
use crate::store::Room;
use crate::{
    Delivery, DiscardCause, DropReason, HolderKind, PayloadId, QoS, SessionId, ShareId, amqp, events, store, streams,
};

impl Apply<'_> {
    /// Takes over the references of messages that have left a group or a queue, or that it has not taken.
    pub(crate) fn discard_shared(&mut self, id: ShareId, all: impl IntoIterator<Item = Delivery>, cause: DiscardCause) {
        let reason = match cause {
            DiscardCause::Expired => DropReason::Expired,
            DiscardCause::Ended | DiscardCause::DeliveryLimit => DropReason::Ended,
            _ => DropReason::QueueFull,
        };
        let mut count = 0;
        for delivery in all {
            count += 1;
            store::forget_input(self, id, &delivery);
            self.out.discard(None, [delivery], reason);
        }
        self.trace_shared(id, cause, count);
    }

    pub(crate) fn trace_shared(&mut self, id: ShareId, cause: DiscardCause, count: usize) {
        if count > 0
            && let Some(share) = self.data.shares.get(&id)
        {
            let (holder, name) = share.label();
            self.out.trace(holder, &name, cause, count as u64);
        }
    }

    pub(crate) fn trace_session(&mut self, id: SessionId, cause: DiscardCause, count: u64) {
        if let Some(session) = self.data.sessions.get(&id).filter(|_| count > 0) {
            self.out.trace(HolderKind::Session, &session.client_id, cause, count);
        }
    }

    /// Empties a group or a queue, and returns the number of messages that waited. No hook hears of them.
    pub(crate) fn purge_share(&mut self, id: ShareId, cause: DiscardCause) -> usize {
        amqp::purge_held(self, id, cause);
        let Some(share) = self.data.shares.edit().get_mut(&id) else { return 0 };
        let purged = std::mem::take(&mut share.backlog);
        let count = purged.items().len();
        self.trace_shared(id, cause, count);
        self.changed_shares.insert(id);
        if !self.data.rules.budgets_purges {
            self.out.unused.extend(purged.items().iter().map(|delivery| delivery.payload));
        } else if count > 0 {
            store::release_later(self, purged);
            store::release_purged(self);
        }
        count
    }

    /// An offline session also loses its unacknowledged QoS 1 messages. A QoS 2 exchange must be completed.
    pub(crate) fn purge(&mut self, id: SessionId) -> usize {
        streams::unstream(self, id, &Room::Unlimited);
        // A purged message causes no push event.
        events::leave_watches(self, id);
        let Some(session) = self.data.sessions.get_mut(&id) else { return 0 };
        let mut purged = session.backlog.truncate(0);
        if session.link.is_none() {
            let sent = session.window.extract(|slot| slot.delivery.qos != QoS::ExactlyOnce);
            purged.extend(sent.into_iter().map(|slot| slot.delivery));
        }
        // Direct messages may wait behind the purged ones.
        self.out.wake(session);
        self.out.unused.extend(purged.iter().map(|delivery| delivery.payload));
        self.trace_session(id, DiscardCause::Purged, purged.len() as u64);
        purged.len()
    }

    pub(crate) fn drop_unreadable_shared(&mut self, id: ShareId, lost: &BTreeSet<PayloadId>) {
        let Some(share) = self.data.shares.edit().get_mut(&id) else { return };
        for dropped in share.backlog.extract(|delivery| lost.contains(&delivery.payload)) {
            self.out.unused.push(dropped.payload);
            store::forget_input(self, id, &dropped);
        }
        self.changed_shares.insert(id);
    }
}

impl Share {
    /// Its kind and its name for the operator.
    pub(crate) fn label(&self) -> (HolderKind, String) {
        match &self.key.share {
            Some(name) => (HolderKind::Group, format!("{name}/{}", self.key.filter)),
            None => (HolderKind::Queue, self.key.filter.to_string()),
        }
    }
}
