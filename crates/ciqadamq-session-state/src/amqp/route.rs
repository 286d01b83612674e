//! Follows a message from exchange to exchange.
//!
//! The search visits each exchange once, so a cycle ends, and the limits on links and on header bindings limit its
//! work.

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::{Address, Destination, ExchangeName};
use serde::{Deserialize, Serialize};

use crate::ShareId;
use crate::state::Index;

/// The part that the MQTT exchange has in a message's route to a queue. The order of the variants is part of the
/// format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Via {
    /// The route avoids the MQTT exchange.
    #[default]
    Other,
    /// The queue is bound to the MQTT exchange.
    Mqtt,
    /// The route passes the MQTT exchange, and then further exchanges.
    Relay,
}

/// The queues that a message reaches, and the work of finding them.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// Of several routes to a queue, the lowest [`Via`] counts.
    pub(crate) queues: BTreeMap<ShareId, Via>,
    pub(crate) has_entered_mqtt: bool,
    /// The number of other exchanges on the message's route.
    pub(crate) exchanges: usize,
    /// The bindings of headers exchanges that the message was compared with.
    comparisons: usize,
}

impl Reach {
    /// The work of finding the queues, and of entering them.
    pub(crate) fn work(&self) -> usize {
        self.queues.len() + self.exchanges + self.comparisons
    }
}

struct Walk<'a> {
    index: &'a Index,
    address: &'a Address,
    visited: BTreeSet<ExchangeName>,
    reach: Reach,
}

impl Index {
    /// Without `may_enter_mqtt`, every route ends before the MQTT exchange.
    pub(crate) fn reach(&self, address: &Address, may_enter_mqtt: bool) -> Reach {
        let mut walk = Walk { index: self, address, visited: BTreeSet::new(), reach: Reach::default() };
        walk.spread(vec![address.exchange.clone()], Via::Other);
        walk.reach.has_entered_mqtt &= may_enter_mqtt;
        if walk.reach.has_entered_mqtt {
            for id in self.bindings.matching_key(&address.key, true) {
                walk.reach.queues.entry(id).or_insert(Via::Mqtt);
            }
            let next = walk.step(&ExchangeName::Mqtt, Via::Mqtt);
            walk.spread(next, Via::Relay);
        }
        Reach { exchanges: walk.visited.len(), ..walk.reach }
    }

    /// Whether the MQTT exchange has a binding key that starts with this word.
    pub(crate) fn has_binding_under(&self, first: &str) -> bool {
        self.bindings.has_first_word(first) || self.exchanges.of_mqtt().is_some_and(|all| all.has_first_word(first))
    }

    /// Like [`Self::has_binding_under`], for a key that may also match `second` as its second word.
    pub(crate) fn may_bind_under(&self, first: &str, second: &str) -> bool {
        self.bindings.may_start_with(first, second)
            || self.exchanges.of_mqtt().is_some_and(|all| all.may_start_with(first, second))
    }

    /// The queues of a message from MQTT. Its routing key is its topic with dots for slashes.
    pub(crate) fn queues_of(&self, topic: &str) -> Vec<ShareId> {
        match self.exchanges.of_mqtt() {
            None => self.bindings.matching(topic.split(['/', '.'])),
            Some(_) => self.reach(&address_of(topic), true).queues.into_keys().collect(),
        }
    }

    /// Tells the [`crate::Estimator`] whether a named queue may get a message that is published to a topic.
    pub(crate) fn announce_bindings(&self) {
        self.routes.estimator().set_has_bindings(self.bindings.len() > 0 || self.exchanges.of_mqtt().is_some());
    }
}

/// The address of a message from MQTT.
pub(super) fn address_of(topic: &str) -> Address {
    Address::new(ExchangeName::Mqtt, &topic.replace('/', "."))
}

impl Walk<'_> {
    /// Visits these exchanges and all behind them, apart from the MQTT exchange.
    fn spread(&mut self, mut pending: Vec<ExchangeName>, via: Via) {
        while let Some(exchange) = pending.pop() {
            match exchange {
                ExchangeName::Mqtt => self.reach.has_entered_mqtt = true,
                ExchangeName::Default => self.arrive(&self.address.key, via),
                ExchangeName::Named(_) if self.visited.contains(&exchange) => {}
                ExchangeName::Named(_) => {
                    pending.extend(self.step(&exchange, via));
                    self.visited.insert(exchange);
                }
            }
        }
    }

    /// Notes the queues of one exchange, and returns the exchanges that come next.
    fn step(&mut self, exchange: &ExchangeName, via: Via) -> Vec<ExchangeName> {
        let mut next = Vec::new();
        self.reach.comparisons += self.index.exchanges.header_bindings_from(exchange);
        for destination in self.index.exchanges.destinations(exchange, self.address) {
            match destination {
                Destination::Queue(name) => self.arrive(&name, via),
                Destination::Exchange(name) => next.push(name),
            }
        }
        next
    }

    fn arrive(&mut self, queue: &str, via: Via) {
        if let Some(id) = self.index.queues.get(queue) {
            self.reach.queues.entry(*id).or_insert(via);
        }
    }
}
