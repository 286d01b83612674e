//! The life of exchanges and of their bindings.

use ciqadamq_core::{
    Binding, Destination, ExchangeKind, ExchangeName, ExchangeRequest, ExchangeSettings, QUEUE_NAME_BYTES_MAX,
};

use crate::apply::{Apply, Outcome};
use crate::store::{Cost, Object, Resource};
use crate::{ExchangeCommand, Refusal, Reply};

impl Apply<'_> {
    pub(crate) fn exchange_command(&mut self, ExchangeCommand { name, request, .. }: &ExchangeCommand) -> Outcome {
        if self.data.is_restoring() {
            return Err(Refusal::Restoring);
        }
        let destination = Destination::Exchange(name.clone());
        let is_in_use = self.index.exchanges.bindings_from(name).next().is_some();
        match (request, self.data.exchanges.settings(name)) {
            _ if *name == ExchangeName::Default => return Err(Refusal::NotOwner),
            (ExchangeRequest::Declare(wanted), None) => self.create_exchange(name, wanted)?,
            (ExchangeRequest::Declare(wanted), Some(existing)) if *wanted == existing => {
                if let ExchangeName::Named(own) = name {
                    self.renew_creation(Resource::Exchange(own.clone()));
                }
            }
            (ExchangeRequest::Declare(_), Some(_)) => return Err(Refusal::Conflict),
            (ExchangeRequest::Delete { .. }, _) if name.is_reserved() => return Err(Refusal::NotOwner),
            (_, None) => return Ok(Reply::Existed(false)),
            (ExchangeRequest::Delete { if_unused: true }, _) if is_in_use => return Err(Refusal::Conflict),
            (ExchangeRequest::Delete { .. }, _) => self.delete_exchanges(vec![name.clone()]),
            (ExchangeRequest::Bind(binding), _) => self.add_binding(&destination, binding)?,
            (ExchangeRequest::Unbind(binding), _) => self.remove_binding(&destination, binding),
            _ => return Err(Refusal::Invalid),
        }
        Ok(Reply::Done)
    }

    /// The exchange must not exist.
    pub(crate) fn create_exchange(&mut self, name: &ExchangeName, settings: &ExchangeSettings) -> Result<(), Refusal> {
        let own = match name {
            ExchangeName::Named(own) if !name.is_reserved() => own,
            _ => return Err(Refusal::NotOwner),
        };
        if !(1..=QUEUE_NAME_BYTES_MAX).contains(&own.len()) {
            return Err(Refusal::Invalid);
        }
        let has_no_link_left = settings.alternate.is_some() && self.index.exchanges.links >= Object::Link.cluster_max();
        if self.data.exchanges.declared.len() >= Object::Exchange.cluster_max() || has_no_link_left {
            return Err(Refusal::TooManySubscribers);
        }
        let cost = Cost::of_exchange(own, settings);
        self.check_account(&cost)?;
        self.record_creation(Resource::Exchange(own.clone()), cost);
        self.data.exchanges.declared.insert(own.clone(), settings.clone());
        self.index.exchanges.add_exchange(name, settings);
        self.govern_exchange(name);
        Ok(())
    }

    /// The destination must exist. A queue's plain bindings do not belong here.
    pub(crate) fn add_binding(&mut self, destination: &Destination, binding: &Binding) -> Result<(), Refusal> {
        binding.validate().map_err(|_| Refusal::Invalid)?;
        let kind = self.data.exchanges.settings(&binding.source).ok_or(Refusal::OutOfOrder)?.kind;
        if self.data.exchanges.bindings.get(destination).is_some_and(|all| all.contains(binding)) {
            return Ok(());
        }
        let counts = &self.index.exchanges;
        if counts.bindings + self.index.bindings.len() >= Object::Binding.cluster_max()
            || matches!(destination, Destination::Exchange(_)) && counts.links >= Object::Link.cluster_max()
            || kind == ExchangeKind::Headers && counts.header_bindings >= Object::HeaderBinding.cluster_max()
        {
            return Err(Refusal::TooManySubscribers);
        }
        let cost = Cost::of_binding(kind, destination, binding);
        self.check_account(&cost)?;
        self.record_creation(Resource::Binding(destination.clone(), binding.clone()), cost);
        let bindings = &mut self.data.exchanges.bindings;
        match bindings.get_mut(destination) {
            Some(all) => drop(all.insert(binding.clone())),
            None => bindings.insert(destination.clone(), [binding.clone()].into()),
        }
        self.index.exchanges.add_binding(kind, destination, binding);
        Ok(())
    }

    pub(crate) fn remove_binding(&mut self, destination: &Destination, binding: &Binding) {
        let unused = self.detach_binding(destination, binding);
        self.delete_exchanges(unused.into_iter().collect());
    }

    /// For a queue that is deleted.
    pub(crate) fn remove_bindings_to(&mut self, destination: &Destination) {
        let unused = self.detach_bindings_to(destination);
        self.delete_exchanges(unused);
    }

    /// Also deletes the auto-delete exchanges that lose their last binding by that.
    pub(crate) fn delete_exchanges(&mut self, mut pending: Vec<ExchangeName>) {
        while let Some(name) = pending.pop() {
            let ExchangeName::Named(own) = &name else { continue };
            let Some(settings) = self.data.exchanges.declared.remove(own) else { continue };
            self.data.queue_policies.exchanges.remove(&name);
            self.index.exchanges.set_policy_alternate(&name, settings.kind, None);
            self.forget_creation(&Resource::Exchange(own.clone()));
            for (destination, binding) in self.index.exchanges.bindings_from(&name).cloned().collect::<Vec<_>>() {
                self.detach_binding(&destination, &binding);
            }
            self.index.exchanges.remove_exchange(&name);
            pending.extend(self.detach_bindings_to(&Destination::Exchange(name)));
        }
    }

    pub(crate) fn detach_bindings_to(&mut self, destination: &Destination) -> Vec<ExchangeName> {
        let bindings: Vec<_> = self.data.exchanges.bindings_to(destination).cloned().collect();
        bindings.iter().filter_map(|binding| self.detach_binding(destination, binding)).collect()
    }

    /// Returns the binding's source if that must now be deleted.
    pub(crate) fn detach_binding(&mut self, destination: &Destination, binding: &Binding) -> Option<ExchangeName> {
        let all = self.data.exchanges.bindings.get_mut(destination)?;
        all.take(binding)?;
        if all.is_empty() {
            self.data.exchanges.bindings.remove(destination);
        }
        self.index.exchanges.remove_binding(destination, binding);
        self.forget_creation(&Resource::Binding(destination.clone(), binding.clone()));
        let is_unused = self.index.exchanges.bindings_from(&binding.source).next().is_none();
        let is_auto_delete = self.data.exchanges.settings(&binding.source)?.is_auto_delete;
        (is_unused && is_auto_delete).then(|| binding.source.clone())
    }
}
