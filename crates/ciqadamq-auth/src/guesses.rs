//! Recognises password guessing at the cache and the fast verifiers.
//!
//! Those accept a right password even while its name is throttled, so that nobody can lock a user out. A guesser would
//! therefore learn the verdict on each try at once. A login that may be a guess has to wait first, even with the right
//! password, because the absence of a quick response would be a verdict too.
//!
//! The count of failed logins cannot serve here. A guesser needs no Argon2 result, and can leave before there is one.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ciqadamq_core::host_key;
use parking_lot::Mutex;

/// The size of the hash table of names. A new name replaces the one that has its slot. The hash has a secret key, so a
/// guesser needs about this many logins to get rid of a record.
const SLOTS: usize = 16_384;
/// The most passwords, and the most hosts, that a record lists.
const LISTED_MAX: usize = 8;

/// The tries of each name that neither the cache nor a fast verifier has accepted.
pub(crate) struct Guesses {
    /// The number of different passwords from which a name counts as attacked. 0 turns the mechanism off.
    limit: u32,
    window: Duration,
    hasher: RandomState,
    slots: Mutex<Vec<Option<Box<Record>>>>,
}

/// The tries of one name within one window. Names, passwords and hosts are hashed.
struct Record {
    name: u64,
    began_at: Instant,
    count: u32,
    /// A listed password counts once, so the devices that share a login are not taken for a guesser.
    passwords: Vec<u64>,
    /// If the list is full, every host counts as listed.
    hosts: Vec<u64>,
}

impl Guesses {
    pub(crate) fn new(limit: u32, window: Duration) -> Self {
        let slots = std::iter::repeat_with(|| None).take(SLOTS).collect();
        Self { limit, window, hasher: RandomState::new(), slots: Mutex::new(slots) }
    }

    /// Whether a login must wait: its host has tried this name in vain, and either the name or the host is over its limit.
    pub(crate) fn must_wait(
        &self,
        name: &str,
        address: Option<IpAddr>,
        is_host_throttled: impl FnOnce() -> bool,
        now: Instant,
    ) -> bool {
        let name = self.hasher.hash_one(name);
        let count = match &self.slots.lock()[slot_of(name)] {
            Some(record) if self.is_current(record, name, now) && record.has_host(self.host(address)) => record.count,
            _ => return false,
        };
        count >= self.limit || is_host_throttled()
    }

    /// Records a try that only Argon2 could still accept.
    pub(crate) fn note(&self, name: &str, address: Option<IpAddr>, password: &[u8], now: Instant) {
        if self.limit == 0 {
            return;
        }
        let (name, password) = (self.hasher.hash_one(name), self.hasher.hash_one(password));
        let slot = &mut self.slots.lock()[slot_of(name)];
        slot.take_if(|record| !self.is_current(record, name, now));
        let empty = || Box::new(Record { name, began_at: now, count: 0, passwords: Vec::new(), hosts: Vec::new() });
        let record = slot.get_or_insert_with(empty);
        if !record.passwords.contains(&password) {
            record.count = record.count.saturating_add(1);
        }
        list(&mut record.passwords, password);
        list(&mut record.hosts, self.host(address));
    }

    /// Takes back a try whose password Argon2 has accepted.
    pub(crate) fn excuse(&self, name: &str, password: &[u8]) {
        let (name, password) = (self.hasher.hash_one(name), self.hasher.hash_one(password));
        let slot = &mut self.slots.lock()[slot_of(name)];
        let Some(record) = slot.as_mut().filter(|record| record.name == name) else { return };
        let Some(position) = record.passwords.iter().position(|listed| *listed == password) else { return };
        record.passwords.swap_remove(position);
        record.count -= 1;
        slot.take_if(|record| record.count == 0);
    }

    /// Forgets the tries of a name.
    pub(crate) fn reset(&self, name: &str) {
        let name = self.hasher.hash_one(name);
        self.slots.lock()[slot_of(name)].take_if(|record| record.name == name);
    }

    fn is_current(&self, record: &Record, name: u64, now: Instant) -> bool {
        record.name == name && now.saturating_duration_since(record.began_at) < self.window
    }

    fn host(&self, address: Option<IpAddr>) -> u64 {
        self.hasher.hash_one(address.map(host_key))
    }
}

impl Record {
    fn has_host(&self, host: u64) -> bool {
        self.hosts.len() == LISTED_MAX || self.hosts.contains(&host)
    }
}

fn slot_of(name: u64) -> usize {
    name as usize % SLOTS
}

fn list(listed: &mut Vec<u64>, item: u64) {
    if listed.len() < LISTED_MAX && !listed.contains(&item) {
        listed.push(item);
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    const LIMIT: u32 = 10;
    const WINDOW: Duration = Duration::from_secs(60);

    fn host(number: u8) -> Option<IpAddr> {
        Some(IpAddr::from([192, 0, 2, number]))
    }

    #[test]
    fn guessers_get_few_quick_tries_in_a_window_however_many_addresses_they_have() {
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let (guesses, hosts) = (Guesses::new(LIMIT, WINDOW), random.random_range(1..=200));
            let (mut now, mut window) = (Instant::now(), None);
            for password in 0..5000_u32 {
                now += Duration::from_millis(random.random_range(0..100));
                window.take_if(|(began_at, _)| now - *began_at >= WINDOW);
                let (_, quick) = window.get_or_insert((now, 0));
                let address = host(random.random_range(0..hosts));
                let waits = guesses.must_wait("ann", address, || false, now);
                assert!(!waits || *quick >= LIMIT, "seed {seed}: a try within the limit waits");
                *quick += u32::from(!waits);
                assert!(*quick < LIMIT + LISTED_MAX as u32, "seed {seed}: {quick} quick tries");
                guesses.note("ann", address, &password.to_be_bytes(), now);
                let spares_others = usize::from(hosts) < LISTED_MAX;
                assert!(!spares_others || !guesses.must_wait("ann", host(255), || true, now), "seed {seed}");
                assert!(!guesses.must_wait("bob", address, || true, now), "seed {seed}");
            }
        }
    }

    #[test]
    fn devices_that_share_a_login_and_an_old_password_do_not_wait() {
        let (guesses, now) = (Guesses::new(LIMIT, WINDOW), Instant::now());
        for number in 0..200 {
            guesses.note("fleet", host(number), if number % 2 == 0 { b"old" } else { b"new" }, now);
            assert!(!guesses.must_wait("fleet", host(number), || false, now));
        }
    }

    #[test]
    fn a_throttled_host_waits_after_one_try_unless_that_was_right() {
        let (guesses, now) = (Guesses::new(LIMIT, WINDOW), Instant::now());
        guesses.note("ann", host(1), b"first", now);
        guesses.excuse("ann", b"another");
        assert!(guesses.must_wait("ann", host(1), || true, now));
        guesses.excuse("ann", b"first");
        assert!(!guesses.must_wait("ann", host(1), || true, now));
    }
}
