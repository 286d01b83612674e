//! The life of exchanges and of their bindings.

use ciqadamq_core::{
    Binding, Destination, ExchangeKind, ExchangeName, ExchangeRequest, ExchangeSettings, QUEUE_NAME_BYTES_MAX,
};

use super::creators::{check_account, forget_creation, record_creation, renew_creation};
use super::review::govern_exchange;
use crate::apply::{Apply, Outcome};
use crate::store::{Cost, Object, Resource};
use crate::{ExchangeCommand, Refusal, Reply};

pub(crate) fn exchange_command(cx: &mut Apply<'_>, ExchangeCommand { name, request, .. }: &ExchangeCommand) -> Outcome {
    if cx.data.is_restoring() {
        return Err(Refusal::Restoring);
    }
    let destination = Destination::Exchange(name.clone());
    let is_in_use = cx.index.exchanges.bindings_from(name).next().is_some();
    match (request, cx.data.exchanges.settings(name)) {
        _ if *name == ExchangeName::Default => return Err(Refusal::NotOwner),
        (ExchangeRequest::Declare(wanted), None) => create_exchange(cx, name, wanted)?,
        (ExchangeRequest::Declare(wanted), Some(existing)) if *wanted == existing => {
            if let ExchangeName::Named(own) = name {
                renew_creation(cx, Resource::Exchange(own.clone()));
            }
        }
        (ExchangeRequest::Declare(_), Some(_)) => return Err(Refusal::Conflict),
        (ExchangeRequest::Delete { .. }, _) if name.is_reserved() => return Err(Refusal::NotOwner),
        (_, None) => return Ok(Reply::Existed(false)),
        (ExchangeRequest::Delete { if_unused: true }, _) if is_in_use => return Err(Refusal::Conflict),
        (ExchangeRequest::Delete { .. }, _) => delete_exchanges(cx, vec![name.clone()]),
        (ExchangeRequest::Bind(binding), _) => add_binding(cx, &destination, binding)?,
        (ExchangeRequest::Unbind(binding), _) => remove_binding(cx, &destination, binding),
        _ => return Err(Refusal::Invalid),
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
        _ => return Err(Refusal::NotOwner),
    };
    if !(1..=QUEUE_NAME_BYTES_MAX).contains(&own.len()) {
        return Err(Refusal::Invalid);
    }
    let has_no_link_left = settings.alternate.is_some() && cx.index.exchanges.links >= Object::Link.cluster_max();
    if cx.data.exchanges.declared.len() >= Object::Exchange.cluster_max() || has_no_link_left {
        return Err(Refusal::TooManySubscribers);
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
    let kind = cx.data.exchanges.settings(&binding.source).ok_or(Refusal::OutOfOrder)?.kind;
    if cx.data.exchanges.bindings.get(destination).is_some_and(|all| all.contains(binding)) {
        return Ok(());
    }
    let counts = &cx.index.exchanges;
    if counts.bindings + cx.index.bindings.len() >= Object::Binding.cluster_max()
        || matches!(destination, Destination::Exchange(_)) && counts.links >= Object::Link.cluster_max()
        || kind == ExchangeKind::Headers && counts.header_bindings >= Object::HeaderBinding.cluster_max()
    {
        return Err(Refusal::TooManySubscribers);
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

/// For a queue that is deleted.
pub(super) fn remove_bindings_to(cx: &mut Apply<'_>, destination: &Destination) {
    let unused = detach_bindings_to(cx, destination);
    delete_exchanges(cx, unused);
}

/// Also deletes the auto-delete exchanges that lose their last binding by that.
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
