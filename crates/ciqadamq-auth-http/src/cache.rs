//! Remembers the requests that the service has allowed.

use std::time::Duration;

use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use sha2::{Digest as _, Sha256};

use crate::config::AuthHttpConfig;
use crate::protocol::Request;

type Digest = [u8; 32];
/// Holds the tags of each response. Using an entry does not extend its life.
type Responses = Cache<Digest, Box<str>>;

/// The caches of allowed logins and allowed permissions. Each is `None` if it is turned off.
pub(crate) struct Allowed {
    logins: Option<Responses>,
    permissions: Option<Responses>,
    /// Salts the digests that serve as keys, because a request can hold a password.
    salt: [u8; 32],
}

/// The place of one request in the cache.
pub(crate) struct Slot<'a> {
    responses: &'a Responses,
    digest: Digest,
}

impl Allowed {
    pub(crate) fn new(config: &AuthHttpConfig) -> Self {
        let responses = |ttl: Duration| {
            let builder =
                Cache::builder().max_capacity(config.cache_entries_max).eviction_policy(EvictionPolicy::lru());
            (!ttl.is_zero()).then(|| builder.time_to_live(ttl).build())
        };
        Self {
            logins: responses(config.login_cache_ttl),
            permissions: responses(config.cache_ttl),
            salt: rand::random(),
        }
    }

    /// `None` if such requests are not cached. A permission holds only for the login with this number.
    pub(crate) fn slot(&self, request: &Request, login_number: u64) -> Option<Slot<'_>> {
        let (responses, scope) = if request.path.is_for_login() {
            (self.logins.as_ref()?, 0)
        } else {
            (self.permissions.as_ref()?, login_number)
        };
        let digest = Sha256::new_with_prefix(self.salt).chain_update(scope.to_be_bytes()).chain_update(&request.form);
        Some(Slot { responses, digest: digest.finalize().into() })
    }
}

impl Slot<'_> {
    pub(crate) fn tags(&self) -> Option<String> {
        self.responses.get(&self.digest).map(String::from)
    }

    pub(crate) fn fill(self, tags: &str) {
        self.responses.insert(self.digest, tags.into());
    }
}
