//! The exchanges, queues, bindings and policies of a definitions document, and the parts of them that this broker lacks.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::{ExchangeName, QueueDeclaration};

use super::{QueueEntry, read_declaration};
use crate::definitions::Document;
use crate::exchanges::{BindingEntry, ExchangeEntry, read_arguments, read_exchange};
use crate::fields::{Fields, Input};
use crate::policies::{PolicyEntry, read_policies};

/// The prefix of the queues in which RabbitMQ keeps MQTT sessions.
pub(crate) const SESSION_QUEUE: &str = "mqtt-subscription-";
const WILL_QUEUE: &str = "mqtt-will-";

/// The contents of one virtual host, without the built-in exchanges and the queues of MQTT sessions.
#[derive(Default)]
pub(crate) struct Layout {
    /// The queues, by name.
    pub(crate) queues: BTreeMap<String, QueueEntry>,
    /// The exchanges, by name.
    pub(crate) exchanges: BTreeMap<String, ExchangeEntry>,
    /// The bindings that [`QueueEntry::bindings`] cannot hold: all but the plain ones from the MQTT exchange to a
    /// queue.
    pub(crate) bindings: Vec<BindingEntry>,
    /// The exchanges that are left out, because their type comes from a RabbitMQ plugin.
    pub(crate) plugin_exchanges: BTreeSet<String>,
    /// The parts that are left out, each with the name of its queue or of its binding's destination.
    pub(crate) gaps: BTreeSet<(String, Gap)>,
    /// The policies, in the order in which they must be stored.
    pub(crate) policies: Vec<PolicyEntry>,
    /// The parts of the policies that have no effect.
    pub(crate) policy_notes: Vec<String>,
}

/// A queue or a binding that is left out.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    /// The queue needs this feature.
    Feature(&'static str),
    /// RabbitMQ chose the queue's name.
    GeneratedName,
    /// The queue's dead letters would have the routing key of an event.
    EventKey,
    /// The binding is to this exchange, which is left out.
    Exchange(String),
    /// The binding has this key, which starts with `$`.
    ReservedKey(String),
}

impl Gap {
    /// The reason, as the rest of a sentence that starts with the queue's name.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Feature(feature) => format!("depends on {feature}, which are not supported"),
            Self::GeneratedName => "has a name that RabbitMQ generated for one client".into(),
            Self::EventKey => "gives its dead letters the routing key of an event, which is reserved".into(),
            Self::Exchange(exchange) => format!("loses its bindings to the exchange {exchange:?}"),
            Self::ReservedKey(key) => format!("loses the binding {key:?}, because keys that start with $ are reserved"),
        }
    }
}

/// The reserved prefix that this name starts with, if it has one.
pub(crate) fn reserved_name(name: &str) -> Option<&'static str> {
    ["amq.", SESSION_QUEUE, WILL_QUEUE].into_iter().find(|prefix| name.starts_with(prefix))
}

impl Layout {
    /// Reads the rows of `vhost`. Rows that name no virtual host count too, because the export of a single virtual host
    /// omits that field.
    pub(crate) fn read(document: &Document<'_>, vhost: &str, is_superuser: bool) -> Input<Self> {
        let (policies, policy_notes) = read_policies(document, vhost)?;
        let mut layout = Self { policies, policy_notes, ..Self::default() };
        for row in document.rows_of("exchanges", vhost) {
            layout.declare_exchange(row)?;
        }
        let mut declared = BTreeMap::new();
        for row in document.rows_of("queues", vhost) {
            let name = row.text("name")?;
            if name.starts_with(SESSION_QUEUE) || name.starts_with(WILL_QUEUE) {
                continue;
            }
            let settings = read_declaration(row)?;
            if declared.insert(queue_name(row, "name")?, settings.clone()).is_some_and(|earlier| earlier != settings) {
                return Err(row.error("name", "an earlier row for this queue differs; remove one"));
            }
            layout.declare(&name, settings, is_superuser);
        }
        for row in document.rows_of("bindings", vhost) {
            let destination = &*row.text("destination")?;
            let is_to_exchange = match row.optional_text("destination_type")?.as_deref() {
                None | Some("queue") => false,
                Some("exchange") => true,
                Some(_) => return Err(row.error("destination_type", "must be queue or exchange")),
            };
            let is_left_out = if is_to_exchange {
                layout.plugin_exchanges.contains(destination)
            } else {
                reserved_name(destination).is_some()
                    || declared.contains_key(destination) && !layout.queues.contains_key(destination)
            };
            if !is_left_out {
                layout.bind(row, is_to_exchange, is_superuser)?;
            }
        }
        Ok(layout)
    }

    fn declare_exchange(&mut self, row: Fields<'_>) -> Input<()> {
        let name = &*row.short_text("name")?;
        if ExchangeName::new(name).is_reserved() {
            return Ok(());
        }
        let entry = read_exchange(name, row)?;
        if entry.settings().is_err() {
            self.plugin_exchanges.insert(name.into());
        } else if self.exchanges.insert(name.into(), entry.clone()).is_some_and(|earlier| earlier != entry) {
            return Err(row.error("name", "an earlier row for this exchange differs; remove one"));
        }
        Ok(())
    }

    fn declare(&mut self, name: &str, settings: Result<QueueDeclaration, &'static str>, is_superuser: bool) {
        let gap = match settings {
            _ if reserved_name(name).is_some() => Gap::GeneratedName,
            Err(feature) => Gap::Feature(feature),
            Ok(declaration) if declaration.event_key().is_some() && !is_superuser => Gap::EventKey,
            Ok(declaration) => return self.entry(name).set_declaration(declaration),
        };
        self.gaps.insert((name.into(), gap));
    }

    fn bind(&mut self, row: Fields<'_>, is_to_exchange: bool, is_superuser: bool) -> Input<()> {
        let destination = &*queue_name(row, "destination")?;
        let source = &*row.short_text("source")?;
        let is_declared_queue = self.queues.get(destination).is_some_and(|queue| queue.settings.is_some());
        let entry = BindingEntry {
            source: source.into(),
            destination: destination.into(),
            is_to_exchange,
            key: row.short_text("routing_key")?.into(),
            arguments: read_arguments(row)?,
            is_source_in_file: self.exchanges.contains_key(source),
            is_destination_in_file: if is_to_exchange {
                self.exchanges.contains_key(destination)
            } else {
                is_declared_queue
            },
        };
        let binding = entry.binding();
        match &binding.source {
            // Every queue has its binding to the default exchange.
            ExchangeName::Default => {}
            ExchangeName::Mqtt if entry.key.starts_with('$') && !is_superuser => {
                self.gaps.insert((entry.destination, Gap::ReservedKey(entry.key)));
            }
            // RabbitMQ has further exchanges under `amq.`, such as those for its log and its events.
            other if self.plugin_exchanges.contains(source) || other.is_reserved() && other.built_in().is_none() => {
                self.gaps.insert((entry.destination, Gap::Exchange(entry.source)));
            }
            _ if binding.is_plain() && !is_to_exchange => drop(self.entry(destination).bindings.insert(entry.key)),
            _ => {
                binding.validate().map_err(|error| row.error("arguments", error))?;
                self.bindings.push(entry);
            }
        }
        Ok(())
    }

    fn entry(&mut self, name: &str) -> &mut QueueEntry {
        self.queues.entry(name.into()).or_insert_with(|| QueueEntry::named(name))
    }
}

fn queue_name<'a>(row: Fields<'a>, key: &str) -> Input<Cow<'a, str>> {
    Some(row.short_text(key)?).filter(|name| !name.is_empty()).ok_or_else(|| row.error(key, "is empty"))
}
