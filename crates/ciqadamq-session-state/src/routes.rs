//! The subscription index: the subscribers of each filter, and a trie that finds the filters of a topic.

mod estimator;
mod subscribers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use ciqadamq_core::filter_matches;
use hashbrown::HashTable;

use self::estimator::Path;
pub use self::estimator::{Estimate, Estimator};
use self::subscribers::Subscribers;
use crate::collections::subtract;
use crate::{EVENT_PREFIX, Options, QoS, Session, SessionId, ShareId};

/// The persistent sessions and the groups that match a topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// One element for each copy of the message.
    pub recipients: Vec<Recipient>,
    /// The groups.
    pub shares: Vec<ShareId>,
}

/// A [`Route`] with streams in place of their subscribers. Finding it costs no more for many subscribers than for few.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Matches {
    /// The groups, and the sessions that read none of the streams.
    pub route: Route,
    /// The filters of the matching streams.
    pub streams: Vec<Box<str>>,
    /// The subscribers of those streams, counted once for each stream.
    pub readers: usize,
    /// The named queues.
    pub queues: Vec<ShareId>,
    /// Whether a subscription of a clean session matches. The state knows only those that ask for events or have a limit.
    pub has_clean_subscribers: bool,
}

impl Matches {
    /// The number of recipients.
    pub(crate) fn count(&self) -> usize {
        self.route.recipients.len() + self.route.shares.len() + self.readers + self.queues.len()
    }

    /// Takes out these groups, named queues and input queues.
    pub(crate) fn remove_queues(&mut self, ids: &BTreeSet<ShareId>) {
        self.queues.retain(|id| !ids.contains(id));
        self.route.shares.retain(|id| !ids.contains(id));
        self.route.recipients.retain(|recipient| !ids.contains(&recipient.session.as_queue()));
    }

    /// The number of queues and streams that would hold the message.
    pub(crate) fn copies(&self) -> usize {
        self.route.recipients.len() + self.route.shares.len() + self.streams.len() + self.queues.len()
    }
}

/// One copy of a message.
#[derive(Debug, PartialEq, Eq)]
pub struct Recipient {
    /// The session.
    pub session: SessionId,
    /// The highest QoS of the matching subscriptions.
    pub qos: QoS,
    /// Whether any of the matching subscriptions has Retain As Published.
    pub retain_as_published: bool,
    /// The Subscription Identifiers of the matching subscriptions.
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
    /// A clean session whose subscription counts against `$limit`, or asks for events. Its messages bypass the log.
    Clean(SessionId),
}

impl Subscriber {
    /// A group's members are counted apart from it.
    fn estimate(self, options: &Options) -> Estimate {
        match self {
            Self::Persistent(_) => {
                let is_durable = options.qos != QoS::AtMostOnce && !options.no_local;
                Estimate { unshared: 1, durable: is_durable.into(), ..Estimate::default() }
            }
            Self::Stream => Estimate { streams: 1, ..Estimate::default() },
            Self::Share(_) => Estimate { groups: 1, ..Estimate::default() },
            Self::Clean(_) => Estimate::default(),
        }
    }
}

/// What a member of a group means for the durability of its messages. It cannot change while a session lasts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberKind {
    Persistent,
    CleanWorker,
    CleanUser,
}

impl MemberKind {
    pub(crate) fn of(session: &Session) -> Self {
        match (session.is_persistent, session.is_trusted()) {
            (true, _) => Self::Persistent,
            (false, true) => Self::CleanWorker,
            (false, false) => Self::CleanUser,
        }
    }

