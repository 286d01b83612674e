//! Resolves host names, and uses their last addresses while the DNS is slow or failing.
//!
//! The system's resolver waits 5 s for a silent name server, which is longer than most connections may take. A look-up
//! therefore outlives the connection that wanted it, and the whole process shares its result. This is no cache: each
//! new connection asks again, and takes the last addresses only if the response is late or reports a failure of the DNS.

mod connected;
mod endpoint;
mod lookups;
mod name;

use std::sync::Arc;

use reqwest::Url;
use reqwest::dns::{Addrs, Resolve, Resolving};

pub use self::endpoint::Endpoint;
use self::lookups::{Attempts, Security};
use self::name::Name;

/// The start of the error text for a name without an address.
pub const NAME_UNRESOLVED: &str = "cannot resolve the name";

/// The resolver for an HTTP client.
#[derive(Debug)]
pub struct Resolver(Security);

impl Resolver {
    /// The argument for `ClientBuilder::dns_resolver`.
    pub fn shared() -> Arc<Self> {
        Arc::new(Self(Security::Plain))
    }

    /// The same for a client that calls only this URL. See [`Endpoint::with_tls`].
    pub fn for_url(url: &Url) -> Arc<Self> {
        if url.scheme() == "https" { Arc::new(Self(Security::Tls)) } else { Self::shared() }
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: reqwest::dns::Name) -> Resolving {
        let name = Name::shared(name.as_str());
        let security = self.0;
        Box::pin(async move { Ok(Box::new(name.addresses(security, Attempts::One).await?.into_iter()) as Addrs) })
    }
}
