//! Invalidates the cached Topic Names that a new Topic Filter may match, without visiting them.
//!
//! A filter's *anchor* is its levels before the first wildcard, after skipping one leading `+`. The anchor of
//! `chat/u1/#` is `chat/u1`, and that of `+/u1/#` is `u1`. Every Topic Name that the filter matches has those levels in
//! the same position.
//!
//! A Topic Name therefore depends on few anchors. For `chat/u1/m` they are `chat`, `chat/u1`, `chat/u1/m`, `u1`,
//! `u1/m`, and the one for filters without an anchor. Each anchor has a counter, which a new filter increments. While
//! the sum of a name's counters is unchanged, no new filter can match the name.

use std::sync::atomic::{AtomicU64, Ordering};

use ahash::RandomState;

/// The number of counters. A hash collision between anchors can cause an extra search, but never loses a message.
const NUMBERS: usize = 16_384;
/// The maximum levels in an anchor, so that a long Topic Name depends on few counters.
const LEVELS_MAX: usize = 8;
/// The index of the counter for filters without an anchor, such as `#` and `+/+/x`.
const ANYWHERE: u32 = 0;

pub(crate) struct Epochs {
    numbers: Box<[AtomicU64]>,
    hasher: RandomState,
}

impl Epochs {
    pub(crate) fn new() -> Self {
        Self { numbers: (0..NUMBERS).map(|_| AtomicU64::new(0)).collect(), hasher: RandomState::new() }
    }

    /// Invalidates the cache entries that `filter` may match. Call it after the filter is in the tree.
    pub(crate) fn added(&self, filter: &str) {
        let number = self.anchor_of(filter);
        // Release ordering: a thread that sees the new count also finds the filter in the tree.
        self.numbers[number as usize].fetch_add(1, Ordering::Release);
    }

    /// The sum of the counters at `anchors`. Read it before searching the tree.
    pub(crate) fn sum(&self, anchors: &[u32]) -> u64 {
        let number = |anchor: &u32| self.numbers[*anchor as usize].load(Ordering::Acquire);
        anchors.iter().map(number).fold(0, u64::wrapping_add)
    }

    /// The index of the counter that a Topic Filter increments.
    fn anchor_of(&self, filter: &str) -> u32 {
        let is_wildcard = |level: &str| level == "+" || level == "#";
        let (start, rest) = match filter.strip_prefix("+/") {
            Some(rest) => (1, rest),
            None => (0, filter),
        };
        let mut end = None;
        let mut at = 0;
        for level in rest.split('/').take(LEVELS_MAX) {
            if is_wildcard(level) {
                break;
            }
            at += level.len();
            end = Some(at);
            at += 1;
        }
        end.map_or(ANYWHERE, |end| self.number(start, &rest[..end]))
    }

    /// The indexes of the counters that a Topic Name depends on: at most 17, unordered, and possibly repeated.
    pub(crate) fn anchors_of(&self, topic: &str) -> Box<[u32]> {
        let mut anchors = Vec::with_capacity(2 * topic.split('/').take(LEVELS_MAX + 1).count() + 1);
        anchors.push(ANYWHERE);
        self.prefixes(0, topic, &mut anchors);
        if let Some((_, rest)) = topic.split_once('/') {
            self.prefixes(1, rest, &mut anchors);
        }
        anchors.into()
    }

    fn prefixes(&self, start: u8, levels: &str, anchors: &mut Vec<u32>) {
        let ends = levels.match_indices('/').map(|(at, _)| at).chain([levels.len()]);
        anchors.extend(ends.take(LEVELS_MAX).map(|end| self.number(start, &levels[..end])));
    }

    fn number(&self, start: u8, levels: &str) -> u32 {
        (self.hasher.hash_one((start, levels)) % (NUMBERS as u64 - 1)) as u32 + 1
    }
}

#[cfg(test)]
mod tests {
    use std::str::FromStr;

    use proptest::prelude::*;
    use rmqtt::types::Topic;

    use super::*;

    fn level() -> impl Strategy<Value = &'static str> {
        prop::sample::select(vec!["", "a", "b", "u1", "chat"])
    }

    fn filter() -> impl Strategy<Value = String> {
        let level = prop_oneof![3 => level(), 1 => Just("+")];
        (prop::collection::vec(level, 0..11), any::<bool>()).prop_map(|(mut levels, all)| {
            if all || levels.is_empty() {
                levels.push("#");
            }
            levels.join("/")
        })
    }

    proptest! {
        #[test]
        fn a_filter_changes_the_sum_of_each_topic_it_matches(
            filter in filter(), topic in prop::collection::vec(level(), 1..11).prop_map(|levels| levels.join("/")),
        ) {
            let epochs = Epochs::new();
            let anchors = epochs.anchors_of(&topic);
            let before = epochs.sum(&anchors);
            epochs.added(&filter);
            if Topic::from_str(&filter).unwrap().matches_str(&topic) {
                prop_assert_ne!(epochs.sum(&anchors), before);
            }
        }
    }

    #[test]
    fn filters_of_other_users_do_not_invalidate_a_topic() {
        let epochs = Epochs::new();
        let anchors = epochs.anchors_of("chat/alice/m/all");
        let untouched = |filter: &str| {
            let before = epochs.sum(&anchors);
            epochs.added(filter);
            epochs.sum(&anchors) == before
        };
        // The hash is seeded randomly and anchors may collide, so allow a few invalidations.
        let bobs: Vec<_> = (0..100).flat_map(|n| [format!("chat/bob{n}/m/all"), format!("+/bob{n}/#")]).collect();
        assert!(bobs.iter().filter(|filter| untouched(filter)).count() > 190);
        for hers in ["chat/alice/m/all", "chat/alice/#", "+/alice/#", "chat/+/m/all", "+/+/m/all", "#"] {
            assert!(!untouched(hers), "{hers}");
        }
    }

    #[test]
    fn a_topic_of_many_levels_depends_on_few_counters() {
        let epochs = Epochs::new();
        assert_eq!(epochs.anchors_of("a").len(), 2);
        assert_eq!(epochs.anchors_of("chat/u1/m/all").len(), 8);
        assert_eq!(epochs.anchors_of(&"/".repeat(5000)).len(), 17);
    }
}
