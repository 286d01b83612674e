//! The REST API.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_config::{SecretsProvider, settings};
use ciqadamq_core::SessionControl;
use ciqadamq_rest::{RestDeps, RestHandle, RestTransport};
use tracing::warn;

use super::{Node, has_acl, secrets};
use crate::banner;

impl Node<'_> {
    /// Opens the REST API and RabbitMQ's management API, unless they are switched off.
    pub(super) async fn open_api(&mut self, sessions: Arc<dyn SessionControl>) -> anyhow::Result<Option<RestHandle>> {
        self.register_rabbitmq(sessions.clone()).await.context("ciqadamq-rabbitmq")?;
        if !self.starts("ciqadamq-rest") {
            return Ok(None);
        }
        let rotates = self.config.secrets.provider() != SecretsProvider::Environment;
        let deps = RestDeps {
            directory: self.users.clone(),
            passwords: self.pool.clone(),
            sessions,
            rules: self.rules.clone(),
            health: self.health.clone(),
            internal: self.internal.clone(),
            peers: self.peers.clone(),
            cluster: self.parts.clone(),
            tokens: secrets::tokens(self.config, &self.secrets, self.rotation.clone())?,
            refresh: rotates.then(|| self.secrets.clone() as _),
            metrics: self.metrics.clone(),
            memory_pool: self.memory_pool.clone(),
            requests: self.requests.clone(),
        };
        let config = settings::rest(self.config, has_acl(self.config), env!("CARGO_PKG_VERSION"));
        let transport = RestTransport {
            tls: self.certificates.api.clone(),
            proxy_protocol: settings::proxy_protocol(&self.config.mqtt),
        };
        let rest = ciqadamq_rest::register(&self.scx, config, transport, deps).await.context("ciqadamq-rest")?;
        if let Some(addr) = rest.local_addr() {
            banner::listener("api.addr", addr);
            self.listeners.add("api.addr", addr);
            self.record_api_url(addr);
        }
        if let Some(addr) = rest.internal_addr() {
            self.listeners.add("api.internal_addr", addr);
        }
        Ok(Some(rest))
    }

    /// Writes the API's URL to a file, because `ciqadamq health` must find this process whatever happens to the
    /// configuration file.
    fn record_api_url(&self, addr: SocketAddr) {
        let path = self.config.db.api_url_file();
        if let Err(error) = std::fs::write(&path, ciqadamq_cli::local_url(self.config, addr) + "\n") {
            warn!(path = %path.display(), %error, "the API's address was not recorded; `ciqadamq health` needs a valid configuration");
        }
    }
}
