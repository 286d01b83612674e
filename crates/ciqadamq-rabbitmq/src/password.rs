//! A user's password as RabbitMQ states it.

use base64::prelude::{BASE64_STANDARD, Engine as _};
pub(crate) use ciqadamq_api::import::Password;
use ciqadamq_core::PasswordHash;

use crate::fields::{Fields, Input};

/// The `hashing_algorithm` that the management API shows. Sending it back without a hash keeps the password.
pub(crate) const WITHHELD: &str = "withheld";
/// The `password_hash` that the management API shows: "withheld" in base64. Sending it back keeps the password,
/// whatever the algorithm. An empty hash would not work, because tools omit it, and a PUT without a hash erases the
/// password.
pub(crate) const WITHHELD_HASH: &str = "d2l0aGhlbGQ=";

/// RabbitMQ's default algorithm.
pub(crate) const SHA256: &str = "rabbit_password_hashing_sha256";
/// The algorithm up to RabbitMQ 3.5.
pub(crate) const MD5: &str = "rabbit_password_hashing_md5";
const SHA512: &str = "rabbit_password_hashing_sha512";

/// Reads `password`, or `password_hash` and `hashing_algorithm`.
pub(crate) fn read_password(user: Fields<'_>, default_algorithm: &str) -> Input<Password> {
    let stated = user.json.find("hashing_algorithm").map(|value| value.as_str());
    let algorithm = stated.as_ref().map_or(Some(default_algorithm), Option::as_deref);
    let password = user.optional_text("password")?;
    let hash = user.optional_text("password_hash")?;
    let hash = match (password.as_deref(), hash.as_deref()) {
        // A tool has read the user and set a new password.
        (Some(password), Some(WITHHELD_HASH)) if !password.is_empty() => {
            return Ok(Password::Plain { plain: password.into() });
        }
        (Some(_), Some(_)) => return Err(user.error("password", "cannot be given together with password_hash")),
        (None, Some(WITHHELD_HASH)) => return Ok(Password::KEEP),
        (None, None | Some("")) if algorithm == Some(WITHHELD) => return Ok(Password::KEEP),
        (None | Some(""), None | Some("")) => return Ok(unusable("has no password")),
        (Some(password), None) => return Ok(Password::Plain { plain: password.into() }),
        (None, Some(hash)) => hash,
    };
    // The `base64` program wraps a SHA-512 hash, and Erlang ignores the line break.
    let hash: String = hash.split_ascii_whitespace().collect();
    let bytes = BASE64_STANDARD.decode(&hash).map_err(|_| user.error("password_hash", "is not base64"))?;
    // A tool may send a new hash with the algorithm that it has read, or with none.
    let is_unstated = stated.is_none() || algorithm == Some(WITHHELD);
    let name = match (algorithm, bytes.len()) {
        (Some(WITHHELD), 36) => "sha256",
        (_, 68) if is_unstated => "sha512",
        (Some(SHA256), 36) => "sha256",
        (Some(SHA512), 68) => "sha512",
        (Some(MD5), 20) => "md5",
        (Some(SHA256 | SHA512 | MD5), _) => {
            return Ok(unusable("has a password hash whose length does not fit its algorithm"));
        }
        _ => return Ok(unusable("has an unknown hashing algorithm")),
    };
    Ok(Password::Hash { hash: format!("{}{name}${hash}", PasswordHash::RABBITMQ_PREFIX) })
}

fn unusable(reason: &str) -> Password {
    Password::Unusable { unusable: reason.into() }
}
