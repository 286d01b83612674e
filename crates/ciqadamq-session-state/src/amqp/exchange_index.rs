//! The bindings by their source, in the form that each kind of exchange searches.

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::{Address, Binding, Destination, ExchangeKind, ExchangeName, ExchangeSettings};

use super::bindings::Bindings;
use super::exchange::Exchanges;
use crate::collections::subtract;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ExchangeIndex {
    /// Only the exchanges that have a binding or an alternate exchange.
    routers: BTreeMap<ExchangeName, Router>,
    /// The arguments of the headers exchanges' bindings, each with the number of bindings that have it.
    pub(super) header_names: BTreeMap<Box<str>, u32>,
    pub(crate) bindings: usize,
    /// The bindings of headers exchanges.
    pub(crate) header_bindings: usize,
    /// The bindings between exchanges, and the alternate exchanges.
    pub(crate) links: usize,
    pub(super) links_to_mqtt: usize,
}

#[derive(Debug, PartialEq, Eq)]
struct Router {
    kind: ExchangeKind,
    alternate: Option<ExchangeName>,
    /// The alternate exchange that a policy sets, which applies if `alternate` is `None`. It does not count as a link,
    /// because the limit on exchanges already limits the number of these.
    policy_alternate: Option<ExchangeName>,
    all: BTreeSet<(Destination, Binding)>,
    /// The number of bindings to each destination, for a direct exchange. A fanout exchange has all under the empty key.
    by_key: BTreeMap<Box<str>, BTreeMap<Destination, u32>>,
    /// For a topic exchange.
    by_words: Bindings<Destination>,
}

impl ExchangeIndex {
    pub(crate) fn of(exchanges: &Exchanges) -> Self {
        let mut index = Self::default();
        for (name, settings) in exchanges.declared.iter() {
            index.add_exchange(&ExchangeName::Named(name.clone()), settings);
        }
        for (destination, bindings) in exchanges.bindings.iter() {
            for binding in bindings {
                if let Some(source) = exchanges.settings(&binding.source) {
                    index.add_binding(source.kind, destination, binding);
                }
            }
        }
        index
    }

    pub(crate) fn add_exchange(&mut self, name: &ExchangeName, settings: &ExchangeSettings) {
        let Some(alternate) = &settings.alternate else { return };
        self.links += 1;
        self.links_to_mqtt += usize::from(*alternate == ExchangeName::Mqtt);
        self.routers.insert(name.clone(), Router { alternate: Some(alternate.clone()), ..Router::new(settings.kind) });
    }

    pub(crate) fn set_policy_alternate(
        &mut self,
        name: &ExchangeName,
        kind: ExchangeKind,
        alternate: Option<ExchangeName>,
    ) {
        let router = self.routers.entry(name.clone()).or_insert_with(|| Router::new(kind));
        self.links_to_mqtt += usize::from(alternate == Some(ExchangeName::Mqtt));
        self.links_to_mqtt -= usize::from(router.policy_alternate == Some(ExchangeName::Mqtt));
        router.policy_alternate = alternate;
        if router.is_empty() {
            self.routers.remove(name);
        }
    }

    /// The exchange's bindings and its policy must have been removed.
    pub(crate) fn remove_exchange(&mut self, name: &ExchangeName) {
        let Some(alternate) = self.routers.remove(name).and_then(|router| router.alternate) else { return };
        self.links -= 1;
        self.links_to_mqtt -= usize::from(alternate == ExchangeName::Mqtt);
    }

    /// The binding must be new. `kind` is that of its source.
    pub(crate) fn add_binding(&mut self, kind: ExchangeKind, destination: &Destination, binding: &Binding) {
        let router = self.routers.entry(binding.source.clone()).or_insert_with(|| Router::new(kind));
        router.all.insert((destination.clone(), binding.clone()));
        match kind {
            ExchangeKind::Topic => router.by_words.insert(&binding.key, destination.clone()),
            ExchangeKind::Headers => {
                self.header_bindings += 1;
                binding.arguments.keys().for_each(|name| *self.header_names.entry(name.clone()).or_default() += 1);
            }
            _ => {
                let destinations = router.by_key.entry(lookup_key(kind, &binding.key).into()).or_default();
                *destinations.entry(destination.clone()).or_default() += 1;
            }
        }
        self.bindings += 1;
        self.links += usize::from(matches!(destination, Destination::Exchange(_)));
        self.links_to_mqtt += usize::from(*destination == Destination::Exchange(ExchangeName::Mqtt));
    }

