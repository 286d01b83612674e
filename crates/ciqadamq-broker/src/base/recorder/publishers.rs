//! A sample of the userids that have published lately, with the topic on which each was last denied. No I/O and no clock.
//!
//! A full sample keeps the userids with the lowest hashes. All nodes therefore choose the same ones, a userid counts
//! once in the cluster, and no amount of publishing changes its chance.

use std::collections::BTreeMap;

use ciqadamq_core::{Subject, excerpt};
use ciqadamq_session_state::Millis;
use serde::{Deserialize, Serialize};

const SAMPLE_MAX: usize = 1000;
const KEPT_FOR: Millis = 5 * 60 * 1000;
const ALLOWED_KEPT_FOR: Millis = 24 * 3600 * 1000;
const SWEEP_INTERVAL: Millis = 10_000;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublisherSample {
    /// The userids by their hashes, each with the topic of its denial.
    by_hash: BTreeMap<u32, Option<String>>,
    has_allowed_any: bool,
}

#[derive(Default)]
pub(super) struct Publishers {
    by_hash: BTreeMap<u32, Publisher>,
    swept_at: Millis,
    allowed_at: Option<Millis>,
}

#[derive(Default)]
struct Publisher {
    published_at: Millis,
    denial: Option<(String, Millis)>,
}

impl Publishers {
    pub(super) fn note(&mut self, subject: &Subject<'_>, denied_topic: Option<&str>, now: Millis) {
        if (now - self.swept_at).abs() >= SWEEP_INTERVAL {
            self.sweep(now);
        }
        let publisher = self.by_hash.entry(crc32fast::hash(subject.userid.as_bytes())).or_default();
        publisher.published_at = now;
        match denied_topic {
            Some(topic) => publisher.denial = Some((template(topic, subject), now)),
            None => self.allowed_at = Some(now),
        }
        if self.by_hash.len() > SAMPLE_MAX {
            self.by_hash.pop_last();
        }
    }

    pub(super) fn presume_allowed(&mut self, now: Millis) {
        self.allowed_at = Some(now);
    }

    pub(super) fn forget_denials(&mut self) {
        self.by_hash.retain(|_, publisher| publisher.denial.is_none());
    }

    pub(super) fn sample(&mut self, now: Millis) -> PublisherSample {
        self.sweep(now);
        let topic = |publisher: &Publisher| publisher.denial.as_ref().map(|(topic, _)| topic.clone());
        PublisherSample {
            by_hash: self.by_hash.iter().map(|(hash, publisher)| (*hash, topic(publisher))).collect(),
            has_allowed_any: self.allowed_at.is_some_and(|at| (now - at).abs() <= ALLOWED_KEPT_FOR),
        }
    }

    /// A record also ends if the clock was set back by that much.
    fn sweep(&mut self, now: Millis) {
        let is_recent = |at: Millis| (now - at).abs() <= KEPT_FOR;
        self.by_hash.retain(|_, publisher| {
            publisher.denial.take_if(|(_, at)| !is_recent(*at));
            is_recent(publisher.published_at)
        });
        self.swept_at = now;
    }
}

impl PublisherSample {
    /// Adds the sample of another node.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        for (hash, topic) in other.by_hash {
            let own = self.by_hash.entry(hash).or_default();
            *own = own.take().or(topic);
        }
        Self {
            by_hash: self.by_hash.into_iter().take(SAMPLE_MAX).collect(),
            has_allowed_any: self.has_allowed_any || other.has_allowed_any,
        }
    }

    /// Whether the ACL has allowed a user's message in the last day.
    pub(crate) fn has_allowed_any(&self) -> bool {
        self.has_allowed_any
    }

    pub(crate) fn userids(&self) -> usize {
        self.by_hash.len()
    }

    /// Whether further userids may have published.
    pub(crate) fn is_full(&self) -> bool {
        self.by_hash.len() == SAMPLE_MAX
    }

    /// One topic for each denied userid.
    pub(crate) fn denied_topics(&self) -> Vec<&str> {
        self.by_hash.values().flatten().map(String::as_str).collect()
    }
}

/// The start of the topic, with the placeholders of `acl.publish_topics` for the publisher's own names.
fn template(topic: &str, subject: &Subject<'_>) -> String {
    let names = [(subject.userid, "{userid}"), (subject.username, "{username}"), (subject.client_id, "{clientid}")];
    let mut text = String::new();
    for level in topic.split('/') {
        let own = names.iter().find(|(name, _)| *name == level && !level.is_empty());
        text += own.map_or(excerpt(level), |(_, placeholder)| placeholder);
        if excerpt(&text).len() < text.len() {
            return excerpt(&text).into();
        }
        text.push('/');
    }
    text.pop();
    text
}

#[cfg(test)]
mod tests;
