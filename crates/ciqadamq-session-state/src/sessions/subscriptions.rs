//! The subscriptions of one session, sorted by key.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::collections::Exact;
use crate::{Options, Subscription, SubscriptionKey};

/// A list of up to this many subscriptions has no spare capacity. Most sessions have so few.
const EXACT_LEN_MAX: usize = 8;
/// A change to a list moves half of it, so a session with more subscriptions keeps them in a tree.
const LIST_LEN_MAX: usize = 1024;

/// The subscriptions of one session, sorted by key. The encoding is that of a `Vec`.
#[derive(Clone)]
pub struct Subscriptions(Layout);

#[derive(Clone)]
enum Layout {
    List(Vec<Subscription>),
    #[expect(clippy::box_collection, reason = "without the box, each session would take eight more bytes")]
    Tree(Box<BTreeSet<ByKey>>),
}

#[derive(Clone)]
struct ByKey(Subscription);

impl Subscriptions {
    /// Their number.
    pub fn len(&self) -> usize {
        match &self.0 {
            Layout::List(list) => list.len(),
            Layout::Tree(tree) => tree.len(),
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The options of the subscription with this key.
    pub fn get(&self, key: &SubscriptionKey) -> Option<&Options> {
        match &self.0 {
            Layout::List(list) => find(list, key).ok().map(|at| &list[at].options),
            Layout::Tree(tree) => tree.get(key).map(|found| &found.0.options),
        }
    }

    /// The subscription with the highest key.
    pub fn last(&self) -> Option<&Subscription> {
        match &self.0 {
            Layout::List(list) => list.last(),
            Layout::Tree(tree) => tree.last().map(|last| &last.0),
        }
    }

    /// All of them, in the order of their keys.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Subscription> {
        let (list, tree) = match &self.0 {
            Layout::List(list) => (list.as_slice(), None),
            Layout::Tree(tree) => (&[][..], Some(&**tree)),
        };
        Exact::new(list.iter().chain(tree.into_iter().flatten().map(|one| &one.0)), self.len())
    }

    /// A copy of all of them, in the order of their keys.
    pub fn to_vec(&self) -> Vec<Subscription> {
        self.iter().cloned().collect()
    }

    /// Adds a subscription, or replaces its options. Returns whether it is new.
    pub(super) fn insert(&mut self, subscription: &Subscription) -> bool {
        let list = match &mut self.0 {
            Layout::List(list) => list,
            Layout::Tree(tree) => return tree.replace(ByKey(subscription.clone())).is_none(),
        };
        let at = match find(list, &subscription.key) {
            Ok(at) => {
                list[at].options = subscription.options;
                return false;
            }
            Err(at) => at,
        };
        if list.len() < EXACT_LEN_MAX {
            list.reserve_exact(1);
        }
        list.insert(at, subscription.clone());
        *self = Self::of_sorted(std::mem::take(list));
        true
    }

    /// Returns whether the subscription existed.
    pub(super) fn remove(&mut self, key: &SubscriptionKey) -> bool {
        match &mut self.0 {
            Layout::List(list) => find(list, key).map(|at| list.remove(at)).is_ok(),
            Layout::Tree(tree) => tree.remove(key),
        }
    }

    fn of_sorted(list: Vec<Subscription>) -> Self {
        if list.len() <= LIST_LEN_MAX {
            Self(Layout::List(list))
        } else {
            Self(Layout::Tree(Box::new(list.into_iter().map(ByKey).collect())))
        }
    }
}

fn find(list: &[Subscription], key: &SubscriptionKey) -> Result<usize, usize> {
    list.binary_search_by(|subscription| subscription.key.cmp(key))
}

impl Default for Subscriptions {
    fn default() -> Self {
        Self(Layout::List(Vec::new()))
    }
}

/// Equal subscriptions can have different layouts, because a tree that shrinks stays a tree.
impl PartialEq for Subscriptions {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Subscriptions {}

impl fmt::Debug for Subscriptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Serialize for Subscriptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Subscriptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::of_sorted)
    }
}

impl Borrow<SubscriptionKey> for ByKey {
    fn borrow(&self) -> &SubscriptionKey {
        &self.0.key
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for ByKey {}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key.cmp(&other.0.key)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    #[test]
    fn many_subscriptions_move_to_a_tree_and_behave_as_a_sorted_list() {
        let mut random = SmallRng::seed_from_u64(0);
        let mut all = Subscriptions::default();
        let mut model = BTreeMap::new();
        for step in 0..10_000 {
            let filter = random.random_range(0..2 * LIST_LEN_MAX).to_string().into();
            let key = SubscriptionKey { filter, share: random.random_bool(0.1).then(|| "g".into()) };
            assert_eq!(all.get(&key), model.get(&key));
            if random.random_ratio(if step < 4000 { 9 } else { 1 }, 10) {
                let options = Options { no_local: random.random(), ..Options::default() };
                assert_eq!(
                    all.insert(&Subscription { key: key.clone(), options }),
                    model.insert(key, options).is_none()
                );
            } else {
                assert_eq!(all.remove(&key), model.remove(&key).is_some());
            }
            assert_eq!((all.len(), all.last().map(|last| &last.key)), (model.len(), model.keys().next_back()));
            assert!(matches!(all.0, Layout::Tree(_)) || all.len() <= LIST_LEN_MAX);
            if step % 500 == 0 {
                let list =
                    Vec::from_iter(model.clone().into_iter().map(|(key, options)| Subscription { key, options }));
                let bytes = postcard::to_stdvec(&list).unwrap();
                assert_eq!(postcard::to_stdvec(&all).unwrap(), bytes);
                assert_eq!(postcard::from_bytes::<Subscriptions>(&bytes).unwrap(), all);
            }
        }
        assert!(matches!(all.0, Layout::Tree(_)) && all.len() < LIST_LEN_MAX);
    }
}
