//! Discards the messages of groups and named queues, and leaves a trace of every discard.

use super::{Apply, Output};
use crate::session::Share;
use crate::{Delivery, Discard, DiscardCause, DropReason, HolderKind, SessionId, ShareId, StreamNotice};

impl Apply<'_> {
    /// Takes over the references of messages that have left a group or a queue, or that it has not taken.
    pub(super) fn discard_shared(&mut self, id: ShareId, all: impl IntoIterator<Item = Delivery>, cause: DiscardCause) {
        let reason = match cause {
            DiscardCause::Expired => DropReason::Expired,
            DiscardCause::Ended | DiscardCause::DeliveryLimit => DropReason::Ended,
            _ => DropReason::QueueFull,
        };
        let mut count = 0;
        for delivery in all {
            count += 1;
            self.data.input.remove((id, delivery.order()));
            self.out.discard(None, [delivery], reason);
        }
        self.trace_shared(id, cause, count);
    }

    pub(super) fn trace_shared(&mut self, id: ShareId, cause: DiscardCause, count: usize) {
        if count > 0
            && let Some(share) = self.data.shares.get(&id)
        {
            let (holder, name) = share.label();
            self.out.trace(holder, &name, cause, count as u64);
        }
    }

    pub(super) fn trace_session(&mut self, id: SessionId, cause: DiscardCause, count: u64) {
        if let Some(session) = self.data.sessions.get(&id).filter(|_| count > 0) {
            self.out.trace(HolderKind::Session, &session.client_id, cause, count);
        }
    }

    /// Empties a group or a queue, and returns the number of messages that waited. No hook hears of them.
    pub(super) fn purge_share(&mut self, id: ShareId, cause: DiscardCause) -> usize {
        self.purge_held(id, cause);
        let Some(share) = self.data.shares.get_mut(&id) else { return 0 };
        let purged = std::mem::take(&mut share.backlog);
        let count = purged.items().len();
        self.trace_shared(id, cause, count);
        self.changed_shares.insert(id);
        if !self.data.rules.budgets_purges {
            self.out.unused.extend(purged.items().iter().map(|delivery| delivery.payload));
        } else if count > 0 {
            self.data.purged.push_back(purged);
            self.release_purged();
        }
        count
    }

    /// Frees purged messages, until the entry's budget is spent.
    pub(super) fn release_purged(&mut self) {
        while self.budgets.releases > 0 && self.release_one_purged() {
            self.budgets.releases -= 1;
        }
    }

    /// Returns whether there was one.
    pub(super) fn release_one_purged(&mut self) -> bool {
        let Some(backlog) = self.data.purged.front_mut() else { return false };
        self.out.unused.extend(backlog.pop().map(|delivery| delivery.payload));
        if backlog.items().is_empty() {
            self.data.purged.pop_front();
        }
        true
    }
}

impl Output {
    pub(super) fn trace(&mut self, holder: HolderKind, name: &str, cause: DiscardCause, count: u64) {
        if !self.traces_discards {
            return;
        }
        if let Some((origin, StreamNotice::Discarded(last))) = self.stream_notices.last_mut()
            && (*origin, last.holder, last.cause, &*last.name) == (self.origin, holder, cause, name)
        {
            last.count += count;
            return;
        }
        self.notify(StreamNotice::Discarded(Discard { holder, name: name.into(), cause, count }));
    }

    /// Tells the operator which limit has refused a request.
    pub(super) fn refuse(&mut self, holder: HolderKind, name: &str, cause: DiscardCause) {
        if self.traces_discards {
            let limit = Discard { holder, name: name.into(), cause, count: 1 };
            self.notify(StreamNotice::Refused(self.sequence, limit));
        }
    }
}

impl Share {
    /// Its kind and its name for the operator.
    pub(super) fn label(&self) -> (HolderKind, String) {
        match &self.key.share {
            Some(name) => (HolderKind::Group, format!("{name}/{}", self.key.filter)),
            None => (HolderKind::Queue, self.key.filter.to_string()),
        }
    }
}
