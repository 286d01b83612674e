//! The API's bearer tokens, which are compared in constant time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{ApiScope, Pattern, Secret};
use parking_lot::RwLock;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use thiserror::Error;

use crate::bearer::{Bearer, NamedToken};

/// Longest token in bytes.
pub(crate) const TOKEN_BYTES_MAX: usize = 4096;
/// The shortest token in a file, in bytes. The configuration checks its own tokens.
pub(crate) const TOKEN_BYTES_MIN: usize = 16;
/// Stands in for the digest of a revoked token. No known value has this digest.
const REVOKED: [u8; 32] = [0; 32];

/// Which of the two credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// The token of operators and backends.
    Management,
    /// The token that the nodes use among themselves, for `/internal/*`.
    Replication,
}

/// Why a token cannot be used. Never holds the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TokenError {
    /// The token is empty.
    #[error("the token is empty; set a value, or remove the setting to generate one")]
    Empty,
    /// The token is short enough to guess.
    #[error("the token has fewer than {TOKEN_BYTES_MIN} characters")]
    TooShort,
    /// The token is too long for an HTTP header.
    #[error("the token has more than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    /// The token has a character that an HTTP header cannot carry.
    #[error("the token must be printable ASCII without spaces")]
    Characters,
    /// The read-only token equals a token with more rights.
    #[error("the read-only token must differ from the management and replication tokens")]
    Reused,
}

/// A token as it is kept: its SHA-256. Digests have one length, so comparing them does not tell the token's length.
struct Slot {
    current: [u8; 32],
    /// The previous token, and the end of its overlap.
    previous: Option<([u8; 32], Instant)>,
}

impl Slot {
    fn new(token: &Secret) -> Result<Self, TokenError> {
        check_token(token.expose())?;
        Ok(Self { current: digest(token.expose()), previous: None })
    }

    /// Continues `old`, whose token stays valid for `overlap`.
    fn take_over(&mut self, old: &Self, overlap: Duration) {
        // A file may be replaced in two steps, so the new value must not end the overlap that the deletion has begun.
        if bool::from(old.current.ct_eq(&self.current) | old.current.ct_eq(&REVOKED)) {
            self.previous = old.previous;
        } else {
            // A duration beyond the clock's range means no overlap rather than an endless one.
            self.previous = Instant::now().checked_add(overlap).map(|until| (old.current, until));
        }
    }

    fn admits(&self, presented: &[u8; 32], now: Instant) -> bool {
        let current = self.current.ct_eq(presented);
        // Always compare both, so that the time does not reveal which one matched.
        let previous = self
            .previous
            .as_ref()
            .map_or(0.into(), |(token, until)| token.ct_eq(presented) & u8::from(now < *until).into());
        bool::from(current | previous)
    }
}

/// The token that `/internal/*` accepts.
enum Replication {
    /// The replication token.
    Own(Slot),
    /// The management token, because there is no replication token.
    Management,
    /// None, until it is known whether a replication token exists.
    Closed,
}

/// Decides whether a presented token is accepted.
type Check = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// The accepted tokens. The API shares them with the code that rotates them.
///
/// In a cluster every node has its own copy; after a rotation the overlap covers the time until all have the new one.
pub struct Tokens {
    management: RwLock<Slot>,
    replication: RwLock<Replication>,
    retired: Option<Check>,
    read_only: Option<Slot>,
    /// A named token has no slot until its value is known.
    named: Vec<(Arc<NamedToken>, RwLock<Option<Slot>>)>,
}

impl Tokens {
    /// Takes the management token, and the replication token if there is one. Without it `/internal/*` takes the
    /// management token.
    pub fn new(management: &Secret, replication: Option<&Secret>) -> Result<Self, TokenError> {
        let replication = match replication {
            Some(token) => Replication::Own(Slot::new(token)?),
            None => Replication::Management,
        };
        Ok(Self {
            management: RwLock::new(Slot::new(management)?),
            replication: RwLock::new(replication),
            retired: None,
            read_only: None,
            named: Vec::new(),
        })
    }

    /// Adds the token for monitoring and support, which changes nothing and sees no payload, hash or backup.
    pub fn with_read_only(self, token: &Secret) -> Result<Self, TokenError> {
        if [Credential::Management, Credential::Replication].iter().any(|other| self.admits(*other, token.expose())) {
            return Err(TokenError::Reused);
        }
        Ok(Self { read_only: Some(Slot::new(token)?), ..self })
    }

