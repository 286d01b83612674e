//! Accepts a login without Argon2, by its fast verifier or else by the cache of successful logins.
//!
//! Both depend on the stored hash, with its random salt, and on the record's `valid_from`. They therefore become
//! invalid when the password or the userid changes or a flag is removed. They never match a later user with the same
//! name, even in another directory.
//!
//! * The **cache** keeps a login in memory for `cache_ttl`, under a random key made at start-up. It is used if there is
//!   no pepper, or while the verifiers' disk fails.
//! * The **fast verifier** is stored on disk. It is an HMAC-SHA256 of the user name, record and password, keyed with
//!   the pepper. It lets thousands of devices reconnect after a restart without an Argon2 hash each. An attacker who
//!   has the disk but not the pepper cannot test guesses against it.
//!
//! A verifier carries a **seal**, an HMAC of the record and the verifier. It shows without the password whether the verifier is still valid,
//! so that nodes can pass on valid ones and delete the rest.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ciqadamq_core::{Revision, Secret, User, Username};
use hmac::{Hmac, Mac};
use moka::sync::Cache;
use sha2::Sha256;
use subtle::ConstantTimeEq;

use crate::verifiers::{Entry, UNSEALED_BYTES, Verifiers};

type Tag = [u8; 32];

/// Most successful logins remembered in memory.
const CACHED: u64 = 200_000;

type Listener = Box<dyn Fn(&Username) + Send + Sync>;

/// An HMAC for one use of a key. A login's tag has the empty `purpose`. Every other starts with U+0000, which no user name does.
pub(crate) fn mac(key: &Secret, purpose: &str) -> Hmac<Sha256> {
    #[expect(clippy::expect_used, reason = "HMAC takes a key of any length")]
    Hmac::<Sha256>::new_from_slice(key.expose()).expect("any key length").chain_update(purpose)
}

fn tag(key: &Secret, user: &User, password: &Secret) -> Tag {
    tag_of_record(mac(key, ""), user, password.expose())
}

fn tag_of_record(mut mac: Hmac<Sha256>, user: &User, data: &[u8]) -> Tag {
    // The input is unambiguous: a user name contains no U+0000, and the hash is prefixed with its length.
    mac.update(user.username.as_str().as_bytes());
    mac.update(&[0]);
    mac.update(&(user.password.0.len() as u64).to_be_bytes());
    mac.update(user.password.0.as_bytes());
    mac.update(&user.valid_from.0.to_be_bytes());
    mac.update(data);
    mac.finalize().into_bytes().into()
}

/// Remembers earlier successful logins.
pub struct FastVerdicts {
    cache_key: Secret,
    cache_ttl: Duration,
    /// Created on first use. With verifiers it is redundant, and would take about 300 bytes per user.
    cache: OnceLock<Cache<Tag, ()>>,
    verifiers: Option<Arc<Verifiers>>,
    on_learned: OnceLock<Listener>,
}

impl FastVerdicts {
    /// Opens the database of fast verifiers if there is a pepper. A failure only slows logins down, so it is logged and
    /// ignored.
    pub fn open(cache_ttl: Duration, pepper: Option<Secret>, path: &Path) -> Self {
        let verifiers = pepper.map(|pepper| {
            let pepper_id = mac(&pepper, "\0pepper id").finalize().into_bytes()[..8].to_vec();
            Verifiers::open(pepper, pepper_id, path)
        });
        Self {
            cache_key: Secret::new(rand::random::<[u8; 32]>()),
            cache_ttl,
            cache: OnceLock::new(),
            verifiers,
            on_learned: OnceLock::new(),
        }
    }

    /// `None` without a pepper.
    pub(crate) fn verifiers(&self) -> Option<&Arc<Verifiers>> {
        self.verifiers.as_ref()
    }

    /// Reports each verifier that a login on this node makes. Only the first listener counts.
    pub(crate) fn on_learned(&self, listener: impl Fn(&Username) + Send + Sync + 'static) {
        self.on_learned.get_or_init(|| Box::new(listener));
    }

    /// Whether this login is known to be correct. After `false`, the caller must check it with Argon2.
    pub fn knows(&self, user: &User, password: &Secret) -> bool {
        let is_verified = self.verifiers.as_ref().is_some_and(|verifiers| {
            let Some(stored) = verifiers.get(user.username.as_str()) else { return false };
            let expected = unsealed_entry(&verifiers.pepper, user, password);
            let is_right = stored.get(..UNSEALED_BYTES).is_some_and(|stored| stored.ct_eq(&expected).into());
            if is_right && stored.len() == UNSEALED_BYTES {
                // Version 2.1 wrote it. Only a login shows that it is still valid.
                self.learn(user, password);
            }
            is_right
        });
        let is_cached = || self.cache.get().is_some_and(|c| c.contains_key(&tag(&self.cache_key, user, password)));
        is_verified || is_cached()
    }

