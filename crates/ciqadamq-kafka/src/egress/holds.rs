//! The messages of Kafka topics that fail, in an entry that has several topics.
//!
//! Kafka gives the same errors for a topic that does not exist and for one that a restarted server has yet to load. Only time
//! tells them apart. A topic that fails is therefore *held*: its messages wait here in their order, and those of the other
//! topics go on. A *probe* offers Kafka the oldest message of each held topic. Messages are skipped only if the probes of
//! their topic have failed for 30 s, and one has failed since they arrived.
//!
//! Held messages take room in the queue's window. If ever new topics fail, they would fill it, and starve the working topics.
//! So while the window is crowded, a topic that has never worked here takes over the time for which the others have failed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// How long a topic fails before its messages are skipped. librdkafka gives a new topic as long to become known.
const PATIENCE: Duration = Duration::from_secs(30);
/// At most this much of the time between two failures counts, because Kafka may have been down meanwhile.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// A topic without messages is not probed, and its failures are forgotten after this time.
const MEMORY: Duration = Duration::from_secs(10);
/// The most working topics that are remembered. Beyond it, every topic gets its own time.
const WORKING_MAX: usize = 100_000;

/// Its size is limited by the queue's consumer, which hands out only so many unacknowledged messages.
pub struct Holds<T> {
    topics: BTreeMap<String, Hold<T>>,
    /// The topics that have taken a record.
    working: BTreeSet<String>,
    /// For how long some topic has failed without any recovering, and when one last failed.
    streak: Option<(Duration, Instant)>,
}

struct Hold<T> {
    messages: VecDeque<T>,
    /// The number of messages that waited when the current probe began.
    probed: usize,
    failed_for: Duration,
    failed_at: Instant,
}

