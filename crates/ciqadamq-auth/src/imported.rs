//! Password hashes of other brokers. The README lists their stored forms. A login replaces them with Argon2id.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_core::PasswordHash;
use hmac::SimpleHmac;
use md4::Md4;
use md5::Md5;
use ripemd::Ripemd160;
use sha1::Sha1;
use sha2::digest::core_api::BlockSizeUser;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use subtle::ConstantTimeEq;

use crate::phc::{self, PhcError, Scratch};

const RABBITMQ_SALT_BYTES: usize = 4;
/// With these limits, one hash takes a thread for about a second at most.
const PBKDF2_ROUNDS_MAX: u64 = 1_000_000;
const BCRYPT_COSTS: std::ops::RangeInclusive<u32> = 4..=14;
/// A wrong password could match a shorter key.
const KEY_BYTES_MIN: usize = 16;
/// bcrypt ignores the rest of a longer password.
const BCRYPT_PASSWORD_BYTES: usize = 72;
/// A shorter salt could be guessed together with the password.
const STRONG_SALT_BYTES: usize = 8;
const MALFORMED: &str = "the imported hash is malformed";

/// A stored hash, taken apart and within limits.
pub(crate) enum Imported<'a> {
    /// The user has no password.
    Locked,
    /// One digest of the password between two salts, of which one is empty.
    Salted {
        function: Function,
        prefix: Vec<u8>,
        suffix: Vec<u8>,
        expected: Vec<u8>,
    },
    Pbkdf2 {
        function: Function,
        iterations: u32,
        salt: Vec<u8>,
        expected: Vec<u8>,
    },
    Bcrypt(&'a str),
    Argon2(&'a str),
}

/// A hash function.
pub(crate) struct Function {
    output_bytes: usize,
    digest: fn(&[&[u8]]) -> Vec<u8>,
    /// Takes the password, the salt, the iterations and the key to fill. Returns whether it did.
    pbkdf2: fn(&[u8], &[u8], u32, &mut [u8]) -> bool,
}

/// Whether `stored` comes from another broker, or marks a user without a password.
pub(crate) fn is_imported(stored: &PasswordHash) -> bool {
    Imported::parse(stored).is_some()
}

/// Whether `stored` accepts every password that begins like this one.
pub(crate) fn checks_only_start_of(stored: &PasswordHash, password: &[u8]) -> bool {
    password.len() >= BCRYPT_PASSWORD_BYTES && matches!(Imported::parse(stored), Some(Ok(Imported::Bcrypt(_))))
}

/// Whether a digest of `stored` may outlive it. Without a strong salt, that digest would allow fast password guessing.
pub(crate) fn may_leave_digest(stored: &PasswordHash) -> bool {
    // The profile of such a user holds a digest of the hash already.
    if stored.verifier().starts_with(PasswordHash::RABBITMQ_PREFIX) {
        return stored.profile().is_some_and(|profile| profile.hash_digest.is_some());
    }
    match Imported::parse(stored) {
        None | Some(Ok(Imported::Bcrypt(_) | Imported::Argon2(_))) => true,
        Some(Ok(Imported::Salted { prefix, suffix, .. })) => prefix.len() + suffix.len() >= STRONG_SALT_BYTES,
        Some(Ok(Imported::Pbkdf2 { salt, .. })) => salt.len() >= STRONG_SALT_BYTES,
        Some(Ok(Imported::Locked) | Err(_)) => false,
    }
}

impl<'a> Imported<'a> {
    /// `None` for a hash of our own. The error is for the operator, and does not quote the hash.
    pub(crate) fn parse(stored: &'a PasswordHash) -> Option<Result<Self, String>> {
        let verifier = stored.verifier();
        if verifier == PasswordHash::LOCKED {
            return Some(Ok(Self::Locked));
        }
        if let Some(text) = verifier.strip_prefix(PasswordHash::RABBITMQ_PREFIX) {
            return Some(Self::rabbitmq(text).ok_or_else(|| MALFORMED.into()));
        }
        verifier.strip_prefix(PasswordHash::IMPORTED_PREFIX).map(Self::other)
    }

    /// Compares in constant time.
    pub(crate) fn verify(&self, password: &[u8], scratch: &mut Scratch) -> Result<bool, PhcError> {
        match self {
            Self::Locked => Ok(false),
            Self::Salted { function, prefix, suffix, expected } => {
                Ok((function.digest)(&[prefix, password, suffix]).ct_eq(expected).into())
            }
            Self::Pbkdf2 { function, iterations, salt, expected } => {
                let mut key = vec![0; expected.len()];
                Ok((function.pbkdf2)(password, salt, *iterations, &mut key) && key.ct_eq(expected).into())
            }
            Self::Bcrypt(text) => bcrypt::verify(password, text).map_err(|_| PhcError::Malformed),
            Self::Argon2(text) => phc::verify(text, password, scratch),
        }
    }

    fn rabbitmq(text: &str) -> Option<Self> {
        let (name, encoded) = text.split_once('$').filter(|(name, _)| ["md5", "sha256", "sha512"].contains(name))?;
        let bytes = BASE64_STANDARD.decode(encoded).ok()?;
        let (salt, expected) = bytes.split_at_checked(RABBITMQ_SALT_BYTES)?;
        Self::salted(Function::named(name)?, salt.into(), Vec::new(), expected.into()).ok()
    }

    fn other(text: &'a str) -> Result<Self, String> {
        let (scheme, rest) = text.split_at(text.find('$').ok_or(MALFORMED)?);
        let function = |name| Function::named(name).ok_or("the imported hash has an unknown scheme");
        let decode = |encoded: &str| BASE64_STANDARD.decode(encoded).map_err(|_| MALFORMED);
        match (scheme, &rest.split('$').collect::<Vec<_>>()[1..]) {
            ("argon2", _) => phc::check(rest).map(|()| Self::Argon2(rest)).map_err(|error| error.to_string()),
            ("bcrypt", _) => Self::bcrypt(rest),
            ("pbkdf2", [name, iterations, salt, key]) => {
                Self::pbkdf2(function(name)?, iterations.parse().map_err(|_| MALFORMED)?, decode(salt)?, decode(key)?)
            }
            ("salted", [name, prefix, suffix, digest]) => {
                Self::salted(function(name)?, decode(prefix)?, decode(suffix)?, decode(digest)?)
            }
            _ => Err(MALFORMED.into()),
        }
    }

    fn salted(function: Function, prefix: Vec<u8>, suffix: Vec<u8>, expected: Vec<u8>) -> Result<Self, String> {
        if expected.len() != function.output_bytes {
            return Err(format!(
                "the hash has {} bytes, but its scheme gives {}",
                expected.len(),
                function.output_bytes
            ));
        }
        Ok(Self::Salted { function, prefix, suffix, expected })
    }

    fn pbkdf2(function: Function, iterations: u32, salt: Vec<u8>, expected: Vec<u8>) -> Result<Self, String> {
        if expected.len() < KEY_BYTES_MIN {
            return Err(format!("a PBKDF2 key must have at least {KEY_BYTES_MIN} bytes"));
        }
        let rounds = u64::from(iterations) * expected.len().div_ceil(function.output_bytes) as u64;
        if !(1..=PBKDF2_ROUNDS_MAX).contains(&rounds) {
            return Err(format!("PBKDF2 may have 1 to {PBKDF2_ROUNDS_MAX} iterations, over all blocks of the key"));
        }
        Ok(Self::Pbkdf2 { function, iterations, salt, expected })
    }

    fn bcrypt(text: &'a str) -> Result<Self, String> {
        let parts: bcrypt::HashParts = text.parse().map_err(|_| "the bcrypt hash is malformed")?;
        if !BCRYPT_COSTS.contains(&parts.get_cost()) {
            return Err(format!("the cost of bcrypt must be {} to {}", BCRYPT_COSTS.start(), BCRYPT_COSTS.end()));
        }
        Ok(Self::Bcrypt(text))
    }
}

impl Function {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "md4" => Self::of::<Md4>(),
            "md5" => Self::of::<Md5>(),
            "ripemd160" => Self::of::<Ripemd160>(),
            "sha1" => Self::of::<Sha1>(),
            "sha224" => Self::of::<Sha224>(),
            "sha256" => Self::of::<Sha256>(),
            "sha384" => Self::of::<Sha384>(),
            "sha512" => Self::of::<Sha512>(),
            _ => return None,
        })
    }

    fn of<D: Digest + BlockSizeUser + Clone + Sync>() -> Self {
        Self {
            output_bytes: <D as Digest>::output_size(),
            digest: |parts| parts.iter().fold(D::new(), |hasher, part| hasher.chain_update(part)).finalize().to_vec(),
            pbkdf2: |password, salt, iterations, key| {
                pbkdf2::pbkdf2::<SimpleHmac<D>>(password, salt, iterations, key).is_ok()
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AAAAAAAAAAAAAAAAAAAAAA==";

    fn problem(text: &str) -> Option<String> {
        Imported::parse(&PasswordHash(format!("$imported-{text}"))).unwrap().err()
    }

    #[test]
    fn only_a_hash_with_a_strong_salt_may_leave_a_digest() {
        for (salt, is_strong) in [("", false), ("c2FsdA==", false), (KEY, true)] {
            for text in [format!("salted$md5${salt}$${KEY}"), format!("pbkdf2$md5$1${salt}${KEY}")] {
                assert_eq!(may_leave_digest(&PasswordHash(format!("$imported-{text}"))), is_strong, "{text}");
            }
        }
    }

    #[test]
    fn a_hash_that_is_malformed_or_too_costly_is_refused_without_hashing() {
        assert_eq!(problem(&format!("pbkdf2$md5$1000000$${KEY}")), None);
        for (text, expected) in [
            (format!("pbkdf2$md5$1000001$${KEY}"), "iterations"),
            (format!("pbkdf2$md5$0$${KEY}"), "iterations"),
            ("pbkdf2$md5$1$$".into(), "at least 16 bytes"),
            (format!("salted$sha256$$${KEY}"), "has 16 bytes"),
            (format!("salted$crc32$$${KEY}"), "unknown scheme"),
            (format!("bcrypt$2b$31${}", ".".repeat(53)), "cost of bcrypt"),
            (format!("bcrypt$2b$05${}é", ".".repeat(51)), "malformed"),
            ("argon2$argon2id$v=19$m=999999999,t=1,p=1$c2FsdHNhbHQ$AAAAAAAAAAAAAAAAAAAAAA".into(), "at most"),
            ("salted$".into(), "malformed"),
            (String::new(), "malformed"),
        ] {
            assert!(problem(&text).is_some_and(|problem| problem.contains(expected)), "{text}: {:?}", problem(&text));
        }
    }
}
