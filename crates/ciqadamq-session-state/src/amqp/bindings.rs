//! The index of a topic exchange's binding keys: a trie of their words.
//!
//! A search visits each node at most once, with all the positions in the routing key at which that node can stand.

mod positions;

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};

use self::positions::Positions;
use crate::ShareId;
use crate::collections::subtract;

/// `D` is the destination of a binding.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Bindings<D = ShareId> {
    root: Word<D>,
    len: usize,
}

#[derive(Debug, PartialEq, Eq)]
struct Word<D> {
    /// A tree allocates room for eleven values, and most words have one successor.
    next: BTreeMap<Box<str>, Box<Word<D>>>,
    /// The destinations whose keys end here, with the number of those keys.
    ends: BTreeMap<D, u32>,
}

/// The search for one routing key.
struct Search<'a, D> {
    words: Vec<&'a str>,
    /// The positions of each word. Only a search that passes a `#` needs them.
    occurrences: OnceCell<HashMap<&'a str, Positions>>,
    found: Vec<D>,
}

impl<D> Default for Bindings<D> {
    fn default() -> Self {
        Self { root: Word::default(), len: 0 }
    }
}

impl<D> Default for Word<D> {
    fn default() -> Self {
        Self { next: BTreeMap::new(), ends: BTreeMap::new() }
    }
}

impl<D: Ord + Clone> Bindings<D> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn has_first_word(&self, word: &str) -> bool {
        self.root.next.contains_key(word)
    }

    /// Whether a key starts with the word `first`, and may match `second` after it.
    pub(crate) fn may_start_with(&self, first: &str, second: &str) -> bool {
        self.root
            .next
            .get(first)
            .is_some_and(|word| [second, "*", "#"].iter().any(|next| word.next.contains_key(*next)))
    }

    /// A destination may have a key several times.
    pub(crate) fn insert(&mut self, key: &str, destination: D) {
        let mut last = &mut self.root;
        for word in normalize(key) {
            last = last.next.entry(word.into()).or_default();
        }
        *last.ends.entry(destination).or_default() += 1;
        self.len += 1;
    }

    pub(crate) fn remove(&mut self, key: &str, destination: D) {
        self.len -= usize::from(self.root.remove(&normalize(key), destination));
    }

    /// The destinations with a key that matches these words, in order and each once.
    ///
    /// As in MQTT, a wildcard does not match a first word that starts with `$`.
    pub(crate) fn matching<'a>(&self, words: impl Iterator<Item = &'a str>) -> Vec<D> {
        if self.len == 0 {
            return Vec::new();
        }
        let mut words = words.peekable();
        let first = match words.next_if(|word| word.starts_with('$')) {
            Some(word) => self.root.next.get(word).map(Box::as_ref),
            None => Some(&self.root),
        };
        first.map_or_else(Vec::new, |first| first.search(words.collect()))
    }

    /// Like [`Self::matching`], for a routing key, from version 4 on. The empty key has no word, so `*` does not match
    /// it.
    ///
    /// The rule for `$` holds only in the MQTT exchange.
    pub(crate) fn matching_key(&self, key: &str, is_mqtt: bool) -> Vec<D> {
        if key.is_empty() {
            let mut found = self.root.search(Vec::new());
            found.extend(self.root.next.get("").into_iter().flat_map(|word| word.ends.keys().cloned()));
            return sorted(found);
        }
        if is_mqtt { self.matching(key.split('.')) } else { self.root.search(key.split('.').collect()) }
    }
}

impl<D: Ord + Clone> Word<D> {
    fn search(&self, words: Vec<&str>) -> Vec<D> {
        let mut search = Search { words, occurrences: OnceCell::new(), found: Vec::new() };
        search.visit(self, &Positions::only(0));
        sorted(search.found)
    }

    fn remove(&mut self, words: &[&str], destination: D) -> bool {
        let Some((word, rest)) = words.split_first() else { return subtract(&mut self.ends, &destination, 1) };
        let Some(next) = self.next.get_mut(*word) else { return false };
        let existed = next.remove(rest, destination);
        if next.next.is_empty() && next.ends.is_empty() {
            self.next.remove(*word);
        }
        existed
    }
}

impl<'a, D: Clone> Search<'a, D> {
    /// `reached` has the numbers of words that the path to `at` can have matched. A key's length limits the recursion.
    fn visit(&mut self, at: &Word<D>, reached: &Positions) {
        let end = self.words.len();
        let Some(first) = reached.first() else { return };
        if reached.contains(end) {
            self.found.extend(at.ends.keys().cloned());
        }
        if let Some(next) = at.next.get("#") {
            self.visit(next, &Positions::between(first, end));
        }
        if let Some(next) = at.next.get("*") {
            self.visit(next, &reached.advance(end));
        }
        if reached.len() == 1 {
            if let Some(next) =
                self.words.get(first).filter(|word| is_literal(word)).and_then(|word| at.next.get(*word))
            {
                self.visit(next, &Positions::only(first + 1));
            }
            return;
        }
        for (next, matched) in self.literal_steps(at, reached) {
            self.visit(next, &matched.advance(end));
        }
    }

