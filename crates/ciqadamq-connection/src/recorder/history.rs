//! This node's memory of recent drops, denials and disconnects, by Client Identifier.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use ciqadamq_core::{ClientHistory, Denial, excerpt};
use parking_lot::Mutex;
use rmqtt::utils::timestamp_millis;

/// Different denials for one client.
const DENIALS_MAX: usize = 10;

/// What a client was denied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Connect,
    Subscribe,
    Publish,
}

impl Action {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Subscribe => "subscribe",
            Self::Publish => "publish",
        }
    }
}

/// Each kind has its own table, so that a flood of failed logins displaces nothing else.
#[derive(Default)]
pub(super) struct History {
    drops: Recent<Vec<(&'static str, u64)>, 7000>,
    disconnects: Recent<(i64, Cow<'static, str>), 7000>,
    denials: Recent<Vec<Denial>, 1500>,
    refused_logins: Recent<Vec<Denial>, 1500>,
    dropped_total: AtomicU64,
}

/// Keeps the `N` most recently changed values, and at most `N` more. Keys are hashed, because clients choose their length.
#[derive(Default)]
struct Recent<V, const N: usize> {
    hasher: RandomState,
    /// The current generation and the previous one.
    generations: Mutex<[HashMap<u64, V>; 2]>,
}

impl History {
    pub(super) fn add_drops(&self, client_id: &str, reason: &'static str, count: u64) {
        self.dropped_total.fetch_add(count, Ordering::Relaxed);
        self.drops.update(client_id, |all| match all.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, total)) => *total += count,
            None => all.push((reason, count)),
        });
    }

    pub(super) fn add_denial(&self, client_id: &str, action: Action, subject: &str, reason: &str) {
        let (subject, reason) = (excerpt(subject).into(), excerpt(reason).into());
        let denial = Denial { at: timestamp_millis(), action: action.name().into(), subject, reason, count: 1 };
        let table = if action == Action::Connect { &self.refused_logins } else { &self.denials };
        table.update(client_id, |all| insert(all, denial));
    }

    pub(super) fn set_disconnect(&self, client_id: &str, reason: Cow<'static, str>) {
        self.disconnects.update(client_id, |last| *last = (timestamp_millis(), reason));
    }

    pub(super) fn of(&self, client_id: &str) -> ClientHistory {
        let drops = self.drops.get(client_id).unwrap_or_default();
        let denials = [&self.denials, &self.refused_logins].map(|table| table.get(client_id).unwrap_or_default());
        ClientHistory {
            dropped: drops.into_iter().map(|(reason, count)| (reason.into(), count)).collect(),
            denials: denials.concat(),
            last_disconnect: self.disconnects.get(client_id).map(|(at, reason)| (at, reason.into())),
        }
    }

    pub(super) fn dropped_total(&self) -> u64 {
        self.dropped_total.load(Ordering::Relaxed)
    }
}

impl<V: Clone + Default, const N: usize> Recent<V, N> {
    fn update(&self, client_id: &str, change: impl FnOnce(&mut V)) {
        let key = self.hasher.hash_one(client_id);
        let [current, previous] = &mut *self.generations.lock();
        change(current.entry(key).or_insert_with(|| previous.remove(&key).unwrap_or_default()));
        if current.len() >= N {
            std::mem::swap(current, previous);
            current.clear();
        }
    }

    fn get(&self, client_id: &str) -> Option<V> {
        let key = self.hasher.hash_one(client_id);
        self.generations.lock().iter().find_map(|generation| generation.get(&key)).cloned()
    }
}

/// Adds one node's record.
pub(crate) fn merge(all: &mut ClientHistory, one: ClientHistory) {
    for (reason, count) in one.dropped {
        *all.dropped.entry(reason).or_default() += count;
    }
    one.denials.into_iter().rev().for_each(|denial| insert(&mut all.denials, denial));
    all.last_disconnect = all.last_disconnect.take().max(one.last_disconnect);
}

/// A repeated denial is counted, so that it does not displace the others.
fn insert(all: &mut Vec<Denial>, mut new: Denial) {
    let is_same = |old: &Denial| old.action == new.action && old.subject == new.subject && old.reason == new.reason;
    if let Some(old) = all.iter().position(is_same).map(|index| all.remove(index)) {
        (new.at, new.count) = (new.at.max(old.at), new.count + old.count);
    }
    all.insert(0, new);
    all.sort_by_key(|denial| Reverse(denial.at));
    all.truncate(DENIALS_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recently_changed_values_stay() {
        let recent = Recent::<u32, 10>::default();
        for n in 0..100 {
            recent.update(&n.to_string(), |value| *value = n);
            recent.update("busy", |value| *value += 1);
        }
        assert_eq!(["0", "91", "busy"].map(|key| recent.get(key)), [None, Some(91), Some(100)]);
    }

    #[test]
    fn repeats_and_failed_logins_displace_no_denial() {
        let history = History::default();
        history.add_denial("phone", Action::Subscribe, "a", "no");
        for n in 0..4000 {
            history.add_denial("phone", Action::Publish, "b", "no");
            history.add_denial(&n.to_string(), Action::Connect, "guest", "no");
        }
        let counts: Vec<_> = history.of("phone").denials.iter().map(|denial| denial.count).collect();
        assert_eq!(counts, [4000, 1]);
    }
}
