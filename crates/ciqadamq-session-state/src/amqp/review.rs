//! Applies a change of the policies to the existing exchanges and queues, over as many entries as that needs.

use std::ops::Bound::{Included, Unbounded};

use ciqadamq_core::{Destination, ExchangeName, POLICIES_MAX, PolicyName, QueueDeclaration, QueuePolicy};

use super::policies::Compiled;
use crate::apply::{Apply, Outcome};
use crate::{Refusal, Reply, ShareId};

/// A name is compared with this many patterns for one unit of the budget.
const PATTERNS_PER_WORK: usize = 8;

impl Apply<'_> {
    pub(crate) fn change_policy(&mut self, name: &PolicyName, policy: Option<&QueuePolicy>) -> Outcome {
        let policies = &mut self.data.queue_policies;
        let existed: bool = policies.all.contains_key(name);
        match policy {
            Some(_) if !existed && policies.all.len() >= POLICIES_MAX => return Err(Refusal::TooManySubscribers),
            Some(policy) => policies.all.insert(name.clone(), Compiled::new(policy.clone())),
            None => drop(policies.all.remove(name)),
        }
        self.start_review();
        ExchangeName::all_built_in().for_each(|exchange| self.govern_exchange(&exchange));
        Ok(Reply::Existed(existed))
    }

    pub(crate) fn start_review(&mut self) {
        self.data.queue_policies.unreviewed = Some(Destination::Exchange(ExchangeName::Default));
    }

    pub(crate) fn review_policies(&mut self) {
        while self.budget > 0
            && let Some(next) = self.data.queue_policies.unreviewed.take()
        {
            self.data.queue_policies.unreviewed = match next {
                Destination::Exchange(from) => Some(self.review_exchange(from.as_str())),
                Destination::Queue(from) => self.review_queue(&from).map(Destination::Queue),
            };
            self.spend(1 + self.data.queue_policies.all.len() / PATTERNS_PER_WORK);
        }
    }

    /// The default exchange and the MQTT exchange have no policy.
    pub(crate) fn govern_exchange(&mut self, name: &ExchangeName) {
        let (ExchangeName::Named(own), Some(settings)) = (name, self.data.exchanges.settings(name)) else { return };
        let policies = &mut self.data.queue_policies;
        let governed = policies.for_exchange(own);
        let alternate: Option<ExchangeName> = governed.as_ref().and_then(|governed| governed.alternate.clone());
        self.index.exchanges.set_policy_alternate(name, settings.kind, alternate);
        match governed {
            Some(governed) => policies.exchanges.insert(name.clone(), governed),
            None => drop(policies.exchanges.remove(name)),
        }
    }

    /// Returns `false` if the queue is too long for its new limits, and a later entry must shorten it further.
    pub(crate) fn govern_queue(&mut self, id: ShareId, declared: QueueDeclaration) -> bool {
        let Some(share) = self.data.shares.get_mut(&id) else { return true };
        let Some(queue) = &mut share.queue else { return true };
        let lifetime: Option<u64> = queue.settings.expires_millis;
        self.data.queue_policies.govern(&share.key.filter, queue, declared);
        if queue.settings.expires_millis != lifetime {
            self.renew_queue(id);
        }
        self.changed_shares.insert(id);
        while self.budget > 0 && !self.has_many_dead_letters(id) && self.give_up_overflow(id) {
            self.budget -= 1;
        }
        let Some(share) = self.data.shares.get_mut(&id).filter(|share| share.must_drop_head()) else { return true };
        if let Some(settings) = share.queue.as_mut().map(|queue| &mut queue.settings) {
            // Until then its present size is its limit.
            settings.messages_max = settings.messages_max.map(|max| max.max(share.backlog.items().len() as u64));
            settings.bytes_max = settings.bytes_max.map(|max| max.max(share.backlog.body_bytes()));
        }
        false
    }

    /// Reviews the first exchange from this name on, and returns where to continue.
    pub(crate) fn review_exchange(&mut self, from: &str) -> Destination {
        let names = self.data.exchanges.declared.range_from::<str>(Included(from));
        let mut names = names.map(|(name, _)| ExchangeName::Named(name.clone()));
        let first: Option<ExchangeName> = names.next();
        let second: Option<ExchangeName> = names.next();
        drop(names);
        first.inspect(|name| self.govern_exchange(name));
        second.map_or_else(|| Destination::Queue("".into()), Destination::Exchange)
    }

    /// Reviews the first queue from this name on, and returns where to continue.
    pub(crate) fn review_queue(&mut self, from: &str) -> Option<Box<str>> {
        let mut queues = self.index.queues.range::<str, _>((Included(from), Unbounded));
        let id: ShareId = *queues.next()?.1;
        let next: Option<Box<str>> = queues.next().map(|(name, _)| name.clone());
        if self.govern_queue(id, self.data.queue(id)?.declaration()) {
            return next;
        }
        self.budget = 0;
        Some(from.into())
    }
}