impl<T> Default for Holds<T> {
    fn default() -> Self {
        Self { topics: BTreeMap::new(), working: BTreeSet::new(), streak: None }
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

    /// Notes that a topic has taken a record.
    pub fn note_working(&mut self, topic: String) {
        if self.working.len() < WORKING_MAX {
            self.working.insert(topic);
        }
    }

    /// Holds a topic that has just failed.
    pub fn begin(&mut self, topic: String, now: Instant) {
        let hold = Hold { messages: VecDeque::new(), probed: 0, failed_for: Duration::ZERO, failed_at: now };
        self.topics.entry(topic).or_insert(hold);
    }

    /// Adds a message behind the others of its topic. Returns the message if that topic is not held.
    pub fn offer(&mut self, topic: &str, message: T) -> Option<T> {
        let Some(hold) = self.topics.get_mut(topic) else { return Some(message) };
        hold.messages.push_back(message);
        None
    }

    /// Returns the topics that have messages, each with its oldest. [`Self::fail`] or [`Self::release`] must follow for each.
    pub fn begin_probe(&mut self, now: Instant) -> Vec<(&str, &T)> {
        self.topics.retain(|_, hold| !hold.messages.is_empty() || now.duration_since(hold.failed_at) < MEMORY);
        self.topics.values_mut().for_each(|hold| hold.probed = hold.messages.len());
        self.topics.iter().filter_map(|(topic, hold)| Some((topic.as_str(), hold.messages.front()?))).collect()
    }

    /// Notes that Kafka has refused a topic in the probe that began at `probed_at`. Returns the messages to skip.
    pub fn fail(&mut self, topic: &str, probed_at: Instant, is_crowded: bool) -> Vec<T> {
        let Some(hold) = self.topics.get_mut(topic) else { return Vec::new() };
        hold.failed_for += probed_at.duration_since(hold.failed_at).min(INTERVAL_MAX);
        hold.failed_at = probed_at;
        let probed = std::mem::take(&mut hold.probed);

        let recent = self.streak.filter(|(_, at)| probed_at.duration_since(*at) < MEMORY);
        let streak = recent.map_or(Duration::ZERO, |(time, at)| time + probed_at.duration_since(at).min(INTERVAL_MAX));
        self.streak = Some((streak, probed_at));
        let has_never_worked = self.working.len() < WORKING_MAX && !self.working.contains(topic);
        let is_hopeless = hold.failed_for >= PATIENCE || is_crowded && has_never_worked && streak >= PATIENCE;
        if is_hopeless { hold.messages.drain(..probed).collect() } else { Vec::new() }
    }

    /// Forgets a topic's failures after any other result of a probe, also after none. Returns its messages, oldest first.
    pub fn release(&mut self, topic: &str) -> VecDeque<T> {
        self.streak = None;
        self.topics.remove(topic).map(|hold| hold.messages).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Holds the topic `t`, on a clock in seconds.
    struct Story {
        holds: Holds<char>,
        start: Instant,
    }

    impl Story {
        fn new(messages: &str) -> Self {
            let mut story = Self { holds: Holds::default(), start: Instant::now() };
            story.hold(0, messages);
            story
        }

        fn at(&self, secs: u64) -> Instant {
            self.start + Duration::from_secs(secs)
        }

        fn hold(&mut self, secs: u64, messages: &str) {
            self.holds.begin("t".into(), self.at(secs));
            messages.chars().for_each(|message| assert_eq!(self.holds.offer("t", message), None));
        }

        /// Returns the messages that failed probes at these times skip.
        fn fail(&mut self, times: impl IntoIterator<Item = u64>) -> String {
            let mut skipped = String::new();
            for secs in times {
                assert_eq!(self.holds.begin_probe(self.at(secs)).len(), 1);
                skipped.extend(self.holds.fail("t", self.at(secs), false));
            }
            skipped
        }
    }

    #[test]
    fn messages_are_skipped_after_thirty_seconds_of_failures() {
        let mut story = Story::new("ab");
        assert_eq!(story.holds.offer("other", 'x'), Some('x'));
        assert_eq!(story.fail(1..30), "");
        assert_eq!(story.fail([30]), "ab");
    }

    #[test]
    fn a_day_between_two_failures_skips_nothing() {
        assert_eq!(Story::new("ab").fail([1, 2, 3, 86_400, 86_401, 86_402, 86_403]), "");
    }

    #[test]
    fn a_release_returns_the_messages_in_order_and_restarts_the_time() {
        let mut story = Story::new("ab");
        story.fail(1..30);
        assert_eq!(story.holds.release("t"), ['a', 'b']);
        story.hold(30, "ab");
        assert_eq!(story.fail(31..60), "");
    }

    #[test]
    fn a_later_message_is_skipped_only_by_a_probe_that_began_after_it() {
        let mut story = Story::new("a");
        story.fail(1..30);
        assert_eq!(story.holds.begin_probe(story.at(30)), [("t", &'a')]);
        story.holds.offer("t", 'b');
        assert_eq!(story.holds.fail("t", story.at(30), false), ['a']);
        assert_eq!(story.fail([31]), "b");
    }

    #[test]
    fn a_crowded_window_cuts_the_wait_only_for_a_topic_that_has_never_worked_after_others_have_long_failed() {
        let is_skipped = |failing_secs: u64, is_crowded: bool, has_worked: bool| {
            let mut story = Story::new("a");
            story.fail(1..=failing_secs);
            let now = story.at(failing_secs + 1);
            story.holds.note_working(if has_worked { "new" } else { "other" }.into());
            story.holds.begin("new".into(), now);
            story.holds.offer("new", 'n');
            story.holds.begin_probe(now);
            story.holds.fail("new", now, is_crowded) == ['n']
        };
        assert!(is_skipped(30, true, false));
        assert!(!is_skipped(20, true, false) && !is_skipped(30, false, false) && !is_skipped(30, true, true));
    }

    #[test]
    fn a_topic_without_messages_is_forgotten() {
        let mut story = Story::new("a");
        story.fail(1..=30);
        assert!(story.holds.begin_probe(story.at(39)).is_empty() && !story.holds.is_empty());
        assert!(story.holds.begin_probe(story.at(40)).is_empty() && story.holds.is_empty());
    }
}