    /// Lets `/internal/*` also accept an earlier token for as long as `is_needed` says that other nodes depend on it.
    #[must_use]
    pub fn with_retired(self, is_needed: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Self {
        Self { retired: Some(Box::new(is_needed)), ..self }
    }

    /// Adds a named token. It is accepted once [`Tokens::replace_named`] has given it a value that no other token has.
    ///
    /// With `userids`, the scope `users` reaches only the userids in which that pattern occurs.
    #[must_use]
    pub fn with_named(mut self, name: &str, scopes: &[ApiScope], userids: Option<Pattern>) -> Self {
        self.named.push((Arc::new(NamedToken::new(name, scopes, userids)), RwLock::new(None)));
        self
    }

    /// Sets or rotates a named token, as [`Tokens::replace`] does. An unknown name changes nothing.
    pub fn replace_named(&self, name: &str, new: &Secret, overlap: Duration) -> Result<(), TokenError> {
        self.set_named(name, Slot::new(new)?, overlap);
        Ok(())
    }

    /// Leaves a named token without a value. Its last one stays valid for `overlap`.
    pub fn revoke_named(&self, name: &str, overlap: Duration) {
        self.set_named(name, Slot { current: REVOKED, previous: None }, overlap);
    }

    fn set_named(&self, name: &str, mut slot: Slot, overlap: Duration) {
        if let Some((_, place)) = self.named.iter().find(|(token, _)| token.name == name) {
            let mut place = place.write();
            if let Some(old) = &*place {
                slot.take_over(old, overlap);
            }
            *place = Some(slot);
        }
    }

    /// The token with this value, on a route that takes `credential`.
    pub(crate) fn identify(&self, credential: Credential, presented: &[u8]) -> Option<Bearer> {
        if self.is_read_only(presented) {
            return Some(Bearer::ReadOnly);
        }
        if self.admits(credential, presented) {
            return Some(Bearer::Unrestricted(self.name(credential)));
        }
        let [token] = self.named_with(presented)[..] else { return None };
        Some(Bearer::Named(token.clone()))
    }

    /// The names of the named tokens.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.named.iter().map(|(token, _)| token.name.as_str())
    }

    fn named_with(&self, presented: &[u8]) -> Vec<&Arc<NamedToken>> {
        let presented = digest(presented);
        let now = Instant::now();
        let admits =
            |slot: &RwLock<Option<Slot>>| slot.read().as_ref().is_some_and(|slot| slot.admits(&presented, now));
        self.named.iter().filter(|(_, slot)| admits(slot)).map(|(token, _)| token).collect()
    }

    fn is_read_only(&self, presented: &[u8]) -> bool {
        self.read_only.as_ref().is_some_and(|slot| slot.admits(&digest(presented), Instant::now()))
    }

    /// Closes `/internal/*` until [`Tokens::replace`] or [`Tokens::open_with_management`]. Use it while it is unknown
    /// whether a replication token exists, so that the management token does not get access by default.
    pub fn close_replication(&self) {
        *self.replication.write() = Replication::Closed;
    }

    /// Lets a closed `/internal/*` accept the management token, once it is known that there is no replication token.
    pub fn open_with_management(&self) {
        let mut place = self.replication.write();
        if matches!(*place, Replication::Closed) {
            *place = Replication::Management;
        }
    }

    /// Rotates a token. The previous one stays valid for `overlap`, and any older one ends at once. Passing the current
    /// token changes nothing.
    pub fn replace(&self, credential: Credential, new: &Secret, overlap: Duration) -> Result<(), TokenError> {
        let mut slot = Slot::new(new)?;
        match credential {
            Credential::Management => {
                let mut place = self.management.write();
                slot.take_over(&place, overlap);
                *place = slot;
            }
            Credential::Replication => {
                let mut place = self.replication.write();
                match &*place {
                    Replication::Own(old) => slot.take_over(old, overlap),
                    // Other nodes may not have heard of the first replication token yet.
                    Replication::Management => slot.take_over(&self.management.read(), overlap),
                    Replication::Closed => {}
                }
                *place = Replication::Own(slot);
            }
        }
        Ok(())
    }

    /// Whether `/internal/*` takes the management token.
    pub(crate) fn management_opens_internal(&self) -> bool {
        matches!(*self.replication.read(), Replication::Management)
    }

    /// The name of the token that currently serves as `credential`, for audit events.
    pub fn name(&self, credential: Credential) -> &'static str {
        match credential {
            Credential::Replication if !self.management_opens_internal() => "replication",
            _ => "management",
        }
    }

    /// Whether `presented` is accepted as `credential`.
    pub fn admits(&self, credential: Credential, presented: &[u8]) -> bool {
        let (hashed, now) = (digest(presented), Instant::now());
        if credential == Credential::Management {
            return self.management.read().admits(&hashed, now);
        }
        let is_in_force = match &*self.replication.read() {
            Replication::Own(slot) => slot.admits(&hashed, now),
            Replication::Management => self.management.read().admits(&hashed, now),
            Replication::Closed => return false,
        };
        is_in_force || self.retired.as_ref().is_some_and(|is_needed| is_needed(presented))
    }
}