    fn estimate(self) -> Estimate {
        let (durable, clean_workers) = ((self == Self::Persistent).into(), (self == Self::CleanWorker).into());
        Estimate { shared: 1, durable, clean_workers, ..Estimate::default() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Routes {
    /// Every filter has a subscriber. The order differs between replicas.
    all: HashTable<Filter>,
    estimator: Estimator,
    /// The number of filters that start with [`EVENT_PREFIX`], by their second level.
    event_filters: BTreeMap<Box<str>, usize>,
}

#[derive(Debug, PartialEq, Eq)]
struct Filter {
    path: Path,
    text: Box<str>,
    subscribers: Subscribers,
}

impl PartialEq for Routes {
    fn eq(&self, other: &Self) -> bool {
        self.all.len() == other.all.len()
            && self.all.iter().all(|filter| other.get(&filter.text) == Some(filter))
            && self.estimator.has_same_content(&other.estimator)
            && self.event_filters == other.event_filters
    }
}

impl Eq for Routes {}

impl Routes {
    pub(crate) fn estimator(&self) -> &Estimator {
        &self.estimator
    }

    pub(crate) fn insert(&mut self, filter: &str, subscriber: Subscriber, options: Options) {
        let path = Path::of(filter);
        let mut trie = self.estimator.write();
        let mut replaced = None;
        if let Some(Filter { subscribers, .. }) = self.all.find_mut(path.0, |known| *known.text == *filter) {
            replaced = subscribers.get(subscriber).map(|options| subscriber.estimate(options));
            subscribers.insert(subscriber, options);
        } else {
            let new = Filter { path, text: filter.into(), subscribers: Subscribers::of(subscriber, options) };
            self.all.insert_unique(path.0, new, |known| known.path.0);
            trie.change_branches(filter, |count| *count += 1);
            event_level(filter).inspect(|level| *self.event_filters.entry((*level).into()).or_default() += 1);
        }
        trie.change_estimate(path, replaced.unwrap_or_default(), subscriber.estimate(&options));
    }

    pub(crate) fn remove(&mut self, filter: &str, subscriber: Subscriber) {
        let path = Path::of(filter);
        let Ok(mut entry) = self.all.find_entry(path.0, |known| *known.text == *filter) else { return };
        let subscribers = &mut entry.get_mut().subscribers;
        let Some(options) = subscribers.get(subscriber) else { return };
        let mut trie = self.estimator.write();
        trie.change_estimate(path, subscriber.estimate(options), Estimate::default());
        subscribers.remove(subscriber);
        if subscribers.iter().next().is_some() {
            return;
        }
        entry.remove();
        trie.change_branches(filter, |count| *count -= 1);
        if let Some(level) = event_level(filter) {
            subtract(&mut self.event_filters, level, 1);
        }
    }

    /// Counts a new member of a group with this filter.
    pub(crate) fn add_member(&mut self, filter: &str, member: MemberKind) {
        self.estimator.write().change_estimate(Path::of(filter), Estimate::default(), member.estimate());
    }

    pub(crate) fn remove_member(&mut self, filter: &str, member: MemberKind) {
        self.estimator.write().change_estimate(Path::of(filter), member.estimate(), Estimate::default());
    }

    /// All filters, sorted.
    pub(crate) fn filters(&self) -> impl Iterator<Item = &str> {
        let mut filters: Vec<_> = self.all.iter().map(|filter| &*filter.text).collect();
        filters.sort_unstable();
        filters.into_iter()
    }

    pub(crate) fn filter_count(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn has_event_filters(&self) -> bool {
        !self.event_filters.is_empty()
    }

    /// Whether a filter may match the events with this second level.
    pub(crate) fn has_event_filter(&self, level: &str) -> bool {
        [level, "+", "#"].into_iter().any(|level| {
            let first = self.event_filters.range::<str, _>((Included(level), Unbounded)).next();
            first.is_some_and(|(known, _)| known.starts_with(level))
        })
    }

    /// Whether any subscriber matches, clean ones included.
    pub(crate) fn has_match(&self, topic: &str) -> bool {
        let mut has_match = false;
        self.visit_matching(topic, |_, _| has_match = true);
        has_match
    }

    /// The subscribers of exactly this filter.
    pub(crate) fn of(&self, filter: &str) -> impl Iterator<Item = (Subscriber, &Options)> + use<'_> {
        self.get(filter).into_iter().flat_map(|filter| filter.subscribers.iter())
    }

    /// The persistent subscribers of exactly this filter.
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
                    Subscriber::Clean(_) => {
                        matches.has_clean_subscribers = true;
                        break;
                    }
                }
            }
        });
        matches.route.recipients = merge(subscriptions);
        matches
    }

    fn get(&self, filter: &str) -> Option<&Filter> {
        self.all.find(Path::of(filter).0, |known| *known.text == *filter)
    }

    /// Visits the filters that match a topic, in the order of [`ranks`]. No hash affects the result.
    fn visit_matching<'a>(&'a self, topic: &str, mut visit: impl FnMut(&'a str, &'a Subscribers)) {
        // Most topics match one filter, which needs no list.
        let mut last = None;
        let mut others = Vec::new();
        self.estimator.read().search(topic, |path| {
            for filter in self.all.iter_hash(path.0) {
                if filter.path == path && filter_matches(&filter.text, topic) {
                    others.extend(last.replace(filter));
                }
            }
        });
        if !others.is_empty() {
            others.extend(last.take());
            others.sort_unstable_by(|a, b| ranks(&a.text).cmp(ranks(&b.text)));
            others.dedup_by(|a, b| std::ptr::eq(*a, *b));
        }
        others.into_iter().chain(last).for_each(|filter| visit(&filter.text, &filter.subscribers));
    }
}

/// Orders the filters that match one topic. That decides the order of a session's copies, so it must not change.
fn ranks(filter: &str) -> impl Iterator<Item = u8> {
    let mut levels = filter.as_bytes().split(|byte| *byte == b'/').peekable();
    std::iter::from_fn(move || {
        let level = levels.next()?;
        let is_last = levels.peek().is_none();
        Some(match level {
            b"#" => 0,
            b"+" if is_last => 2,
            b"+" => 3,
            _ if is_last => 1,
            _ => 4,
        })
    })
}

/// The second level of a filter that starts with [`EVENT_PREFIX`].
fn event_level(filter: &str) -> Option<&str> {
    filter.strip_prefix(EVENT_PREFIX)?.split('/').next()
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
