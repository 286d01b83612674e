//! Logins, and the checks of their actions.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use ciqadamq_core::{LoginService, ServiceAction, ServiceRefusal, ServiceRights, escape_sparkplug};

use crate::cache::{Allowed, Slot};
use crate::client::{ServiceClient, SetupError, Turn};
use crate::config::AuthHttpConfig;
use crate::metrics::Metrics;
use crate::protocol::{Caller, Request};

pub(crate) struct HttpLogins {
    shared: Arc<Shared>,
    next_number: AtomicU64,
}

struct Shared {
    client: ServiceClient,
    allowed: Allowed,
    metrics: Arc<Metrics>,
}

struct Rights {
    shared: Arc<Shared>,
    number: u64,
    caller: Caller,
    /// The permit that the password check used. The first call of `check` reuses it, so a login that has begun finishes
    /// without queueing again behind later logins.
    login_turn: Mutex<Option<Turn>>,
}

impl HttpLogins {
    pub(crate) fn new(config: AuthHttpConfig, metrics: Metrics) -> Result<Self, SetupError> {
        let allowed = Allowed::new(&config);
        let metrics = Arc::new(metrics);
        let client = ServiceClient::new(config, metrics.clone())?;
        Ok(Self { shared: Arc::new(Shared { client, allowed, metrics }), next_number: AtomicU64::new(0) })
    }

    fn begin(&self, username: &str, client_id: Option<&str>) -> Rights {
        let config = self.shared.client.config();
        let caller = Caller {
            username: username.into(),
            client_id: client_id.map(Into::into),
            vhost: config.vhost.clone(),
            exchange: config.exchange.clone(),
            tags: String::new(),
        };
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        Rights { shared: self.shared.clone(), number, caller, login_turn: Mutex::default() }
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
        let mut rights = self.begin(username, client_id);
        rights.caller.tags = rights.check_password(password).await?;
        Ok(Arc::new(rights))
    }

    async fn authorize(
        &self,
        username: &str,
        password: Option<&[u8]>,
        client_id: Option<&str>,
        tags: &[String],
    ) -> Result<Arc<dyn ServiceRights>, ServiceRefusal> {
        let mut rights = self.begin(username, client_id);
        // RabbitMQ sends the password even to a service that only authorizes, and ignores the tags of its response.
        if let Some(password) = password {
            rights.check_password(password).await?;
        }
        rights.caller.tags = tags.join(" ");
        Ok(Arc::new(rights))
    }
}

#[async_trait]
impl ServiceRights for Rights {
    async fn check(&self, action: ServiceAction<'_>) -> Result<(), ServiceRefusal> {
        let mut turn = self.login_turn.lock().ok().and_then(|mut turn| turn.take());
        // A Will is checked at the login, before any hook has rewritten its topic.
        let escaped = match action {
            ServiceAction::Publish(topic) if self.shared.client.config().sparkplug => escape_sparkplug(topic),
            _ => None,
        };
        let action = escaped.as_deref().map_or(action, ServiceAction::Publish);
        for request in self.caller.requests(action).ok_or(ServiceRefusal::Denied)? {
            self.require(&request, &mut turn).await?;
        }
        Ok(())
    }

    fn concurrent_checks(&self) -> usize {
        // Use at most half of the free permits, so that the rest stay free for the clients that are online.
        (self.shared.client.free_permission_turns() / 2).max(1)
    }
}

impl Rights {
    /// Returns the user's tags.
    async fn check_password(&mut self, password: &[u8]) -> Result<String, ServiceRefusal> {
        let request = self.caller.login(password);
        let mut turn = None;
        let tags = self.require(&request, &mut turn).await?;
        self.login_turn = Mutex::new(turn);
        Ok(tags)
    }

    /// Returns the tags of the response.
    async fn require(&self, request: &Request, turn: &mut Option<Turn>) -> Result<String, ServiceRefusal> {
        let Shared { client, allowed, metrics } = &*self.shared;
        let slot = allowed.slot(request, self.number);
        if let Some(tags) = slot.as_ref().and_then(Slot::tags) {
            metrics.cache_hits.inc();
            return Ok(tags);
        }
        let tags = client.ask(request, turn).await?;
        if let Some(slot) = slot {
            slot.fill(&tags);
        }
        Ok(tags)
    }
}

impl fmt::Debug for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rights").field("username", &self.caller.username).finish_non_exhaustive()
    }
}
