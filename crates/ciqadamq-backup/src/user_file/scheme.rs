//! The hash schemes of other brokers, and the forms in which they are stored. `ciqadamq-auth` checks and verifies those.

use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_core::{PASSWORD_BYTES_MAX, PasswordHash};

use super::{Credential, RowError};

/// EMQX's name of each hash function, and ours.
const FUNCTIONS: [(&str, &str); 9] = [
    ("md4", "md4"),
    ("md5", "md5"),
    ("ripemd160", "ripemd160"),
    ("sha", "sha1"),
    ("sha1", "sha1"),
    ("sha224", "sha224"),
    ("sha256", "sha256"),
    ("sha384", "sha384"),
    ("sha512", "sha512"),
];

/// How a file's passwords are hashed. It parses from EMQX's names, such as `sha256`, `bcrypt` and `pbkdf2-sha256`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// The passwords are plain text.
    Plain,
    /// Once with this function, with or without a salt.
    Digest(&'static str),
    /// With PBKDF2 and the HMAC of this function.
    Pbkdf2(&'static str),
    /// With bcrypt.
    Bcrypt,
}

/// Where the salt is joined to the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaltPosition {
    /// Before the password.
    Prefix,
    /// After the password.
    Suffix,
    /// No salt is used.
    Disable,
}

impl FromStr for Scheme {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let function = |name: &str| FUNCTIONS.iter().find(|(theirs, _)| *theirs == name).map(|(_, ours)| *ours);
        let scheme = match name.to_ascii_lowercase().as_str() {
            "plain" => Some(Self::Plain),
            "bcrypt" => Some(Self::Bcrypt),
            name => match name.strip_prefix("pbkdf2-") {
                Some(name) => function(name).map(Self::Pbkdf2),
                None => function(name).map(Self::Digest),
            },
        };
        scheme.ok_or(
            "use plain, md5, sha, sha256, sha512, bcrypt, or pbkdf2-FUNCTION with md4, md5, ripemd160, sha, sha224, sha256, sha384 or sha512",
        )
    }
}

impl FromStr for SaltPosition {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "prefix" => Ok(Self::Prefix),
            "suffix" => Ok(Self::Suffix),
            "disable" => Ok(Self::Disable),
            _ => Err("use prefix, suffix or disable"),
        }
    }
}

impl SaltPosition {
    /// What precedes the password, and what follows it.
    pub(super) fn around(self, salt: &[u8]) -> [&[u8]; 2] {
        match self {
            Self::Prefix => [salt, &[]],
            Self::Suffix => [&[], salt],
            Self::Disable => [&[], &[]],
        }
    }
}

pub(super) fn plain(password: &[u8]) -> Result<Credential, RowError> {
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return Err(RowError::PlainPasswordLength);
    }
    let password = std::str::from_utf8(password).map_err(RowError::PlainPasswordNotUtf8)?;
    match hash_kind(password) {
        Some(kind) => Err(RowError::HashAsPlainPassword { kind }),
        None => Ok(Credential::Password(password.into())),
    }
}

/// Describes a text that has the form of a password hash, whether or not it can be imported.
pub(super) fn hash_kind(text: &str) -> Option<&'static str> {
    /// A shorter text holds no digest.
    const HASH_BYTES_MIN: usize = 20;
    let starts_with_any = |prefixes: &[&str]| prefixes.iter().any(|prefix| text.starts_with(prefix));
    let is_scheme =
        |id: &str| !id.is_empty() && id.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    let fields: Vec<&str> = text.split('$').collect();
    match fields[..] {
        _ if text.len() < HASH_BYTES_MIN => None,
        ["PBKDF2", _, _, _, _] => Some("a PBKDF2 hash of mosquitto-go-auth or mosquitto-auth-plug"),
        ["", id, _, _, ..] if is_scheme(id) => Some("a hash in the format of crypt"),
        _ if starts_with_any(&["pbkdf2_sha", "pbkdf2:sha", "scrypt:", "argon2$", "bcrypt$"]) => {
            Some("a web framework's hash")
        }
        _ if starts_with_any(&["{SHA", "{SSHA", "{MD5}", "{SMD5}", "{CRYPT}", "{PBKDF2"]) => {
            Some("a hash in the format of LDAP")
        }
        _ => None,
    }
}

pub(super) fn salted(function: &str, position: SaltPosition, salt: &[u8], digest: &[u8]) -> Credential {
    let [prefix, suffix] = position.around(salt).map(|part| BASE64_STANDARD.encode(part));
    stored(format!("salted${function}${prefix}${suffix}${}", BASE64_STANDARD.encode(digest)))
}

pub(super) fn pbkdf2(function: &str, iterations: u32, salt: &[u8], key: &[u8]) -> Credential {
    stored(format!("pbkdf2${function}${iterations}${}${}", BASE64_STANDARD.encode(salt), BASE64_STANDARD.encode(key)))
}

/// A hash that names its own scheme: bcrypt or Argon2.
pub(super) fn self_describing(hash: &str) -> Option<Credential> {
    let is_bcrypt = ["$2a$", "$2b$", "$2y$"].iter().any(|prefix| hash.starts_with(prefix));
    let scheme = if is_bcrypt { "bcrypt" } else { hash.starts_with("$argon2").then_some("argon2")? };
    // Refuse a space, because in a stored hash it marks the start of a RabbitMQ profile.
    (!hash.contains(' ')).then(|| stored(format!("{scheme}{hash}")))
}

fn stored(text: String) -> Credential {
    Credential::Hash(PasswordHash(format!("{}{text}", PasswordHash::IMPORTED_PREFIX)))
}
