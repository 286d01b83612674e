//! The plugins that are the same on a single node and in a cluster.

use std::num::NonZeroU32;
use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_core::RetainedQuota;
use ciqadamq_retain::Keeper;
use tracing::warn;

use super::{Node, has_acl};
use crate::settings;

impl Node<'_> {
    /// Registers them. `ciqadamq-retain` wraps the store of Retained Messages, so that must be in place.
    pub(super) async fn register_common_plugins(&self) -> anyhow::Result<Option<Arc<Keeper>>> {
        if self.starts("ciqadamq-metrics") {
            ciqadamq_metrics::register(&self.scx, &self.metrics).await.context("ciqadamq-metrics")?;
        }
        if self.starts("ciqadamq-user-store") {
            ciqadamq_user_store::register(&self.scx, &self.users).await.context("ciqadamq-user-store")?;
        }
        let retained = self.register_retain().await?;
        self.register_acl(retained.clone().map(|keeper| keeper as Arc<dyn RetainedQuota>)).await?;
        Ok(retained)
    }

    /// `None` if `ciqadamq-expiry` is off.
    pub(super) fn expiry_cap(&self) -> Option<NonZeroU32> {
        let cap = NonZeroU32::new(self.config.mqtt.message_expiry_secs).unwrap_or(NonZeroU32::MIN);
        self.starts("ciqadamq-expiry").then_some(cap)
    }

    /// Whether the session store keeps the Retained Messages.
    pub(super) fn stores_retained(&self) -> bool {
        !self.config.plugins.starts("rmqtt-retainer", false)
    }

    async fn register_retain(&self) -> anyhow::Result<Option<Arc<Keeper>>> {
        if !self.starts("ciqadamq-retain") {
            return Ok(None);
        }
        let max = self.config.limits.retained_per_user;
        let keeper = Keeper::new(max, self.users.clone(), self.principals.clone(), &self.metrics)?;
        ciqadamq_retain::register(&self.scx, keeper.clone(), &*self.users).await.context("ciqadamq-retain")?;
        Ok(Some(keeper))
    }

    async fn register_acl(&self, retained: Option<Arc<dyn RetainedQuota>>) -> anyhow::Result<()> {
        if !has_acl(self.config) {
            warn!("the access rule is off: every client may subscribe and publish everything");
            return Ok(());
        }
        let acl = settings::acl(self.config);
        let (rules, principals) = (self.rules.clone(), self.principals.clone());
        ciqadamq_topic_acl::register(&self.scx, acl, rules, principals, retained, &self.metrics)
            .await
            .context("ciqadamq-topic-acl")
    }
}
