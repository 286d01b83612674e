//! Makes room in a full store, in the order of [`crate::ranking::Ranking::victim`].

use super::admission::Demand;
use super::ranking::QueueId;
use crate::apply::Apply;
use crate::streams;

/// The most messages that are dropped for one new message.
const DROPS_MAX: usize = 50_000;

impl Apply<'_> {
    pub(crate) fn evict_for(&mut self, demand: &Demand, reserve_tenths: u64) {
        for _ in 0..DROPS_MAX {
            if self.fits(demand, reserve_tenths) {
                return;
            }
            // What this change has dropped so far may be enough.
            self.settle();
            if self.fits(demand, reserve_tenths) || !self.release_one_purged() && !self.evict_one() {
                return;
            }
            self.settle();
        }
    }

    /// Returns `false` if nothing may be dropped.
    pub(crate) fn evict_one(&mut self) -> bool {
        let ranking = &self.index.counts.ranking;
        let too_large = ranking.too_large();
        let oldest = ranking.by_age.first();
        // An event that is older than every waiting message is all that still holds its payload.
        let event = if too_large.is_none() { self.oldest_event() } else { None };
        if let Some(event) = event.filter(|event| oldest.is_none_or(|(age, _)| event.payload < *age)) {
            self.evict_event(event);
            return true;
        }
        match too_large.or_else(|| oldest.map(|(_, id)| id.clone())) {
            Some(QueueId::Session(id)) => self.evict_from_session(id),
            Some(QueueId::Share(id)) => self.evict_from_share(id),
            Some(QueueId::Lane(lane)) => {
                streams::evict_from_stream(self, &lane.0, None);
                self.data.evicted += 1;
            }
            None => return false,
        }
        true
    }

    /// Frees purged messages, until the entry's budget is spent.
    pub(crate) fn release_purged(&mut self) {
        while self.budgets.releases > 0 && self.release_one_purged() {
            self.budgets.releases -= 1;
        }
    }

    /// Returns whether there was one.
    pub(crate) fn release_one_purged(&mut self) -> bool {
        let Some(backlog) = self.data.purged.front_mut() else { return false };
        self.out.unused.extend(backlog.pop().map(|delivery| delivery.payload));
        if backlog.items().is_empty() {
            self.data.purged.pop_front();
        }
        true
    }
}
