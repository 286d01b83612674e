//! Logins, and the cache of what the service has allowed each of them.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use ciqadamq_core::{LoginService, ServiceAction, ServiceRefusal, ServiceRights};
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use sha2::{Digest as _, Sha256};

use crate::client::{Client, SetupError, Turn};
use crate::config::AuthHttpConfig;
use crate::metrics::Metrics;
use crate::protocol::{Caller, Path, Request};

/// A login's number, and the digest of a request. With the number, a new login relies on no earlier response.
type CacheKey = (u64, [u8; 32]);

pub(crate) struct HttpLogins {
    shared: Arc<Shared>,
    next_number: AtomicU64,
}

struct Shared {
    client: Client,
    /// The allowed requests. `None` if the cache is off.
    allowed: Option<Cache<CacheKey, ()>>,
    metrics: Arc<Metrics>,
}

struct Rights {
    shared: Arc<Shared>,
    number: u64,
    caller: Caller,
    /// The turn in which the password was checked. The first check uses it, so a login ends before later ones begin.
    login_turn: Mutex<Option<Turn>>,
}

impl HttpLogins {
    pub(crate) fn new(config: AuthHttpConfig, metrics: Metrics) -> Result<Self, SetupError> {
        let allowed = (!config.cache_ttl.is_zero()).then(|| {
            Cache::builder()
                .max_capacity(config.cache_entries_max)
                .eviction_policy(EvictionPolicy::lru())
                .time_to_live(config.cache_ttl)
                .build()
        });
        let metrics = Arc::new(metrics);
        let client = Client::new(config, metrics.clone())?;
        Ok(Self { shared: Arc::new(Shared { client, allowed, metrics }), next_number: AtomicU64::new(0) })
    }
}

#[async_trait]
impl LoginService for HttpLogins {
    async fn log_in(
        &self,
        username: &str,
        password: &[u8],
        client_id: Option<&str>,
    ) -> Result<Arc<dyn ServiceRights>, ServiceRefusal> {
        let client = &self.shared.client;
        let mut caller = Caller {
            username: username.into(),
            client_id: client_id.map(Into::into),
            vhost: client.config().vhost.clone(),
            exchange: client.config().exchange.clone(),
            tags: String::new(),
        };
        let request = caller.login(password);
        let mut turn = None;
        caller.tags = client.ask(&request, &mut turn).await?;
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        Ok(Arc::new(Rights { shared: self.shared.clone(), number, caller, login_turn: Mutex::new(turn) }))
    }
}

#[async_trait]
impl ServiceRights for Rights {
    async fn check(&self, action: ServiceAction<'_>) -> Result<(), ServiceRefusal> {
        let mut turn = self.login_turn.lock().ok().and_then(|mut turn| turn.take());
        for request in self.caller.requests(action).ok_or(ServiceRefusal::Denied)? {
            self.require(&request, &mut turn).await?;
        }
        Ok(())
    }
}

impl Rights {
    async fn require(&self, request: &Request, turn: &mut Option<Turn>) -> Result<(), ServiceRefusal> {
        let Shared { client, allowed, metrics } = &*self.shared;
        // A login asks about its virtual host only once.
        let Some(allowed) = allowed.as_ref().filter(|_| request.path != Path::Vhost) else {
            return client.ask(request, turn).await.map(drop);
        };
        let key: CacheKey = (self.number, Sha256::digest(&request.form).into());
        if allowed.get(&key).is_some() {
            metrics.cache_hits.inc();
            return Ok(());
        }
        client.ask(request, turn).await?;
        allowed.insert(key, ());
        Ok(())
    }
}

impl fmt::Debug for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rights").field("username", &self.caller.username).finish_non_exhaustive()
    }
}
