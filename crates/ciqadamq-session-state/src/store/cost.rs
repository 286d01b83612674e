//! The cost of each subscription, resource and dead letter in an account. The numbers decide refusals, so they are part
//! of the format.
//!
//! A cost is the memory that the item takes in the data and the indexes, if it shares no part with another.

use std::ops::Index;

use ciqadamq_core::{Binding, Destination, ExchangeKind, ExchangeName, ExchangeSettings, Headers, QueueDeclaration};
use serde::{Deserialize, Serialize};

use crate::queue::Backlog;
use crate::{Delivery, SubscriptionKey, Usage};

const SUBSCRIPTION_BYTES: u64 = 200;
const FILTER_LEVEL_BYTES: u64 = 48;
const GROUP_BYTES: u64 = 1200;
const QUEUE_BYTES: u64 = 2000;
const EXCHANGE_BYTES: u64 = 800;
const BINDING_BYTES: u64 = 2000;
/// A node in the trie of a topic exchange.
const KEY_WORD_BYTES: u64 = 400;
const HEADER_BYTES: u64 = 100;
const HEADERS_BYTES: u64 = 500;
const DEAD_LETTER_BYTES: u64 = 250;
const DEATH_BYTES: u64 = 130;

/// The things of which the cluster holds a limited number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Object {
    Queue,
    Exchange,
    Binding,
    /// A binding between exchanges, or an alternate exchange. This and the next limit also limit the work for a message.
    Link,
    /// A binding of a headers exchange. A message is compared with each of them.
    HeaderBinding,
}

/// A number for each [`Object`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Objects([usize; Object::ALL.len()]);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cost {
    /// Never 0.
    pub(crate) bytes: u64,
    pub(crate) objects: Objects,
    /// The dead letters that wait to be routed. A full store cannot drop them.
    #[serde(skip)]
    pub(crate) dead_letters: Usage,
}

impl Object {
    pub(crate) const ALL: [Self; 5] = [Self::Queue, Self::Exchange, Self::Binding, Self::Link, Self::HeaderBinding];

    pub(crate) fn cluster_max(self) -> usize {
        match self {
            Self::Queue => 100_000,
            Self::Exchange => 10_000,
            Self::Binding => 1_000_000,
            Self::Link | Self::HeaderBinding => 4096,
        }
    }

    pub(super) fn user_max(self) -> usize {
        self.cluster_max() / 4
    }
}

impl Objects {
    pub(super) fn add(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum += count);
    }

    pub(super) fn remove(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum -= count);
    }
}

impl Index<Object> for Objects {
    type Output = usize;

    fn index(&self, object: Object) -> &usize {
        &self.0[object as usize]
    }
}

impl Cost {
    pub(crate) fn of_bytes(bytes: u64) -> Self {
        Self { bytes, ..Self::default() }
    }

    pub(crate) fn of_queue(name: &str, declaration: &QueueDeclaration) -> Self {
        let target = declaration.dead_lettering.as_ref();
        let target_len = target.map_or(0, |to| stored_len(&to.exchange) + to.key.as_deref().map_or(0, str::len));
        Self::of_bytes(QUEUE_BYTES + (3 * name.len() + target_len) as u64).with(Object::Queue, true)
    }

    pub(crate) fn of_exchange(name: &str, settings: &ExchangeSettings) -> Self {
        let alternate_len = settings.alternate.as_ref().map_or(0, stored_len);
        let cost = Self::of_bytes(EXCHANGE_BYTES + (3 * name.len() + 2 * alternate_len) as u64);
        cost.with(Object::Exchange, true).with(Object::Link, settings.alternate.is_some())
    }

    /// `kind` is that of the binding's source.
    pub(crate) fn of_binding(kind: ExchangeKind, destination: &Destination, binding: &Binding) -> Self {
        let words = if kind == ExchangeKind::Topic { binding.key.split('.').count() } else { 0 };
        let destination_len = match destination {
            Destination::Queue(name) => name.len(),
            Destination::Exchange(name) => stored_len(name),
        };
        let text_len = binding.key.len() + stored_len(&binding.source) + destination_len;
        let text_bytes = 4 * (text_len as u64 + header_bytes(&binding.arguments));
        Self::of_bytes(BINDING_BYTES + words as u64 * KEY_WORD_BYTES + text_bytes)
            .with(Object::Binding, true)
            .with(Object::Link, matches!(destination, Destination::Exchange(_)))
            .with(Object::HeaderBinding, kind == ExchangeKind::Headers)
    }

    /// The headers must not be empty.
    pub(crate) fn of_headers(headers: &Headers) -> Self {
        Self::of_bytes(header_bytes(headers))
    }

    pub(crate) fn of_waiting_dead_letter(letter: &Delivery) -> Self {
        Self { dead_letters: Usage::of(letter.size), ..Self::of_bytes(letter.history_bytes()) }
    }

    /// The sum of [`Self::of_waiting_dead_letter`].
    pub(crate) fn of_waiting_dead_letters(letters: &Backlog) -> Self {
        Self { dead_letters: letters.load(), ..Self::of_bytes(letters.items().sums().history_bytes) }
    }

    fn with(mut self, object: Object, is_one: bool) -> Self {
        self.objects.0[object as usize] += usize::from(is_one);
        self
    }
}

impl SubscriptionKey {
    /// The bytes that a subscription counts as in its user's account.
    pub fn memory_bytes(&self) -> u64 {
        let levels = self.filter.split('/').count() as u64;
        let group_bytes = self.share.as_deref().map_or(0, |name| GROUP_BYTES + 3 * name.len() as u64);
        let text_copies = if self.share.is_some() { 4 } else { 2 };
        SUBSCRIPTION_BYTES + levels * FILTER_LEVEL_BYTES + text_copies * self.filter.len() as u64 + group_bytes
    }
}

impl Delivery {
    /// The memory of a dead letter's trail. 0 for any other message.
    pub(crate) fn history_bytes(&self) -> u64 {
        let Some(trail) = self.trail().filter(|trail| !trail.deaths.is_empty()) else { return 0 };
        let deaths = trail.deaths.iter().map(|death| death.queue.len() + stored_len(&death.exchange) + death.key.len());
        let address = trail.address.iter().map(|to| stored_len(&to.exchange) + to.key.len());
        let text_len: usize = deaths.chain(address).chain(trail.marks.mqtt_key.as_deref().map(str::len)).sum();
        DEAD_LETTER_BYTES + trail.deaths.len() as u64 * DEATH_BYTES + text_len as u64
    }
}

/// The length of a name that does not depend on a node's configuration.
fn stored_len(exchange: &ExchangeName) -> usize {
    if let ExchangeName::Named(name) = exchange { name.len() } else { 0 }
}

fn header_bytes(headers: &Headers) -> u64 {
    if headers.is_empty() {
        return 0;
    }
    // Counting fails only for a sequence of unknown length, and a map has none.
    let len: usize = postcard::serialize_with_flavor(headers, postcard::ser_flavors::Size::default()).unwrap_or(0);
    HEADERS_BYTES + headers.len() as u64 * HEADER_BYTES + len as u64
}