    /// The binding must exist.
    pub(crate) fn remove_binding(&mut self, destination: &Destination, binding: &Binding) {
        let Some(router) = self.routers.get_mut(&binding.source) else { return };
        router.all.remove(&(destination.clone(), binding.clone()));
        match router.kind {
            ExchangeKind::Topic => router.by_words.remove(&binding.key, destination.clone()),
            ExchangeKind::Headers => {
                self.header_bindings -= 1;
                binding.arguments.keys().for_each(|name| _ = subtract(&mut self.header_names, name, 1));
            }
            kind => router.remove_key(lookup_key(kind, &binding.key), destination),
        }
        if router.is_empty() {
            self.routers.remove(&binding.source);
        }
        self.bindings -= 1;
        self.links -= usize::from(matches!(destination, Destination::Exchange(_)));
        self.links_to_mqtt -= usize::from(*destination == Destination::Exchange(ExchangeName::Mqtt));
    }

    pub(crate) fn bindings_from(
        &self,
        source: &ExchangeName,
    ) -> impl Iterator<Item = &(Destination, Binding)> + use<'_> {
        self.routers.get(source).into_iter().flat_map(|router| &router.all)
    }

    /// The MQTT exchange's bindings, apart from the plain ones. `None` if there are none.
    pub(crate) fn of_mqtt(&self) -> Option<&Bindings<Destination>> {
        if self.bindings == 0 { None } else { self.routers.get(&ExchangeName::Mqtt).map(|router| &router.by_words) }
    }

    pub(super) fn header_bindings_from(&self, source: &ExchangeName) -> usize {
        let router = self.routers.get(source).filter(|router| router.kind == ExchangeKind::Headers);
        router.map_or(0, |router| router.all.len())
    }

    /// The destinations to which one exchange sends a message, apart from the plain bindings. A destination may occur
    /// several times.
    pub(super) fn destinations(&self, exchange: &ExchangeName, address: &Address) -> Vec<Destination> {
        let Some(router) = self.routers.get(exchange) else { return Vec::new() };
        let mut found = match router.kind {
            ExchangeKind::Topic => router.by_words.matching_key(&address.key, *exchange == ExchangeName::Mqtt),
            ExchangeKind::Headers => {
                let matching = router.all.iter().filter(|(_, binding)| binding.matches_headers(&address.headers));
                matching.map(|(destination, _)| destination.clone()).collect()
            }
            kind => {
                let destinations = router.by_key.get(lookup_key(kind, &address.key));
                destinations.into_iter().flat_map(|counts| counts.keys().cloned()).collect()
            }
        };
        if found.is_empty() {
            let alternate = router.alternate.as_ref().or(router.policy_alternate.as_ref());
            found.extend(alternate.cloned().map(Destination::Exchange));
        }
        found
    }
}

impl Router {
    fn new(kind: ExchangeKind) -> Self {
        Self {
            kind,
            alternate: None,
            policy_alternate: None,
            all: BTreeSet::new(),
            by_key: BTreeMap::new(),
            by_words: Bindings::default(),
        }
    }

    fn is_empty(&self) -> bool {
        self.all.is_empty() && self.alternate.is_none() && self.policy_alternate.is_none()
    }

    fn remove_key(&mut self, key: &str, destination: &Destination) {
        let Some(destinations) = self.by_key.get_mut(key) else { return };
        subtract(destinations, destination, 1);
        if destinations.is_empty() {
            self.by_key.remove(key);
        }
    }
}

fn lookup_key(kind: ExchangeKind, key: &str) -> &str {
    if kind == ExchangeKind::Fanout { "" } else { key }
}
