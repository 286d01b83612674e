//! Registers the plugins, in their order.

use std::num::NonZeroU32;
use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_auth::{AdmissionDeps, Authenticator, LoginOptions};
use ciqadamq_broker::{Connections, Deps, RetainedBy, Start, StoragePlugins, Store};
use ciqadamq_config::{official, settings};
use ciqadamq_core::{FilterCache, RetainedQuota};
use ciqadamq_retain::Keeper;
use ciqadamq_session_log::ClusterDeps;
use ciqadamq_topic_acl::PublishCheck;
use prometheus::IntCounterVec;
use tracing::warn;

use super::{Node, has_acl};

/// The plugins that later steps need.
pub(super) struct Plugins {
    pub(super) auth: Option<Arc<Authenticator>>,
    pub(super) acl: Option<PublishCheck>,
    pub(super) retained: Option<Arc<Keeper>>,
    pub(super) store: Store,
    pub(super) filter_cache: Option<Arc<dyn FilterCache>>,
    pub(super) dropped: Option<IntCounterVec>,
}

impl Node<'_> {
    /// Registers the connection plugin, which also starts the session log.
    pub(super) async fn register_connections(&self) -> anyhow::Result<Start> {
        let cluster = self.config.cluster.enabled.then(|| ClusterDeps {
            peers: self.peers.clone(),
            services: self.internal.clone(),
            users: self.users.clone(),
            directory: self.users.clone(),
        });
        let deps = Deps {
            log: self.log.clone(),
            cluster,
            directory: Some(self.users.clone()),
            health: self.health.clone(),
            principals: self.principals.clone(),
            memory_pool: self.memory_pool.clone(),
            version: env!("CARGO_PKG_VERSION"),
        };
        Start::register(&self.scx, settings::broker(self.config), deps, &self.metrics).await
    }

    /// Registers the remaining plugins. The connection plugin, the APIs and the cluster's plugins are already running.
    pub(super) async fn register_plugins(&self, broker: &Start) -> anyhow::Result<Plugins> {
        let (scx, metrics) = (&self.scx, &self.metrics);
        let mut filter_cache = None;
        if self.starts("ciqadamq-router") {
            filter_cache = Some(ciqadamq_router::register(scx, metrics).await.context("ciqadamq-router")?);
        }
        official::register(scx, self.config).await?;
        let storage = StoragePlugins::adapt(scx).await;
        if self.starts("ciqadamq-expiry") {
            let cap = NonZeroU32::new(self.config.mqtt.message_expiry_secs).unwrap_or(NonZeroU32::MIN);
            ciqadamq_expiry::register(scx, cap).await.context("ciqadamq-expiry")?;
        }
        let store =
            broker.register_store(storage, self.retained_by(), metrics).await.context("ciqadamq-session-store")?;
        let mut dropped = None;
        if self.starts("ciqadamq-metrics") {
            dropped = Some(ciqadamq_metrics::register(scx, metrics).await.context("ciqadamq-metrics")?);
        }
        if self.starts("ciqadamq-user-store") {
            ciqadamq_user_store::register(scx, &self.users).await.context("ciqadamq-user-store")?;
        }
        let retained = self.register_retain().await?;
        let acl =
            self.register_acl(store.retained_quota().or_else(|| retained.clone().map(|keeper| keeper as _))).await?;
        let auth = self.register_admission(broker.connections()).await.context("ciqadamq-auth")?;
        Ok(Plugins { auth, acl, retained, store, filter_cache, dropped })
    }

    /// Whether the session log keeps the Retained Messages.
    pub(super) fn logs_retained(&self) -> bool {
        self.config.keeps_sessions() && !self.config.plugins.starts("rmqtt-retainer", false)
    }

    /// `None` if sessions are not kept.
    fn retained_by(&self) -> Option<RetainedBy> {
        self.config.keeps_sessions().then(|| match (self.logs_retained(), self.starts("ciqadamq-retain")) {
            (false, _) => RetainedBy::Plugin,
            (true, false) => RetainedBy::Log,
            (true, true) => RetainedBy::LogWithOwners,
        })
    }

    /// `None` if the built-in users are not in use.
    async fn register_admission(&self, connections: &Arc<Connections>) -> anyhow::Result<Option<Arc<Authenticator>>> {
        if !self.starts("ciqadamq-auth") {
            return Ok(None);
        }
        if self.config.auth.disabled {
            ciqadamq_auth::register_open_admission(&self.scx).await?;
            return Ok(None);
        }
        let deps = AdmissionDeps {
            directory: self.users.clone(),
            rules: has_acl(self.config).then(|| self.rules.clone()),
            principals: self.principals.clone(),
            pool: self.pool.clone(),
            sessions: connections.clone(),
            options: self.login_options().await?,
        };
        let auth = ciqadamq_auth::register_admission(&self.scx, &self.auth, deps, &self.metrics).await?;
        if self.config.cluster.enabled {
            auth.share_verifiers(self.peers.clone(), &self.internal);
        }
        Ok(Some(auth))
    }

    /// Also starts the authentication service's plugin and the verifier of tokens, if they are configured.
    async fn login_options(&self) -> anyhow::Result<LoginOptions> {
        let mut options = settings::login_options(self.config);
        if let Some(settings) = settings::auth_http(self.config) {
            let service = ciqadamq_auth_http::register(&self.scx, settings, &self.metrics).await;
            options.service = Some((service.context("ciqadamq-auth-http")?, self.config.auth_http.backends));
        }
        if let Some(settings) = settings::oidc(self.config) {
            let log = self.log.clone();
            let now = move || log.calendar_time();
            let verifier = ciqadamq_oidc::Verifier::start(settings, now, self.health.clone(), &self.metrics);
            options.token_verifier = Some(Arc::new(verifier.context("auth.oidc")?));
        }
        Ok(options)
    }

    /// Registers ciqadamq-retain. It wraps rmqtt-retainer, which must therefore be registered first.
    async fn register_retain(&self) -> anyhow::Result<Option<Arc<Keeper>>> {
        if !self.starts("ciqadamq-retain") {
            return Ok(None);
        }
        if self.logs_retained() {
            ciqadamq_retain::register_name(&self.scx).await.context("ciqadamq-retain")?;
            return Ok(None);
        }
        let max = self.config.limits.retained_per_user;
        let keeper = Keeper::new(max, self.users.clone(), self.principals.clone(), &self.metrics)?;
        ciqadamq_retain::register(&self.scx, keeper.clone(), &*self.users).await.context("ciqadamq-retain")?;
        Ok(Some(keeper))
    }

    /// `None` if the ACL is off.
    pub(super) async fn register_acl(
        &self,
        retained: Option<Arc<dyn RetainedQuota>>,
    ) -> anyhow::Result<Option<PublishCheck>> {
        if !has_acl(self.config) {
            if self.config.plugins.starts("rmqtt-acl", false) {
                tracing::info!("the rules of rmqtt-acl replace the built-in ACL");
            } else {
                warn!("the ACL is off: every client may publish and subscribe to any topic");
            }
            return Ok(None);
        }
        let acl = settings::acl(self.config);
        let (rules, principals) = (self.rules.clone(), self.principals.clone());
        let egress = official::egress(self.config);
        ciqadamq_topic_acl::register(&self.scx, acl, egress, rules, principals, retained, &self.metrics)
            .await
            .map(Some)
            .context("ciqadamq-topic-acl")
    }
}