    /// The literal words after `at` that occur in the routing key, each with the reached positions at which it does.
    fn literal_steps<'w>(&self, at: &'w Word<D>, reached: &Positions) -> Vec<(&'w Word<D>, Positions)> {
        if at.next.is_empty() {
            return Vec::new();
        }
        let occurrences = self.occurrences.get_or_init(|| {
            let mut all = HashMap::<&'a str, Positions>::new();
            for (position, word) in self.words.iter().enumerate().filter(|(_, word)| is_literal(word)) {
                all.entry(word).or_default().insert(position);
            }
            all
        });
        if at.next.len() <= occurrences.len() {
            let step = |(word, next): (&str, &'w Word<D>)| Some((next, reached.intersection(occurrences.get(word)?)));
            at.next.iter().map(|(word, next)| (&**word, &**next)).filter_map(step).collect()
        } else {
            let step = |(word, found): (&&str, &Positions)| Some((&**at.next.get(*word)?, reached.intersection(found)));
            occurrences.iter().filter_map(step).collect()
        }
    }
}

fn sorted<D: Ord>(mut found: Vec<D>) -> Vec<D> {
    found.sort_unstable();
    found.dedup();
    found
}

fn is_literal(word: &str) -> bool {
    !matches!(word, "*" | "#")
}

/// The words of a key, with each run of wildcards as its `*` and at most one `#`. That matches the same routing keys.
fn normalize(key: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for word in key.split('.') {
        match (words.last().copied(), word) {
            (Some("#"), "#") => {}
            (Some("#"), "*") => words.insert(words.len() - 1, word),
            _ => words.push(word),
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_as_in_a_topic_exchange() {
        let many_wildcards = "#.".repeat(120) + "z";
        let many_words = "a.".repeat(120) + "y";
        for (binding, key, matches) in [
            ("a.*", "a.b", true),
            ("a.*", "a.", true),
            ("a.*", "a", false),
            ("a.*", "a.b.c", false),
            ("a.#", "a", true),
            ("a.#.z", "a.z", true),
            ("a.#.z", "a.b.c.z", true),
            ("a.#.z", "a.z.b", false),
            ("#.#", "a", true),
            ("#", "", true),
            ("a.+", "a.b", false),
            ("a.+", "a.+", true),
            ("*", "a/b", true),
            ("a.b", "a/b", false),
            ("#", "$SYS.a", false),
            ("*.a", "$SYS.a", false),
            ("#.$SYS.a", "$SYS.a", false),
            ("$SYS.#", "$SYS.a", true),
            (&many_wildcards, &many_words, false),
        ] {
            let mut bindings = Bindings::default();
            bindings.insert(binding, ShareId(1));
            assert_eq!(bindings.matching(key.split('.')) == [ShareId(1)], matches, "{binding} and {key}");
            bindings.remove(binding, ShareId(1));
            assert_eq!(bindings, Bindings::default());
        }
    }

    fn matches_by_definition(binding: &[&str], key: &[&str]) -> bool {
        match binding.split_first() {
            None => key.is_empty(),
            Some((&"#", rest)) => (0..=key.len()).any(|skipped| matches_by_definition(rest, &key[skipped..])),
            Some((word, rest)) => {
                key.first().is_some_and(|first| *word == "*" || word == first) && matches_by_definition(rest, &key[1..])
            }
        }
    }

    /// All sequences of one to `len_max` of these words.
    fn sequences(words: &[&'static str], len_max: usize) -> Vec<Vec<&'static str>> {
        let extend = |all: &Vec<Vec<&'static str>>| {
            Some(all.iter().flat_map(|start| words.iter().map(move |word| [&start[..], &[*word]].concat())).collect())
        };
        std::iter::successors(Some(vec![Vec::new()]), extend).skip(1).take(len_max).flatten().collect()
    }

    #[test]
    fn the_search_agrees_with_the_definition() {
        let keys = sequences(&["a", "b", "*", "#"], 5);
        let mut bindings = Bindings::default();
        keys.iter().zip(0..).for_each(|(key, id)| bindings.insert(&key.join("."), ShareId(id / 2)));
        let long = [vec!["a"; 63], vec!["b"; 2], vec!["a"; 3]].concat();
        for routing_key in sequences(&["a", "b", "*", "#"], 4).into_iter().chain([long]) {
            let is_cheap = |key: &[&str]| routing_key.len() < 5 || key.iter().filter(|word| **word == "#").count() < 3;
            let found = bindings.matching(routing_key.iter().copied());
            for (pair, id) in keys.chunks(2).zip(0..).filter(|(pair, _)| pair.iter().all(|key| is_cheap(key))) {
                let expected = pair.iter().any(|key| matches_by_definition(key, &routing_key));
                assert_eq!(found.binary_search(&ShareId(id)).is_ok(), expected, "{pair:?} and {routing_key:?}");
            }
        }
        keys.iter().zip(0..).for_each(|(key, id)| bindings.remove(&key.join("."), ShareId(id / 2)));
        assert_eq!(bindings, Bindings::default());
    }

    fn nodes(word: &Word<ShareId>) -> usize {
        1 + word.next.values().map(|next| nodes(next)).sum::<usize>()
    }

    /// A search visits each node at most once.
    #[test]
    fn a_thousand_keys_of_wildcards_share_a_few_nodes() {
        let mut bindings = Bindings::default();
        for number in 0..1000 {
            let pattern = (0..10).map(|bit| if number >> bit & 1 == 1 { ".*" } else { ".#" });
            bindings.insert(&format!("fanout{}{}", ".#".repeat(100), String::from_iter(pattern)), ShareId(1));
        }
        assert_eq!(bindings.len(), 1000);
        assert!(nodes(&bindings.root) <= 24, "{} nodes", nodes(&bindings.root));
        assert_eq!(bindings.matching(["fanout", "news"].into_iter()), [ShareId(1)]);
    }
}
