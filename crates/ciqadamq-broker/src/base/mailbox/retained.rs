//! Finds the Retained Messages of a clean session's subscription a page at a time, as the client takes them.
//!
//! A cursor stands in the session's queue in place of its messages. It skips a topic that has changed since the
//! subscription: the changes wait behind the cursor, and the client would see the latest value before the older ones.

use std::collections::BTreeSet;

use ciqadamq_core::filter_matches;
use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_session_state::{self as state, Millis, State};
use rmqtt::types::{QoS, Subscribe};

/// The most topics that a search visits while it holds the state's lock. No entry is applied meanwhile.
pub(crate) const VISITS_PER_LOCK: usize = 1000;
/// Approximate memory of a skipped topic, apart from its name.
const TOPIC_OVERHEAD: usize = 32;

pub(crate) struct Cursor {
    subscription: Subscribe,
    /// The log's last id once the subscription was in effect.
    last_id: u64,
    /// The topics that changed while the subscription was being made.
    skipped: BTreeSet<Box<str>>,
    /// The last topic that was read.
    after: Box<str>,
    is_done: bool,
}

/// A page ends at the first of these limits.
pub(crate) struct PageLimit {
    pub(crate) messages: usize,
    /// The last message may exceed this.
    pub(crate) bytes: usize,
}

impl Cursor {
    pub(crate) fn new(subscription: Subscribe, last_id: u64) -> Self {
        Self { subscription, last_id, skipped: BTreeSet::new(), after: Box::default(), is_done: false }
    }

    pub(crate) fn subscription(&self) -> &Subscribe {
        &self.subscription
    }

    /// The highest QoS of the cursor's messages.
    pub(crate) fn qos(&self) -> QoS {
        self.subscription.opts.qos()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let skipped: usize = self.skipped.iter().map(|topic| TOPIC_OVERHEAD + topic.len()).sum();
        size_of::<Self>() + self.subscription.topic_filter.len() + self.after.len() + skipped
    }

    /// Leaves out topics whose latest Retained Messages already wait behind the cursor.
    pub(crate) fn skip_topics<'a>(&mut self, topics: impl Iterator<Item = &'a str>) {
        let filter = &self.subscription.topic_filter;
        self.skipped.extend(topics.filter(|topic| filter_matches(filter, topic)).map(Box::from));
    }

    /// The next messages, in the order of their topics. A large message has a page of its own.
    ///
    /// A page ends after [`VISITS_PER_LOCK`] topics, so it can be empty although the cursor has more.
    pub(crate) fn next_page(&mut self, state: &State, now: Millis, limit: PageLimit) -> Vec<state::Delivery> {
        let mut page = Vec::<state::Delivery>::new();
        let mut bytes = 0;
        let mut last_topic = None;
        self.is_done = true;
        let visits = state.retained_visits(&self.subscription.topic_filter, &self.after, now);
        for (earlier_visits, (topic, retained)) in visits.enumerate() {
            if earlier_visits >= VISITS_PER_LOCK {
                self.is_done = false;
                break;
            }
            if let Some(delivery) = retained.map(|retained| &retained.delivery)
                && delivery.payload.0 <= self.last_id
                && !self.skipped.contains(topic)
            {
                let is_alone = page.first().is_some_and(|first| first.size.max(delivery.size) as usize > SMALL_BYTES);
                if page.len() >= limit.messages || bytes >= limit.bytes || is_alone {
                    self.is_done = false;
                    break;
                }
                bytes += delivery.size as usize;
                page.push(delivery.clone());
            }
            last_topic = Some(topic);
        }
        if let Some(topic) = last_topic {
            self.after = topic.into();
        }
        page
    }
}
