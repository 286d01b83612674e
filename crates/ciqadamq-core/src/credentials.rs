//! The stored form of a user's credentials. No other module depends on it.
//!
//! The formats of records and commands are fixed, and so is the Rust type [`User`](crate::User). They have a single text,
//! the [`PasswordHash`], for three things:
//!
//! ```text
//! $argon2id$v=19$... kept=17 {"vhost":"/",...}
//! verifier           note    profile
//! ```
//!
//! The note and the profile are optional. No backup can therefore restore a password without its restrictions. A version
//! that knows neither part cannot verify such a hash, so it refuses the login instead of applying the native ACL.
//!
//! Every node splits and joins this text when it applies the log, so the result for a given text must never change.

use std::borrow::Cow;

use crate::{PROFILE_BYTES_MAX, PasswordHash, Profile, Revision};

const NOTE_PREFIX: &str = " kept=";
const PROFILE_PREFIX: &str = " {";
const REQUEST: &str = "yes";

/// The parts of a [`PasswordHash`].
#[derive(Clone)]
pub(crate) struct Credentials<'a> {
    /// The hash against which a password is checked.
    pub(crate) verifier: &'a str,
    pub(crate) note: Option<Note<'a>>,
    /// `None` for a native user.
    pub(crate) profile: Option<EncodedProfile<'a>>,
}

/// The note about [kept sessions](crate::kept).
#[derive(Clone)]
pub(crate) struct Note<'a>(Cow<'a, str>);

/// A profile as JSON, with the space before it. A change that leaves the profile alone keeps these exact bytes.
#[derive(Clone)]
pub(crate) struct EncodedProfile<'a>(Cow<'a, str>);

impl<'a> Credentials<'a> {
    /// Finds the parts. It does not parse the profile.
    pub(crate) fn split(stored: &'a PasswordHash) -> Self {
        let (head, profile) = match stored.0.find(PROFILE_PREFIX) {
            Some(at) => (&stored.0[..at], Some(EncodedProfile(stored.0[at..].into()))),
            None => (stored.0.as_str(), None),
        };
        match head.split_once(NOTE_PREFIX) {
            Some((verifier, note)) => Self { verifier, note: Some(Note(note.into())), profile },
            None => Self { verifier: head, note: None, profile },
        }
    }

    /// The inverse of [`Self::split`].
    pub(crate) fn join(&self) -> PasswordHash {
        let (note_prefix, note) = self.note.as_ref().map_or(("", ""), |note| (NOTE_PREFIX, &note.0));
        let profile = self.profile.as_ref().map_or("", |profile| &profile.0);
        PasswordHash([self.verifier, note_prefix, note, profile].concat())
    }

    /// Parses the profile. `None` for a native user.
    pub(crate) fn decode_profile(&self) -> Option<Profile> {
        // The default allows nothing, which is the safe reading of a damaged or newer profile.
        self.profile.as_ref().map(|profile| profile.decode().unwrap_or_default())
    }
}

impl Note<'_> {
    /// The note of a command that asks to keep the sessions.
    pub(crate) fn request() -> Self {
        Self(REQUEST.into())
    }

    /// The note of a record that keeps the sessions of this login and of later ones.
    pub(crate) fn keeping_from(login: Revision) -> Self {
        Self(login.to_string().into())
    }

    pub(crate) fn is_request(&self) -> bool {
        self.0 == REQUEST
    }

    pub(crate) fn oldest_login(&self) -> Option<Revision> {
        self.0.parse().ok().map(Revision)
    }
}

impl EncodedProfile<'_> {
    pub(crate) fn new(profile: &Profile) -> Self {
        // Strings and numbers always serialise. The fallback allows nothing.
        let json = serde_json::to_string(profile).unwrap_or_else(|_| "{}".into());
        Self(format!(" {json}").into())
    }

    fn decode(&self) -> Result<Profile, String> {
        if self.0.len() > PROFILE_BYTES_MAX {
            return Err(format!("the permissions exceed {PROFILE_BYTES_MAX} bytes"));
        }
        serde_json::from_str(&self.0).map_err(|error| format!("invalid permissions: {error}"))
    }
}

impl PasswordHash {
    /// The verifier of a user without a password. Nothing matches it.
    pub const LOCKED: &str = "!";
    /// Starts a RabbitMQ verifier. `sha256`, `sha512` or `md5` follows, then `$` and RabbitMQ's base64 text.
    pub const RABBITMQ_PREFIX: &str = "$rabbitmq-";
    /// Starts a verifier from Mosquitto or EMQX. The README of `ciqadamq-auth` lists the schemes that can follow.
    pub const IMPORTED_PREFIX: &str = "$imported-";

    /// Joins a verifier and a profile.
    pub fn with_profile(verifier: &str, profile: &Profile) -> Self {
        Credentials { verifier, note: None, profile: Some(EncodedProfile::new(profile)) }.join()
    }

    /// The hash without the profile.
    pub fn verifier(&self) -> &str {
        Credentials::split(self).verifier
    }

    /// The size of the stored profile. 0 for a native user.
    pub fn profile_bytes(&self) -> usize {
        Credentials::split(self).profile.map_or(0, |profile| profile.0.len())
    }

    /// `None` for a native user. An unreadable profile allows nothing.
    ///
    /// Each call parses the JSON. For logins and messages, use [`Account::profile`](crate::Account::profile).
    pub fn profile(&self) -> Option<Profile> {
        Credentials::split(self).decode_profile()
    }

    /// Like [`Self::profile`], but says why a profile is unreadable.
    pub fn try_profile(&self) -> Result<Option<Profile>, String> {
        Credentials::split(self).profile.map(|profile| profile.decode()).transpose()
    }

    /// The verifier and the profile, for exports and backups. The note of kept sessions is valid only in its own directory.
    #[must_use]
    pub fn portable(&self) -> Self {
        Credentials { note: None, ..Credentials::split(self) }.join()
    }
}

#[cfg(test)]
mod released;
#[cfg(test)]
mod tests;
