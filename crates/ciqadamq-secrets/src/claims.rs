//! Keeps the value of each named API token apart from the values of all other tokens.
//!
//! A shared value would give its holder another token's rights. The management and replication tokens may be equal.

use std::collections::BTreeMap;
use std::time::Duration;

use ciqadamq_core::{Secret, SecretName};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::Instant;

use crate::id::SecretId;
use crate::start::Resolved;

/// A value is rejected, because the token with this name has it. Completes the sentence "SOURCE ...".
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("has the value of another token, {0}")]
pub struct Duplicate(String);

impl Duplicate {
    /// What the operator can do about it.
    pub const REMEDY: &'static str = "give each token its own value (openssl rand -hex 32)";
}

/// The values that the tokens have.
#[derive(Default)]
pub(crate) struct Claims {
    read_only: Option<Secret>,
    overlap: Duration,
    tokens: Mutex<BTreeMap<SecretId, Claim>>,
}

#[derive(Default)]
struct Claim {
    current: Option<Secret>,
    /// The previous value, and the end of its overlap.
    previous: Option<(Secret, Instant)>,
    /// A rejected value that the source still has. The token's holder knows it, so no other token may get it.
    rejected: Option<Secret>,
}

impl Claim {
    fn has(&self, value: &Secret) -> bool {
        let previous = self.previous.as_ref().filter(|(_, until)| Instant::now() < *until).map(|(secret, _)| secret);
        self.current.iter().chain(previous).chain(&self.rejected).any(|own| own.expose() == value.expose())
    }
}

impl Claims {
    /// Records the values that were read at start-up. The management and replication tokens keep theirs. A named token's
    /// value counts as rejected until [`Self::claim`] accepts it, so that neither of two equal ones wins.
    pub(crate) fn new<'a>(
        read_only: Option<Secret>,
        overlap: Duration,
        secrets: impl IntoIterator<Item = &'a (SecretId, Resolved)>,
    ) -> Self {
        let mut tokens = BTreeMap::new();
        for (id, resolved) in secrets {
            let Resolved::Value(value, _) = resolved else { continue };
            let claim = match id {
                SecretId::Node(SecretName::Pepper) | SecretId::Webhook(_) | SecretId::WebhookHeaders(_) => continue,
                SecretId::Node(_) => Claim { current: Some(value.clone()), ..Claim::default() },
                SecretId::Token(_) => Claim { rejected: Some(value.clone()), ..Claim::default() },
            };
            tokens.insert(id.clone(), claim);
        }
        Self { read_only, overlap, tokens: Mutex::new(tokens) }
    }

    /// Claims a value that was read at start-up, if there is one.
    pub(crate) fn claim_first(&self, id: &SecretId, resolved: &Resolved) -> Result<(), Duplicate> {
        match resolved {
            Resolved::Value(value, _) => self.claim(id, value),
            Resolved::Absent | Resolved::Unknown(_) => Ok(()),
        }
    }

    /// Makes `value` the token's current one, unless another token has it.
    pub(crate) fn claim(&self, id: &SecretId, value: &Secret) -> Result<(), Duplicate> {
        // A group's secret grants nothing in the API, and the groups of one backend may share it.
        if id.is_of_group() {
            return Ok(());
        }
        let is_equal = |other: &Option<Secret>| other.as_ref().is_some_and(|other| other.expose() == value.expose());
        let is_named = |id: &SecretId| matches!(id, SecretId::Token(_));
        let mut tokens = self.tokens.lock();
        let mut others = tokens.iter().filter(|(other, _)| *other != id && (is_named(id) || is_named(other)));
        let owner = others.find(|(_, claim)| claim.has(value)).map(|(other, _)| other.to_string());
        let owner = owner.or_else(|| (is_named(id) && is_equal(&self.read_only)).then(|| "api.read_token".to_owned()));
        let claim = tokens.entry(id.clone()).or_default();
        claim.rejected = None;
        if is_equal(&claim.current) {
            return Ok(());
        }
        if let Some(owner) = owner {
            claim.rejected = Some(value.clone());
            return Err(Duplicate(owner));
        }
        claim.previous = claim.current.replace(value.clone()).zip(Instant::now().checked_add(self.overlap));
        Ok(())
    }

    /// Records that the source no longer has the token's rejected value.
    pub(crate) fn withdraw(&self, id: &SecretId) {
        if let Some(claim) = self.tokens.lock().get_mut(id) {
            claim.rejected = None;
        }
    }
}
