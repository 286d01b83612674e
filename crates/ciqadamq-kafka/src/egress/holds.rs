//! The messages of Kafka topics that refuse them.
//!
//! An error does not say whether a refusal will last. Kafka gives the same ones for a topic that does not exist and for one whose
//! ACL is being changed, and for one invalid record and for all records of a compacted topic. A topic that refuses a message is
//! therefore *held*: its messages wait here in their order, and those of the other topics go on. A *probe* offers Kafka the oldest
//! message of each held topic, and the next ones for as long as Kafka calls them invalid.
//!
//! What the topic takes decides. If it takes a record, it works, and a record that it then refuses again is itself at fault.
//! While it takes none, the topic is at fault, and its messages wait as long as its [`Patience`] says.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::Fault;
use crate::timers;

/// How long a topic fails before its messages are skipped. librdkafka gives a new topic as long to become known.
const PATIENCE: Duration = Duration::from_secs(30);
/// At most this much of the time between two failures counts, because Kafka may have been down meanwhile.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// A topic without messages is not probed, and its failures are forgotten after this time.
const MEMORY: Duration = Duration::from_secs(10);

/// Its size is limited by the queue's consumer, which hands out only so many unacknowledged messages.
pub struct Holds<T> {
    topics: BTreeMap<String, Hold<T>>,
    /// For how long some topic has failed without any recovering, and when one last failed.
    streak: Option<(Duration, Instant)>,
}

/// How long messages wait for a topic that takes none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Until it does.
    Unlimited,
    /// Until its probes have failed for 30 s, and one has failed since they arrived.
    Limited,
    /// The same, but the time for which other topics have failed counts too. Held messages take room in the queue's window, so
    /// ever new failing topics would otherwise starve the working ones.
    Shared,
}

/// What a probe has shown about a topic. All messages are in their order.
#[derive(Debug, PartialEq, Eq)]
pub enum Finding<T> {
    /// It has taken a record, and is no longer held.
    Works {
        /// The messages before the written one. Kafka has refused each by itself.
        refused: Vec<T>,
        /// The message that Kafka has.
        written: T,
        /// The other messages.
        later: Vec<T>,
    },
    /// It has refused the probe, and is still held.
    Fails {
        /// The messages that have waited long enough.
        skipped: Vec<T>,
    },
    /// Kafka gave another error, or no response. The topic is no longer held, and its failures are forgotten.
    Unclear(Vec<T>),
}

struct Hold<T> {
    messages: VecDeque<T>,
    /// The number of messages that waited when the current probe began.
    probed: usize,
    /// The number of oldest messages that a probe has found invalid.
    invalid: usize,
    failed_for: Duration,
    failed_at: Instant,
}

impl<T> Default for Holds<T> {
    fn default() -> Self {
        Self { topics: BTreeMap::new(), streak: None }
    }
}

impl<T> Holds<T> {
    /// Whether no topic is held.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// All held messages.
    pub fn messages(&self) -> impl Iterator<Item = &T> {
        self.topics.values().flat_map(|hold| &hold.messages)
    }

    /// Holds a topic that has just failed.
    pub fn begin(&mut self, topic: String, now: Instant) {
        let hold =
            Hold { messages: VecDeque::new(), probed: 0, invalid: 0, failed_for: Duration::ZERO, failed_at: now };
        self.topics.entry(topic).or_insert(hold);
    }

    /// Adds a message behind the others of its topic. Returns the message if that topic is not held.
    pub fn offer(&mut self, topic: &str, message: T) -> Option<T> {
        let Some(hold) = self.topics.get_mut(topic) else { return Some(message) };
        hold.messages.push_back(message);
        None
    }

    /// Returns the topics that have messages, each with its oldest and then those that no probe has tried.
    ///
    /// The probe sends a topic's messages one at a time, for as long as [`Fault::lets_probe_go_on`] and its time allow.
    /// [`Self::conclude`] must follow for each topic.
    pub fn begin_probe(&mut self, now: Instant) -> Vec<(&str, Vec<&T>)> {
        self.topics.retain(|_, hold| !hold.messages.is_empty() || now.duration_since(hold.failed_at) < MEMORY);
        self.topics.values_mut().for_each(|hold| hold.probed = hold.messages.len());
        let waiting = self.topics.iter().filter(|(_, hold)| !hold.messages.is_empty());
        waiting.map(|(topic, hold)| (topic.as_str(), hold.offers())).collect()
    }

    /// Takes the last result that the probe from `probed_at` got for a topic. `step` counts the topic's earlier results.
    pub fn conclude(
        &mut self,
        topic: &str,
        (step, result): (usize, Result<(), Fault>),
        probed_at: Instant,
        patience: Patience,
    ) -> Finding<T> {
        let Some(hold) = self.topics.get_mut(topic) else { return Finding::Unclear(Vec::new()) };
        let place = hold.place_of(step);
        let refused = match result {
            Err(Fault::Topic) => hold.probed,
            Err(fault) if fault.lets_probe_go_on(step) => {
                hold.invalid = hold.invalid.max(place + 1);
                hold.invalid
            }
            Err(_) => return Finding::Unclear(self.release(topic)),
            Ok(()) => {
                let mut refused = self.release(topic);
                let later = refused.split_off(place + 1);
                let written = refused.remove(place);
                return Finding::Works { refused, written, later };
            }
        };
        let interval = probed_at.duration_since(hold.failed_at).min(INTERVAL_MAX);
        hold.failed_at = probed_at;
        // The topic's next error may be one with a limit, whose time must start then.
        hold.failed_for = if patience == Patience::Unlimited { Duration::ZERO } else { hold.failed_for + interval };

        let recent = self.streak.filter(|(_, at)| probed_at.duration_since(*at) < MEMORY);
        let streak = recent.map_or(Duration::ZERO, |(time, at)| time + probed_at.duration_since(at).min(INTERVAL_MAX));
        self.streak = Some((streak, probed_at));
        let waited = if patience == Patience::Shared { hold.failed_for.max(streak) } else { hold.failed_for };
        let skipped = if waited >= timers::effective(PATIENCE) { refused } else { 0 };
        hold.invalid = hold.invalid.saturating_sub(skipped);
        Finding::Fails { skipped: hold.messages.drain(..skipped).collect() }
    }

    fn release(&mut self, topic: &str) -> Vec<T> {
        self.streak = None;
        self.topics.remove(topic).map(|hold| hold.messages.into()).unwrap_or_default()
    }
}

impl<T> Hold<T> {
    /// The oldest comes first, so that a topic that works again gets its messages in order.
    fn offers(&self) -> Vec<&T> {
        (0..).map_while(|step| self.messages.get(self.place_of(step))).collect()
    }

    /// The place of the message that a probe sends at this step.
    fn place_of(&self, step: usize) -> usize {
        if step == 0 { 0 } else { self.invalid.saturating_sub(1) + step }
    }
}
