//! The one path by which the import and the management API change exchanges and bindings.

mod entries;

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::{
    AUDIT, Binding, Destination, ExchangeName, ExchangeRequest, ExchangeSettings, ExchangeStatus, Exchanges,
    QueueError, QueueRequest, SessionControl,
};
use tracing::info;

pub(crate) use self::entries::{BindingEntry, ExchangeEntry, binding_row, exchange_row, read_arguments, read_exchange};
use crate::accounts::Order;
use crate::plugin::App;
use crate::queues::{Merged, reserved_name};

/// The bindings that some destinations had before an import.
///
/// The broker lists all bindings of a destination at once. Reading them again for each new binding would make the time
/// grow with the square of their number.
#[derive(Default)]
pub(crate) struct ExistingBindings(BTreeMap<Destination, BTreeSet<Binding>>);

impl ExistingBindings {
    /// Adds the destinations of these entries that are not known yet.
    pub(crate) fn read(&mut self, app: &App, entries: &[BindingEntry]) {
        for entry in entries {
            let read = |destination: &Destination| app.bindings_to(destination).into_iter().collect();
            self.0.entry(entry.destination()).or_insert_with_key(read);
        }
    }
}

fn exchanges_of(sessions: &dyn SessionControl) -> Option<&dyn Exchanges> {
    Some(sessions.operations()?.queues().exchanges())
}

impl App {
    /// All exchanges, sorted by name. The broker limits their number.
    pub(crate) fn exchanges(&self) -> Vec<ExchangeStatus> {
        exchanges_of(&*self.deps.sessions).map(|all| all.list_exchanges(None, usize::MAX).items).unwrap_or_default()
    }

    pub(crate) fn exchange(&self, name: &ExchangeName) -> Option<ExchangeSettings> {
        exchanges_of(&*self.deps.sessions)?.exchange(name)
    }

    pub(crate) fn bindings_to(&self, destination: &Destination) -> Vec<Binding> {
        exchanges_of(&*self.deps.sessions).map(|all| all.bindings_to(destination)).unwrap_or_default()
    }

    /// Creates the exchange if it is missing. As in RabbitMQ, an existing one keeps its settings.
    pub(crate) async fn merge_exchange(&self, order: Order<'_>, entry: &ExchangeEntry) -> Result<Merged, QueueError> {
        let name = ExchangeName::new(&entry.name);
        let settings = entry.settings()?;
        if let Some(existing) = self.exchange(&name) {
            return Ok(Merged { differs_in: existing.difference(&settings).map(Into::into), ..Merged::default() });
        }
        self.change_exchange(order, &name, ExchangeRequest::Declare(settings)).await?;
        Ok(Merged { is_created: true, ..Merged::default() })
    }

    /// Adds the binding if `existing` lacks it, and returns whether it is new.
    pub(crate) async fn merge_binding(
        &self,
        order: Order<'_>,
        entry: &BindingEntry,
        existing: &ExistingBindings,
    ) -> Result<bool, QueueError> {
        let destination = entry.destination();
        let binding = entry.binding();
        binding.validate()?;
        // Skip the existence checks for exchanges and queues that the document declares, because a dry run has not
        // created them.
        if !entry.is_source_in_file && self.exchange(&binding.source).is_none() {
            return Err(QueueError::NoExchange(entry.source.clone()));
        }
        match &destination {
            _ if entry.is_destination_in_file => {}
            Destination::Queue(name) => drop(self.queue(name).ok_or(QueueError::NotFound)?),
            Destination::Exchange(name) => {
                self.exchange(name).ok_or_else(|| QueueError::NoExchange(entry.destination.clone()))?;
            }
        }
        if existing.0.get(&destination).is_some_and(|known| known.contains(&binding)) {
            return Ok(false);
        }
        match &destination {
            Destination::Queue(name) => self.change_queue(order, name, QueueRequest::bind(binding)).await?,
            Destination::Exchange(name) => self.change_exchange(order, name, ExchangeRequest::Bind(binding)).await?,
        }
        Ok(true)
    }

    async fn change_exchange(
        &self,
        order: Order<'_>,
        name: &ExchangeName,
        request: ExchangeRequest,
    ) -> Result<(), QueueError> {
        self.change_exchange_for(None, order, name, request).await
    }

    /// Changes an exchange on behalf of `user`. What the change creates counts against that user's account, unless the
    /// user is trusted.
    ///
    /// Runs as a task, so that a caller who disconnects cannot separate a change from its audit event.
    pub(crate) async fn change_exchange_for(
        &self,
        user: Option<String>,
        order: Order<'_>,
        name: &ExchangeName,
        request: ExchangeRequest,
    ) -> Result<(), QueueError> {
        let is_creation = matches!(request, ExchangeRequest::Declare(_)) && !name.is_reserved();
        if let Some(prefix) = reserved_name(name.as_str()).filter(|_| is_creation) {
            return Err(QueueError::Invalid(format!("exchange names that start with '{prefix}' are reserved")));
        }
        if order.dry_run {
            return Ok(());
        }
        let (action, binding) = match &request {
            ExchangeRequest::Declare(_) => ("declare", None),
            ExchangeRequest::Bind(binding) => ("bind", Some(binding.clone())),
            ExchangeRequest::Unbind(binding) => ("unbind", Some(binding.clone())),
            _ => ("delete", None),
        };
        let sessions = self.deps.sessions.clone();
        let name = name.clone();
        let by = order.by.to_owned();
        let peer = order.peer.map(tracing::field::display);
        let task = tokio::spawn(async move {
            let exchanges = exchanges_of(&*sessions).ok_or(QueueError::Unsupported("exchanges"))?;
            exchanges.change_exchange(user.as_deref(), &name, request).await?;
            let exchange = name.as_str();
            let source = binding.as_ref().map(|binding| binding.source.as_str());
            let key = binding.as_ref().map(|binding| &*binding.key);
            info!(target: AUDIT, event = "exchange_changed", exchange, action, source, key, by, peer, "exchange changed");
            Ok(())
        });
        task.await.map_err(|error| QueueError::Unavailable(error.to_string()))?
    }
}
