//! This node's memory of recent drops, denials and disconnects, by Client Identifier, and of failed logins by user name.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use ciqadamq_core::{ClientHistory, Denial, FailedLogin, RecentClient, excerpt};
use parking_lot::Mutex;
use rmqtt::types::Id;
use rmqtt::utils::timestamp_millis;

use super::Departure;

/// The most distinct denials that are kept for one client, and the most distinct failed logins for one user name.
const DENIALS_MAX: usize = 10;
/// The most past clients of one userid that a node reports.
const PAST_CLIENTS_MAX: usize = 10;
const OTHER_NAME: &str = "refused with a user name that is not this person's";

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

/// The recent records. Each kind has its own table, so that a flood of failed logins displaces nothing else.
#[derive(Default)]
pub(super) struct History {
    drops: Recent<Vec<(&'static str, u64)>, 7000>,
    departures: Recent<Departure, 7000>,
    denials: Recent<Vec<Denial>, 1500>,
    refused_logins: Recent<Vec<Denial>, 1500>,
    failed_logins: Recent<Vec<FailedLogin>, 1500>,
    dropped_total: AtomicU64,
}

/// A map that keeps the `N` most recently changed values, and at most `N` older ones. It stores hashes of the keys,
/// because clients choose their length.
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

    pub(super) fn add_failed_login(&self, id: &Id, reason: String) {
        let login = FailedLogin {
            at: timestamp_millis(),
            client_id: excerpt(&id.client_id).into(),
            address: id.remote_addr.map(|address| address.ip().to_string()),
            reason,
            count: 1,
        };
        self.failed_logins.update(id.username_ref(), |all| merge_login(all, login));
    }

    pub(super) fn failed_logins(&self, username: &str) -> Vec<FailedLogin> {
        self.failed_logins.get(username).unwrap_or_default()
    }

    pub(super) fn set_departure(&self, client_id: &str, departure: Departure) {
        self.departures.update(client_id, |last| *last = departure);
    }

    pub(super) fn departure(&self, client_id: &str) -> Option<Departure> {
        self.departures.get(client_id)
    }

    /// Searches all departures, because an index by userid would slow down each disconnect for a rare request.
    pub(super) fn past_clients(&self, userid: &str) -> Vec<RecentClient> {
        let mut departures = self.departures_of(userid);
        departures.sort_by_key(|departure| Reverse(departure.at));
        let describe = |departure: Departure| RecentClient {
            client_id: departure.client_id.into(),
            username: departure.username.into(),
            is_online: false,
            at: departure.at,
            disconnect_code: Some(departure.code.into()),
        };
        departures.into_iter().take(PAST_CLIENTS_MAX).map(describe).collect()
    }

    /// Removes the records of the userid's past clients, and the failed logins of their user names.
    pub(super) fn forget_userid(&self, userid: &str) {
        for Departure { client_id, username, .. } in self.departures_of(userid) {
            self.drops.remove(&client_id);
            self.denials.remove(&client_id);
            self.refused_logins.remove(&client_id);
            self.failed_logins.remove(&username);
        }
        // A departure has only the start of a long client id, which is not its key.
        self.departures.retain(|departure| !departure.is_of(userid));
    }

    fn departures_of(&self, userid: &str) -> Vec<Departure> {
        self.departures.find(|departure| departure.is_of(userid))
    }

    pub(super) fn of(&self, client_id: &str) -> ClientHistory {
        let drops = self.drops.get(client_id).unwrap_or_default();
        let denials = [&self.denials, &self.refused_logins].map(|table| table.get(client_id).unwrap_or_default());
        ClientHistory {
            dropped: drops.into_iter().map(|(reason, count)| (reason.into(), count)).collect(),
            denials: denials.concat(),
            last_disconnect: self.departure(client_id).map(|departure| (departure.at, departure.text.into())),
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

    fn find(&self, matches: impl Fn(&V) -> bool) -> Vec<V> {
        self.generations.lock().iter().flat_map(HashMap::values).filter(|value| matches(value)).cloned().collect()
    }

    fn remove(&self, client_id: &str) {
        let key = self.hasher.hash_one(client_id);
        for generation in self.generations.lock().iter_mut() {
            generation.remove(&key);
        }
    }

    fn retain(&self, keeps: impl Fn(&V) -> bool) {
        for generation in self.generations.lock().iter_mut() {
            generation.retain(|_, value| keeps(value));
        }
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

/// Adds a failed login to those of its user name. A repeated one is counted, so that it does not displace the others.
pub(crate) fn merge_login(all: &mut Vec<FailedLogin>, new: FailedLogin) {
    match all.iter_mut().find(|old| old.client_id == new.client_id && old.reason == new.reason) {
        Some(old) => {
            old.count += new.count;
            if new.at >= old.at {
                old.at = new.at;
                old.address = new.address;
            }
        }
        None => all.insert(0, new),
    }
    all.sort_by_key(|login| Reverse(login.at));
    all.truncate(DENIALS_MAX);
}

/// Adds up a client's refused logins with other user names than these. The result has neither their names nor their
/// reasons, which may quote a name.
pub(crate) fn refusals_under_other_names(
    histories: impl Iterator<Item = ClientHistory>,
    client_id: &str,
    names: &[String],
) -> Option<FailedLogin> {
    let is_other = |denial: &Denial| !names.iter().any(|name| excerpt(name) == denial.subject);
    let denials = histories.flat_map(|history| history.denials);
    let refusals = denials.filter(|denial| denial.action == Action::Connect.name() && is_other(denial));
    let (at, count) = refusals.map(|denial| (denial.at, denial.count)).reduce(|a, b| (a.0.max(b.0), a.1 + b.1))?;
    Some(FailedLogin { at, client_id: client_id.into(), address: None, reason: OTHER_NAME.into(), count })
}

/// Adds a denial. A repeated one is counted, so that it does not displace the others.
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