    /// Remembers that argon2 found this login right.
    pub fn learn(&self, user: &User, password: &Secret) {
        let is_stored = self.verifiers.as_ref().is_some_and(|verifiers| {
            let unsealed = unsealed_entry(&verifiers.pepper, user, password);
            verifiers.put(user.username.as_str(), &seal(&verifiers.pepper, user, &unsealed))
        });
        if let Some(listener) = self.on_learned.get().filter(|_| is_stored) {
            listener(&user.username);
        }
        if !is_stored && !self.cache_ttl.is_zero() {
            let cache = || Cache::builder().max_capacity(CACHED).time_to_live(self.cache_ttl).build();
            self.cache.get_or_init(cache).insert(tag(&self.cache_key, user, password), ());
        }
    }

    /// Drops the verifier of a user that was changed or deleted.
    pub fn forget(&self, username: &str, valid_from: Option<Revision>) {
        if let Some(verifiers) = &self.verifiers {
            verifiers.forget(username, valid_from);
        }
    }

    /// Writes what is only in memory to disk.
    pub fn flush(&self) {
        if let Some(verifiers) = &self.verifiers {
            verifiers.flush();
        }
    }
}

/// The stored bytes as an entry, if they were sealed with this pepper for this very record.
pub(crate) fn valid_entry(pepper: &Secret, user: &User, stored: &[u8]) -> Option<Entry> {
    let expected = seal(pepper, user, stored.first_chunk()?);
    bool::from(stored.ct_eq(&expected)).then_some(expected)
}

/// Whether the stored bytes may still accept a login of this user.
pub(crate) fn is_worth_keeping(pepper: &Secret, user: &User, stored: &[u8]) -> bool {
    match stored.len() {
        UNSEALED_BYTES => stored.starts_with(&user.valid_from.0.to_be_bytes()),
        _ => valid_entry(pepper, user, stored).is_some(),
    }
}

fn seal(pepper: &Secret, user: &User, unsealed: &[u8; UNSEALED_BYTES]) -> Entry {
    let seal = tag_of_record(mac(pepper, "\0seal"), user, unsealed);
    std::array::from_fn(|at| unsealed.get(at).copied().unwrap_or_else(|| seal[at - UNSEALED_BYTES]))
}

fn unsealed_entry(pepper: &Secret, user: &User, password: &Secret) -> [u8; UNSEALED_BYTES] {
    let mut entry = [0; UNSEALED_BYTES];
    entry[..8].copy_from_slice(&user.valid_from.0.to_be_bytes());
    entry[8..].copy_from_slice(&tag(pepper, user, password));
    entry
}

#[cfg(test)]
mod tests {
    use super::*;
    use ciqadamq_core::{PasswordHash, UserId};

    fn user(name: &str, valid_from: u64) -> User {
        User {
            username: Username::new(name).unwrap(),
            userid: UserId::new("u").unwrap(),
            password: PasswordHash(String::new()),
            superuser: false,
            admin: false,
            disabled: false,
            revision: Revision(valid_from),
            valid_from: Revision(valid_from),
        }
    }

    fn pepper(text: &str) -> Option<Secret> {
        Some(Secret::new(text))
    }

