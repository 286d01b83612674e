//! Creates, binds and deletes exchanges, from version 4 on. The order of fields and variants is part of the format.
//!
//! A queue keeps its [plain](Binding::is_plain) bindings itself, as it does in version 3.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::{
    Address, Binding, Destination, ExchangeKind, ExchangeName, ExchangeRequest, ExchangeSettings, ExchangeStatus,
    QUEUE_NAME_BYTES_MAX, QueueError, Routing,
};
use serde::{Deserialize, Serialize};

use super::creators::{check_account, forget_creation, record_creation, renew_creation};
use super::policies::govern_exchange;
use crate::apply::{Apply, Outcome};
use crate::collections::Table;
use crate::store::{Cost, Object, Resource};
use crate::{Handle, Refusal, Reply, State};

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

/// The exchanges and bindings, as a snapshot holds them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exchanges {
    /// The exchanges that are not built in.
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
pub fn exchange_result(
    name: &ExchangeName,
    request: &ExchangeRequest,
    existing: Option<&ExchangeSettings>,
    outcome: Result<Reply, Refusal>,
) -> Result<(), QueueError> {
    Err(match (outcome, request) {
        (Ok(Reply::NotFound), _) => QueueError::NoExchange(name.as_str().into()),
        (Ok(_), _) => return Ok(()),
        (Err(Refusal::NoSuchExchange), ExchangeRequest::Bind(binding)) => {
            QueueError::NoExchange(binding.source.as_str().into())
        }
        (Err(Refusal::ReservedName), _) => QueueError::Denied("the name is reserved for the server's exchanges".into()),
        (Err(Refusal::DeclaredDifferently), ExchangeRequest::Declare(wanted)) => QueueError::ExchangeDiffers(
            existing.and_then(|existing| existing.difference(wanted)).unwrap_or("arguments"),
        ),
        (Err(Refusal::InUse), _) => QueueError::ExchangeInUse,
        (Err(Refusal::TooManyObjects), _) => QueueError::TooMany,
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

pub(crate) fn exchange_command(cx: &mut Apply<'_>, ExchangeCommand { name, request, .. }: &ExchangeCommand) -> Outcome {
    if cx.data.is_restoring() {
        return Err(Refusal::Restoring);
    }
    let destination = Destination::Exchange(name.clone());
    let is_in_use = cx.index.exchanges.bindings_from(name).next().is_some();
    match (request, cx.data.exchanges.settings(name)) {
        _ if *name == ExchangeName::Default => return Err(Refusal::ReservedName),
        (ExchangeRequest::Declare(wanted), None) => create_exchange(cx, name, wanted)?,
        (ExchangeRequest::Declare(wanted), Some(existing)) if *wanted == existing => {
            if let ExchangeName::Named(own) = name {
                renew_creation(cx, Resource::Exchange(own.clone()));
            }
        }
        (ExchangeRequest::Declare(_), Some(_)) => return Err(Refusal::DeclaredDifferently),
        (ExchangeRequest::Delete { .. }, _) if name.is_reserved() => return Err(Refusal::ReservedName),
        (_, None) => return Ok(Reply::NotFound),
        (ExchangeRequest::Delete { if_unused: true }, _) if is_in_use => return Err(Refusal::InUse),
        (ExchangeRequest::Delete { .. }, _) => delete_exchanges(cx, vec![name.clone()]),
        (ExchangeRequest::Bind(binding), _) => add_binding(cx, &destination, binding)?,
        (ExchangeRequest::Unbind(binding), _) => remove_binding(cx, &destination, binding),
    }
    Ok(Reply::Done)
}

/// The exchange must not exist.
pub(crate) fn create_exchange(
    cx: &mut Apply<'_>,
    name: &ExchangeName,
    settings: &ExchangeSettings,
) -> Result<(), Refusal> {
    let own = match name {
        ExchangeName::Named(own) if !name.is_reserved() => own,
        _ => return Err(Refusal::ReservedName),
    };
    if !(1..=QUEUE_NAME_BYTES_MAX).contains(&own.len()) {
        return Err(Refusal::Invalid);
    }
    let has_no_link_left = settings.alternate.is_some() && cx.index.exchanges.links >= Object::Link.cluster_max();
    if cx.data.exchanges.declared.len() >= Object::Exchange.cluster_max() || has_no_link_left {
        return Err(Refusal::TooManyObjects);
    }
    let cost = Cost::of_exchange(own, settings);
    check_account(cx, &cost)?;
    record_creation(cx, Resource::Exchange(own.clone()), cost);
    cx.data.exchanges.edit().declared.insert(own.clone(), settings.clone());
    cx.index.exchanges.edit().add_exchange(name, settings);
    govern_exchange(cx, name);
    Ok(())
}

/// The destination must exist. A queue's plain bindings do not belong here.
pub(crate) fn add_binding(cx: &mut Apply<'_>, destination: &Destination, binding: &Binding) -> Result<(), Refusal> {
    binding.validate().map_err(|_| Refusal::Invalid)?;
    let kind = cx.data.exchanges.settings(&binding.source).ok_or(Refusal::NoSuchExchange)?.kind;
    if cx.data.exchanges.bindings.get(destination).is_some_and(|all| all.contains(binding)) {
        return Ok(());
    }
    let counts = &cx.index.exchanges;
    if counts.bindings + cx.index.bindings.len() >= Object::Binding.cluster_max()
        || matches!(destination, Destination::Exchange(_)) && counts.links >= Object::Link.cluster_max()
        || kind == ExchangeKind::Headers && counts.header_bindings >= Object::HeaderBinding.cluster_max()
    {
        return Err(Refusal::TooManyObjects);
    }
    let cost = Cost::of_binding(kind, destination, binding);
    check_account(cx, &cost)?;
    record_creation(cx, Resource::Binding(destination.clone(), binding.clone()), cost);
    let bindings = &mut cx.data.exchanges.edit().bindings;
    match bindings.get_mut(destination) {
        Some(all) => drop(all.insert(binding.clone())),
        None => bindings.insert(destination.clone(), [binding.clone()].into()),
    }
    cx.index.exchanges.edit().add_binding(kind, destination, binding);
    Ok(())
}

pub(super) fn remove_binding(cx: &mut Apply<'_>, destination: &Destination, binding: &Binding) {
    let unused = detach_binding(cx, destination, binding);
    delete_exchanges(cx, unused.into_iter().collect());
}

/// Removes the bindings to a queue that is being deleted.
pub(super) fn remove_bindings_to(cx: &mut Apply<'_>, destination: &Destination) {
    let unused = detach_bindings_to(cx, destination);
    delete_exchanges(cx, unused);
}

/// Deletes these exchanges, and then the auto-delete exchanges that have lost their last binding with them.
fn delete_exchanges(cx: &mut Apply<'_>, mut pending: Vec<ExchangeName>) {
    while let Some(name) = pending.pop() {
        let ExchangeName::Named(own) = &name else { continue };
        let Some(settings) = cx.data.exchanges.edit().declared.remove(own) else { continue };
        cx.data.queue_policies.edit().exchanges.remove(&name);
        cx.index.exchanges.edit().set_policy_alternate(&name, settings.kind, None);
        forget_creation(cx, &Resource::Exchange(own.clone()));
        for (destination, binding) in cx.index.exchanges.bindings_from(&name).cloned().collect::<Vec<_>>() {
            detach_binding(cx, &destination, &binding);
        }
        cx.index.exchanges.edit().remove_exchange(&name);
        pending.extend(detach_bindings_to(cx, &Destination::Exchange(name)));
    }
}

fn detach_bindings_to(cx: &mut Apply<'_>, destination: &Destination) -> Vec<ExchangeName> {
    let bindings: Vec<_> = cx.data.exchanges.bindings_to(destination).cloned().collect();
    bindings.iter().filter_map(|binding| detach_binding(cx, destination, binding)).collect()
}

/// Returns the binding's source if that must now be deleted.
fn detach_binding(cx: &mut Apply<'_>, destination: &Destination, binding: &Binding) -> Option<ExchangeName> {
    let all = cx.data.exchanges.edit().bindings.get_mut(destination)?;
    all.take(binding)?;
    if all.is_empty() {
        cx.data.exchanges.edit().bindings.remove(destination);
    }
    cx.index.exchanges.edit().remove_binding(destination, binding);
    forget_creation(cx, &Resource::Binding(destination.clone(), binding.clone()));
    let is_unused = cx.index.exchanges.bindings_from(&binding.source).next().is_none();
    let is_auto_delete = cx.data.exchanges.settings(&binding.source)?.is_auto_delete;
    (is_unused && is_auto_delete).then(|| binding.source.clone())
}
