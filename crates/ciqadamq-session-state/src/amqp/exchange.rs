//! Exchanges and their bindings, from version 4 on. The order of fields and variants is part of the format.
//!
//! A queue keeps its [plain](Binding::is_plain) bindings itself, as it does in version 3.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::{
    Address, Binding, Destination, ExchangeName, ExchangeRequest, ExchangeSettings, ExchangeStatus, QueueError, Routing,
};
use serde::{Deserialize, Serialize};

use crate::collections::Table;
use crate::{Handle, Message, Refusal, Reply, State};

/// A change to an exchange. [`exchange_result`] explains its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeCommand {
    /// `None` for an administrator.
    pub session: Option<Handle>,
    /// The exchange.
    pub name: ExchangeName,
    /// The request.
    pub request: ExchangeRequest,
}

/// A message for an exchange.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedMessage {
    /// Its topic matters only if it reaches sessions.
    pub message: Message,
    /// Whether it also goes to its MQTT recipients.
    pub reaches_sessions: bool,
    /// Its way to the queues.
    pub routing: Routing,
    /// How long it may wait in a queue.
    pub expiry_millis: Option<u64>,
}

/// The stored part.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exchanges {
    /// Those that are not built in.
    pub(crate) declared: Table<Box<str>, ExchangeSettings>,
    /// No set is empty.
    pub(crate) bindings: Table<Destination, BTreeSet<Binding>>,
}

impl Exchanges {
    pub(crate) fn settings(&self, name: &ExchangeName) -> Option<ExchangeSettings> {
        match name {
            ExchangeName::Named(own) if !name.is_reserved() => self.declared.get(own).cloned(),
            _ => name.built_in(),
        }
    }

    pub(crate) fn bindings_to(&self, destination: &Destination) -> impl Iterator<Item = &Binding> + use<'_> {
        self.bindings.get(destination).into_iter().flatten()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.declared.is_empty() && self.bindings.is_empty()
    }
}

/// The result of an [`ExchangeCommand`]. `existing` are the exchange's settings after it.
///
/// [`Reply`] and [`Refusal`] cannot gain variants, so the request decides what a refusal means.
pub fn exchange_result(
    name: &ExchangeName,
    request: &ExchangeRequest,
    existing: Option<&ExchangeSettings>,
    outcome: Result<Reply, Refusal>,
) -> Result<(), QueueError> {
    Err(match (outcome, request) {
        (Ok(Reply::Existed(false)), _) => QueueError::NoExchange(name.as_str().into()),
        (Ok(_), _) => return Ok(()),
        (Err(Refusal::OutOfOrder), ExchangeRequest::Bind(binding)) => {
            QueueError::NoExchange(binding.source.as_str().into())
        }
        (Err(Refusal::NotOwner), _) => QueueError::Denied("the name is reserved for the server's exchanges".into()),
        (Err(Refusal::Conflict), ExchangeRequest::Declare(wanted)) => QueueError::ExchangeDiffers(
            existing.and_then(|existing| existing.difference(wanted)).unwrap_or("arguments"),
        ),
        (Err(Refusal::Conflict), _) => QueueError::ExchangeInUse,
        (Err(Refusal::TooManySubscribers), _) => QueueError::TooMany,
        (Err(Refusal::Invalid), _) => QueueError::Invalid("a name or a binding is not valid".into()),
        (Err(other), _) => QueueError::Unavailable(other.to_string()),
    })
}

impl State {
    /// The settings of an exchange that exists.
    pub fn exchange(&self, name: &ExchangeName) -> Option<ExchangeSettings> {
        self.data.exchanges.settings(name)
    }

    /// An exchange and the number of its bindings.
    pub fn exchange_status(&self, name: ExchangeName) -> Option<ExchangeStatus> {
        let settings = self.exchange(&name)?;
        let plain = if name == ExchangeName::Mqtt { self.index.bindings.len() } else { 0 };
        let bindings = plain + self.index.exchanges.bindings_from(&name).count();
        Some(ExchangeStatus::new(name, settings, bindings))
    }

    /// The exchanges that are not built in and whose names sort after this one, in order.
    pub fn declared_exchanges(&self, after: Option<&str>) -> impl Iterator<Item = ExchangeName> + use<'_> {
        let declared = self.data.exchanges.declared.range_from::<str>(after.map_or(Unbounded, Excluded));
        declared.map(|(name, _)| ExchangeName::Named(name.clone()))
    }

    /// The bindings that lead from an exchange, in order.
    pub fn bindings_from(&self, source: &ExchangeName) -> Vec<(Destination, Binding)> {
        let mut all: Vec<_> = self.index.exchanges.bindings_from(source).cloned().collect();
        if *source == ExchangeName::Mqtt {
            for name in self.index.queues.keys() {
                let keys = self.queue_bindings(name);
                all.extend(keys.map(|key| (Destination::Queue(name.clone()), Binding::to_mqtt(key))));
            }
            all.sort();
        }
        all
    }

    /// The bindings that lead to a queue or an exchange, in order.
    pub fn bindings_to(&self, destination: &Destination) -> Vec<Binding> {
        let mut all: Vec<_> = self.data.exchanges.bindings_to(destination).cloned().collect();
        if let Destination::Queue(name) = destination {
            all.extend(self.queue_bindings(name).map(Binding::to_mqtt));
            all.sort();
        }
        all
    }

    /// Whether a binding of a headers exchange looks at this header.
    pub fn is_routing_header(&self, name: &str) -> bool {
        self.index.exchanges.header_names.contains_key(name)
    }

    /// Whether a message would arrive at the MQTT exchange.
    pub fn leads_to_mqtt(&self, address: &Address) -> bool {
        address.exchange == ExchangeName::Mqtt
            || self.index.exchanges.links_to_mqtt > 0 && self.index.reach(address, true).has_entered_mqtt
    }

    /// The queues, exchanges and header bindings that a message would visit.
    pub fn routing_work(&self, routing: &Routing) -> usize {
        self.index.reach(&routing.address, routing.may_enter_mqtt).work()
    }

    /// Whether a message would arrive at a queue.
    pub fn leads_to_queue(&self, routing: &Routing) -> bool {
        if !self.data.rules.routes_through_exchanges && routing.address.exchange == ExchangeName::Mqtt {
            return self.has_bound_queue(&routing.address.key);
        }
        !self.index.reach(&routing.address, routing.may_enter_mqtt).queues.is_empty()
    }
}