    /// Reopens a database that was just closed. It retries, because sled releases its files on a background thread.
    fn reopen(pepper_text: &str, dir: &Path) -> FastVerdicts {
        let since = std::time::Instant::now();
        loop {
            let fast = FastVerdicts::open(Duration::ZERO, pepper(pepper_text), dir);
            if fast.verifiers.as_ref().is_some_and(|verifiers| verifiers.is_open()) {
                return fast;
            }
            assert!(since.elapsed() < Duration::from_secs(10), "the database stays closed");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_verifier_survives_a_restart_but_not_a_revocation() {
        let dir = tempfile::tempdir().unwrap();
        let (right, wrong) = (Secret::new("pw"), Secret::new("no"));
        {
            let fast = FastVerdicts::open(Duration::ZERO, pepper("0123456789abcdef"), dir.path());
            assert!(!fast.knows(&user("a", 1), &right));
            fast.learn(&user("a", 1), &right);
            fast.flush();
        }
        let fast = reopen("0123456789abcdef", dir.path());
        assert!(fast.knows(&user("a", 1), &right));
        assert!(!fast.knows(&user("a", 1), &wrong));
        assert!(!fast.knows(&user("a", 2), &right));
        assert!(!fast.knows(&user("b", 1), &right));
        fast.forget("a", Some(Revision(1)));
        assert!(fast.knows(&user("a", 1), &right), "a change that left valid_from alone forgets nothing");
        fast.forget("a", None);
        assert!(!fast.knows(&user("a", 1), &right));
    }

    #[test]
    fn a_recreated_user_does_not_inherit_the_old_password() {
        let dir = tempfile::tempdir().unwrap();
        let fast = FastVerdicts::open(Duration::ZERO, pepper("0123456789abcdef"), dir.path());
        let hashed = |hash: &str| User { password: PasswordHash(hash.into()), ..user("a", 1) };
        fast.learn(&hashed("$argon2id$one salt"), &Secret::new("pw"));
        assert!(!fast.knows(&hashed("$argon2id$another"), &Secret::new("pw")));
    }

    #[test]
    fn the_cache_is_used_while_the_disk_fails() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a file");
        std::fs::write(&file, "").unwrap();
        let fast = FastVerdicts::open(Duration::from_secs(60), pepper("0123456789abcdef"), &file);
        assert!(!fast.knows(&user("a", 1), &Secret::new("pw")));
        fast.learn(&user("a", 1), &Secret::new("pw"));
        assert!(fast.knows(&user("a", 1), &Secret::new("pw")));
        assert!(!fast.knows(&user("a", 1), &Secret::new("no")));
    }

    #[test]
    fn another_pepper_only_costs_an_argon2() {
        let dir = tempfile::tempdir().unwrap();
        {
            let fast = FastVerdicts::open(Duration::ZERO, pepper("0123456789abcdef"), dir.path());
            fast.learn(&user("a", 1), &Secret::new("pw"));
            fast.flush();
        }
        let fast = reopen("another pepper....", dir.path());
        assert!(!fast.knows(&user("a", 1), &Secret::new("pw")));
        assert_eq!(fast.verifiers().unwrap().page(b"", 1), Some(Vec::new()));
    }

    #[test]
    fn a_seal_holds_only_for_its_pepper_and_record() {
        let key = Secret::new("pepper");
        let entry = seal(&key, &user("a", 1), &unsealed_entry(&key, &user("a", 1), &Secret::new("pw")));
        assert_eq!(valid_entry(&key, &user("a", 1), &entry), Some(entry));
        assert_eq!(valid_entry(&Secret::new("other"), &user("a", 1), &entry), None);
        let rehashed = User { password: PasswordHash("other".into()), ..user("a", 1) };
        for other in [user("b", 1), user("a", 2), rehashed] {
            assert!(!is_worth_keeping(&key, &other, &entry));
        }
    }

    #[test]
    fn a_verifier_of_version_2_1_works_and_is_sealed_at_its_next_use() {
        let dir = tempfile::tempdir().unwrap();
        let key = Secret::new("0123456789abcdef");
        let record = [&b"a\0"[..], &0u64.to_be_bytes(), &1u64.to_be_bytes(), b"pw"].concat();
        let old = [&1u64.to_be_bytes()[..], &mac(&key, "").chain_update(record).finalize().into_bytes()].concat();
        {
            let db = sled::open(dir.path()).unwrap();
            db.insert("a", &old[..]).unwrap();
            db.flush().unwrap();
        }
        assert!(is_worth_keeping(&key, &user("a", 1), &old) && valid_entry(&key, &user("a", 1), &old).is_none());
        let fast = reopen("0123456789abcdef", dir.path());
        assert!(!fast.knows(&user("a", 1), &Secret::new("no")));
        assert!(fast.knows(&user("a", 1), &Secret::new("pw")));
        assert!(valid_entry(&key, &user("a", 1), &fast.verifiers().unwrap().get("a").unwrap()).is_some());
    }

    #[test]
    fn without_a_pepper_only_the_cache_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let fast = FastVerdicts::open(Duration::from_secs(60), None, &dir.path().join("v"));
        fast.learn(&user("a", 1), &Secret::new("pw"));
        assert!(fast.knows(&user("a", 1), &Secret::new("pw")));
        assert!(!dir.path().join("v").exists());
    }

    #[test]
    fn the_tag_separates_the_name_from_the_password() {
        let key = Secret::new("k");
        assert_ne!(tag(&key, &user("ab", 1), &Secret::new("c")), tag(&key, &user("a", 1), &Secret::new("bc")));
    }
}