impl std::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tokens(redacted)")
    }
}

/// Whether these bytes can be a token at all.
pub(crate) fn check_token(token: &[u8]) -> Result<(), TokenError> {
    match token {
        [] => Err(TokenError::Empty),
        long if long.len() > TOKEN_BYTES_MAX => Err(TokenError::TooLong),
        token if !token.iter().all(u8::is_ascii_graphic) => Err(TokenError::Characters),
        _ => Ok(()),
    }
}

fn digest(token: &[u8]) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use Credential::{Management, Replication};

    fn secret(text: &str) -> Secret {
        Secret::new(text)
    }

    #[test]
    fn only_the_exact_token_is_accepted() {
        let tokens = Tokens::new(&secret("abc"), None).unwrap();
        assert!(tokens.admits(Management, b"abc"));
        for wrong in [&b""[..], b"ab", b"abcd", b"abd", b"ABC", b"abc "] {
            assert!(!tokens.admits(Management, wrong));
        }
    }

    #[test]
    fn internal_routes_accept_the_management_token_only_without_a_replication_token() {
        let tokens = Tokens::new(&secret("m"), None).unwrap();
        assert!(tokens.admits(Replication, b"m") && tokens.management_opens_internal());
        let tokens = Tokens::new(&secret("m"), Some(&secret("r"))).unwrap();
        assert!(tokens.admits(Replication, b"r") && !tokens.admits(Replication, b"m"));
        assert!(!tokens.admits(Management, b"r"));
    }

    #[test]
    fn after_a_rotation_the_previous_token_works_for_the_overlap_and_the_one_before_does_not() {
        let tokens = Tokens::new(&secret("one"), None).unwrap();
        tokens.replace(Management, &secret("two"), Duration::from_secs(600)).unwrap();
        assert!(tokens.admits(Management, b"one") && tokens.admits(Management, b"two"));
        // Setting the same token again neither ends nor restarts the overlap.
        tokens.replace(Management, &secret("two"), Duration::ZERO).unwrap();
        assert!(tokens.admits(Management, b"one"));
        tokens.replace(Management, &secret("three"), Duration::ZERO).unwrap();
        assert!(!tokens.admits(Management, b"one") && !tokens.admits(Management, b"two"));
        assert!(tokens.admits(Management, b"three"));
    }

    #[test]
    fn internal_routes_are_closed_while_the_replication_token_is_unknown() {
        let tokens = Tokens::new(&secret("m"), None).unwrap();
        tokens.close_replication();
        assert!(!tokens.admits(Replication, b"m") && !tokens.management_opens_internal());
        assert!(tokens.admits(Management, b"m"));
        tokens.open_with_management();
        assert!(tokens.admits(Replication, b"m"));
        tokens.close_replication();
        tokens.replace(Replication, &secret("r"), Duration::from_secs(600)).unwrap();
        assert!(tokens.admits(Replication, b"r") && !tokens.admits(Replication, b"m"));
        tokens.open_with_management();
        assert!(!tokens.admits(Replication, b"m"), "what is open with its own token stays so");
    }

    #[test]
    fn the_management_token_overlaps_with_the_first_replication_token() {
        let tokens = Tokens::new(&secret("m"), None).unwrap();
        tokens.replace(Replication, &secret("r"), Duration::from_secs(600)).unwrap();
        assert!(tokens.admits(Replication, b"r") && tokens.admits(Replication, b"m"));
        tokens.replace(Replication, &secret("s"), Duration::ZERO).unwrap();
        assert!(!tokens.admits(Replication, b"r") && !tokens.admits(Replication, b"m"));
    }

    #[test]
    fn a_token_that_no_header_can_carry_is_refused() {
        for (bad, why) in [
            ("", TokenError::Empty),
            ("a b", TokenError::Characters),
            ("é", TokenError::Characters),
            ("a\n", TokenError::Characters),
        ] {
            assert_eq!(Tokens::new(&secret(bad), None).unwrap_err(), why);
        }
        assert_eq!(Tokens::new(&secret(&"x".repeat(4097)), None).unwrap_err(), TokenError::TooLong);
        let tokens = Tokens::new(&secret("good"), None).unwrap();
        assert!(tokens.replace(Management, &secret(""), Duration::ZERO).is_err());
        assert!(tokens.admits(Management, b"good"));
    }

    #[test]
    fn tokens_do_not_show_in_debug_output() {
        let tokens = Tokens::new(&secret("hunter2"), None).unwrap();
        assert_eq!(format!("{tokens:?}"), "Tokens(redacted)");
    }
}
