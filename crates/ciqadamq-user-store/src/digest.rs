//! A digest of all records, by which replicas compare themselves.
//!
//! It is the sum of the records' hashes, so it does not depend on the order of the changes. It is computed when the
//! store opens and never stored, so it stays correct after a version without digests has run.

use ciqadamq_core::User;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Nodes of different versions compare these, so the computation never changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest(u128);

impl Digest {
    pub(crate) fn of<'a>(users: impl Iterator<Item = &'a User>) -> Self {
        Self(users.map(hash).fold(0, u128::wrapping_add))
    }

    pub(crate) fn add(&mut self, user: &User) {
        self.0 = self.0.wrapping_add(hash(user));
    }

    pub(crate) fn remove(&mut self, user: &User) {
        self.0 = self.0.wrapping_sub(hash(user));
    }
}

fn hash(user: &User) -> u128 {
    let mut hasher = Sha256::new();
    for text in [user.username.as_str(), user.userid.as_str(), &user.password.0] {
        hasher.update((text.len() as u32).to_be_bytes());
        hasher.update(text);
    }
    hasher.update([user.superuser, user.admin, user.disabled].map(u8::from));
    hasher.update(user.revision.0.to_be_bytes());
    hasher.update(user.valid_from.0.to_be_bytes());
    hasher.finalize()[..size_of::<u128>()].iter().fold(0, |sum, byte| sum << 8 | u128::from(*byte))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use ciqadamq_core::{PasswordHash, Revision, UserId, Username};

    use super::*;

    fn user(name: &str) -> User {
        User {
            username: Username::new(name).unwrap(),
            userid: UserId::new("u").unwrap(),
            password: PasswordHash("hash".into()),
            superuser: false,
            admin: true,
            disabled: false,
            revision: Revision(7),
            valid_from: Revision(3),
        }
    }

    #[test]
    fn the_digest_of_a_record_never_changes() {
        assert_eq!(Digest::of([&user("a")].into_iter()), Digest(0x06b0_7470_2ae8_0e9e_b7b3_866c_a2f8_c572));
    }

    #[test]
    fn a_digest_depends_on_the_records_and_not_on_their_history() {
        let [a, b, c] = ["a", "b", "c"].map(user);
        let mut digest = Digest::of([&c, &b].into_iter());
        digest.add(&a);
        digest.remove(&c);
        assert_eq!(digest, Digest::of([&a, &b].into_iter()));
    }
}
