//! The subscription index: one ordered map, searched like a trie by probing for prefixes.

mod subscribers;

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use ciqadamq_core::filter_matches;

use self::subscribers::Subscribers;
use crate::{EVENT_PREFIX, Options, QoS, SessionId, ShareId};

/// The persistent sessions and the groups that match a topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// One element for each copy of the message.
    pub recipients: Vec<Recipient>,
    /// The groups.
    pub shares: Vec<ShareId>,
}

/// The same with streams in place of their subscribers. Finding it costs no more for many subscribers than for few.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Matches {
    /// The groups, and the sessions that read none of the streams.
    pub route: Route,
    /// The filters of the matching streams.
    pub streams: Vec<Box<str>>,
    /// Their subscribers, counted once for each stream.
    pub readers: usize,
    /// The named queues.
    pub queues: Vec<ShareId>,
}

/// One copy of a message.
#[derive(Debug, PartialEq, Eq)]
pub struct Recipient {
    /// The session.
    pub session: SessionId,
    /// The highest QoS of the matching subscriptions.
    pub qos: QoS,
    /// Whether any of them has Retain As Published.
    pub retain_as_published: bool,
    /// Their Subscription Identifiers.
    pub subscription_ids: Vec<u32>,
}

impl Recipient {
    pub(crate) fn new(session: SessionId, options: &Options) -> Self {
        let subscription_ids = options.id.map_or_else(Vec::new, |id| vec![id.get()]);
        Self { session, qos: options.qos, retain_as_published: options.retain_as_published, subscription_ids }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subscriber {
    Persistent(SessionId),
    Share(ShareId),
    /// Stands for all persistent subscribers of the filter.
    Stream,
    /// Counts against `$limit`, or asks for events. Its messages bypass the log.
    Clean(SessionId),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Routes {
    /// By filter. None is without subscribers.
    all: BTreeMap<Box<str>, Subscribers>,
    /// The number of filters that start with [`EVENT_PREFIX`].
    event_filters: usize,
}

impl Routes {
    pub(crate) fn insert(&mut self, filter: &str, subscriber: Subscriber, options: Options) {
        if let Some(subscribers) = self.all.get_mut(filter) {
            return subscribers.insert(subscriber, options);
        }
        self.event_filters += usize::from(filter.starts_with(EVENT_PREFIX));
        self.all.insert(filter.into(), Subscribers::of(subscriber, options));
    }

    pub(crate) fn remove(&mut self, filter: &str, subscriber: Subscriber) {
        let Some(subscribers) = self.all.get_mut(filter) else { return };
        subscribers.remove(subscriber);
        if subscribers.iter().next().is_none() {
            self.all.remove(filter);
            self.event_filters -= usize::from(filter.starts_with(EVENT_PREFIX));
        }
    }

    pub(crate) fn filters(&self) -> impl Iterator<Item = &str> {
        self.all.keys().map(|filter| &**filter)
    }

    pub(crate) fn filter_count(&self) -> usize {
        self.all.len()
    }

    /// The filters that have at least this many persistent subscribers, and no stream.
    pub(crate) fn filters_with(&self, subscribers: usize) -> Vec<Box<str>> {
        self.filters().filter(|filter| self.persistent(filter).nth(subscribers - 1).is_some()).map(Into::into).collect()
    }

    pub(crate) fn has_event_filters(&self) -> bool {
        self.event_filters > 0
    }

    /// Whether a filter may match the events with this second level.
    pub(crate) fn has_event_filter(&self, level: &str) -> bool {
        [level, "+", "#"].into_iter().any(|level| {
            let prefix = [EVENT_PREFIX, level].concat();
            let first = self.all.range::<str, _>((Included(prefix.as_str()), Unbounded)).next();
            first.is_some_and(|(filter, _)| filter.starts_with(&prefix))
        })
    }

    /// Whether any subscriber matches, clean ones included.
    pub(crate) fn has_match(&self, topic: &str) -> bool {
        let mut has_match = false;
        self.visit_matching(topic, |_, _| has_match = true);
        has_match
    }

    pub(crate) fn has_clean_match(&self, topic: &str) -> bool {
        let mut has_match = false;
        self.visit_matching(topic, |_, subscribers| {
            has_match |= subscribers.iter().any(|(subscriber, _)| matches!(subscriber, Subscriber::Clean(_)));
        });
        has_match
    }

    /// The subscribers of exactly this filter.
    pub(crate) fn of(&self, filter: &str) -> impl Iterator<Item = (Subscriber, &Options)> + use<'_> {
        self.all.get(filter).into_iter().flat_map(Subscribers::iter)
    }

    /// The persistent ones among them.
    pub(crate) fn persistent(&self, filter: &str) -> impl Iterator<Item = SessionId> + use<'_> {
        self.of(filter).map_while(|(subscriber, _)| match subscriber {
            Subscriber::Persistent(id) => Some(id),
            _ => None,
        })
    }

    /// Leaves [`Matches::readers`] at 0, and does not check whether a recipient also reads a stream.
    pub(crate) fn matches(&self, topic: &str, publisher: impl Fn() -> Option<SessionId>) -> Matches {
        let mut matches = Matches::default();
        if self.all.is_empty() {
            return matches;
        }
        let mut subscriptions = Vec::new();
        self.visit_matching(topic, |filter, subscribers| {
            for (subscriber, options) in subscribers.iter() {
                match subscriber {
                    Subscriber::Persistent(id) if options.no_local && publisher() == Some(id) => {}
                    Subscriber::Persistent(id) => subscriptions.push((id, options)),
                    Subscriber::Share(id) => matches.route.shares.push(id),
                    Subscriber::Stream => matches.streams.push(filter.into()),
                    Subscriber::Clean(_) => break,
                }
            }
        });
        matches.route.recipients = merge(subscriptions);
        matches
    }

    /// Visits the filters that match a topic. Their order decides that of a session's copies, so it must not change.
    ///
    /// Both wildcards sort before letters and digits, so the first filters with a prefix usually tell whether one follows it.
    fn visit_matching<'a>(&'a self, topic: &str, mut visit: impl FnMut(&'a str, &'a Subscribers)) {
        let mut prefix = String::with_capacity(topic.len() + 2);
        // The length of a prefix, the level that extends it, and the rest of the topic.
        let mut stack = vec![(0, None, Some(topic))];
        while let Some((len, level, rest)) = stack.pop() {
            prefix.truncate(len);
            prefix.extend(level.into_iter().flat_map(|level| [level, "/"]));
            let len = prefix.len();
            let later = self.all.range::<str, _>((Included(prefix.as_str()), Unbounded));
            let mut below = later.take_while(|(filter, _)| filter.starts_with(&prefix)).peekable();
            let mut first = below.next();
            if let Some((filter, subscribers)) = first.filter(|_| rest.is_some() && below.peek().is_none()) {
                // One comparison replaces a search at each further level.
                if filter_matches(filter, topic) {
                    visit(filter, subscribers);
                }
                continue;
            }
            // MQTT-4.7.2-1
            let allows_wildcard = !(len == 0 && topic.starts_with('$'));
            let next_byte = |filter: &str| filter.as_bytes().get(len).copied();
            let everything = match first {
                Some((filter, _)) if filter[len..] == *"#" => std::mem::replace(&mut first, below.next()),
                Some((filter, _)) if next_byte(filter) <= Some(b'#') => self.all.get_key_value(&*format!("{prefix}#")),
                _ => None,
            };
            if let Some((filter, subscribers)) = everything.filter(|_| allows_wildcard) {
                visit(filter, subscribers);
            }
            let Some(((first, _), rest)) = first.zip(rest) else { continue };
            let (level, rest) = rest.split_once('/').map_or((rest, None), |(level, rest)| (level, Some(rest)));
            let may_have_plus = allows_wildcard && level != "+" && next_byte(first) <= Some(b'+');
            for level in [level].into_iter().chain(may_have_plus.then_some("+")) {
                if rest.is_none() {
                    prefix.truncate(len);
                    prefix.push_str(level);
                    if let Some((filter, subscribers)) = self.all.get_key_value(prefix.as_str()) {
                        visit(filter, subscribers);
                    }
                }
                stack.push((len, Some(level), rest));
            }
        }
    }
}

