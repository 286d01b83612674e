//! The Topic Aliases that the server gives to the topics it sends (MQTT 5.0 §3.3.2.3.4).

use std::collections::HashMap;
use std::ops::RangeInclusive;

/// The lengths of the topics that get an alias. A shorter topic is no longer than its alias, and the upper limit keeps
/// a connection's table small.
const TOPIC_BYTES: RangeInclusive<usize> = 4..=256;

#[derive(Clone, Copy)]
pub(crate) enum Alias {
    /// A new alias, which the packet carries together with the topic.
    New(u16),
    /// An alias that the client knows, so the packet has no topic.
    Known(u16),
}

/// One connection's aliases. Once all are in use, a new topic takes the alias that was assigned longest ago.
pub(crate) struct ServerAliases {
    max: u16,
    by_topic: HashMap<Box<str>, u16>,
    /// The topic of each alias, starting with alias 1.
    topics: Vec<Box<str>>,
    last: u16,
}

impl ServerAliases {
    /// `None` if `max` is 0.
    pub(crate) fn new(max: u16) -> Option<Box<Self>> {
        (max > 0).then(|| Box::new(Self { max, by_topic: HashMap::new(), topics: Vec::new(), last: 0 }))
    }

    pub(crate) fn choose(&self, topic: &str) -> Option<Alias> {
        let known = || self.by_topic.get(topic).copied().map(Alias::Known);
        TOPIC_BYTES.contains(&topic.len()).then(|| known().unwrap_or(Alias::New(self.last % self.max + 1)))
    }

    /// Records that a packet with [`Alias::New`] has been written.
    pub(crate) fn assign(&mut self, topic: &str, alias: u16) {
        match self.topics.get_mut(usize::from(alias) - 1) {
            Some(previous) => drop(self.by_topic.remove(&std::mem::replace(previous, topic.into()))),
            None => self.topics.push(topic.into()),
        }
        self.by_topic.insert(topic.into(), alias);
        self.last = alias;
    }
}