/// Turns matching subscriptions into copies. The MQTT 5 subscriptions of one session share a copy.
pub(crate) fn merge(mut subscriptions: Vec<(SessionId, &Options)>) -> Vec<Recipient> {
    subscriptions.sort_by_key(|(id, options)| (*id, options.is_v5));
    let copies = subscriptions.chunk_by(|a, b| a.0 == b.0 && a.1.is_v5 && b.1.is_v5).map(|copy| {
        let mut recipient = Recipient::new(copy[0].0, copy[0].1);
        for (_, options) in &copy[1..] {
            recipient.qos = recipient.qos.max(options.qos);
            recipient.retain_as_published |= options.retain_as_published;
            recipient.subscription_ids.extend(options.id.map(u32::from));
        }
        recipient
    });
    copies.collect()
}

#[cfg(test)]
mod tests {
    use ciqadamq_core::is_valid_filter;

    use super::*;

    /// All paths of one to three of these levels.
    fn paths(levels: &[&str]) -> Vec<String> {
        let extend = |paths: &Vec<String>| {
            Some(paths.iter().flat_map(|path| levels.iter().map(move |level| format!("{path}/{level}"))).collect())
        };
        std::iter::successors(Some(levels.iter().map(ToString::to_string).collect()), extend)
            .take(3)
            .flatten()
            .collect()
    }

    fn visited(routes: &Routes, topic: &str) -> Vec<String> {
        let mut filters = Vec::new();
        routes.visit_matching(topic, |filter, _| filters.push(filter.to_owned()));
        filters
    }

    fn with_filters<'a>(filters: impl Iterator<Item = &'a String>) -> Routes {
        let mut routes = Routes::default();
        filters.for_each(|filter| routes.insert(filter, Subscriber::Stream, Options::default()));
        routes
    }

    /// The levels sort before, between and after the wildcards.
    #[test]
    fn the_search_finds_exactly_the_matching_filters() {
        let mut filters = paths(&["", "!", "#", "$", "+", "a"]);
        filters.retain(|filter| is_valid_filter(filter).is_ok());
        for step in 1..40 {
            let routes = with_filters(filters.iter().skip(step / 2).step_by(step));
            for topic in paths(&["", "!", "$", "a"]).iter().filter(|topic| !topic.is_empty()) {
                let mut found = visited(&routes, topic);
                found.sort();
                assert_eq!(found, Vec::from_iter(routes.filters().filter(|filter| filter_matches(filter, topic))));
            }
        }
    }

    #[test]
    fn the_order_of_filters_is_that_of_version_1() {
        let order =
            ["#", "+/#", "+/b", "+/+", "+/+/#", "+/b/#", "a/#", "a/b", "a/+", "a/+/#", "a/b/#"].map(String::from);
        assert_eq!(visited(&with_filters(order.iter()), "a/b"), order);
    }
}
