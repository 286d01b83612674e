//! The plugins that wrap rmqtt's session table in cluster mode, in their order.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_auth::{Auth, AuthDeps, MaySubscribe};
use ciqadamq_cluster::{Cluster, GiveStray};
use ciqadamq_core::{Revision, UserDirectory as _};
use ciqadamq_retain::Keeper;
use ciqadamq_session_store::Store;
use ciqadamq_session_store::engine::{Deps as SessionDeps, Elsewhere, Judge, NotThere, SessionKeeper, Whose};

use super::Member;
use crate::logging;
use crate::start::has_acl;

/// Those that are needed later.
pub(super) struct Plugins {
    pub(super) auth: Option<Arc<Auth>>,
    pub(super) session_keeper: Option<Arc<SessionKeeper>>,
    pub(super) retained: Option<Arc<Keeper>>,
}

impl Member<'_> {
    /// Registers and starts all that are on, but for the API and the routing plugins, which run already.
    pub(super) async fn register_plugins(&self, store: Option<Arc<Store>>) -> anyhow::Result<Plugins> {
        let Self { node, cluster, .. } = self;
        if let Some(cap) = node.expiry_cap() {
            ciqadamq_expiry::register(&node.scx, cap, &node.metrics).await.context("ciqadamq-expiry")?;
        }
        // Behind the guard that judges logins, which comes with ciqadamq-auth.
        let session_keeper = match store {
            Some(store) => Some(self.register_session_store(store).await.context("ciqadamq-session-store")?),
            None => None,
        };
        let retained = node.register_common_plugins().await?;
        let auth = self.register_auth().await.context("ciqadamq-auth")?;
        if let Some(auth) = &auth {
            cluster.set_owners(auth.owners());
        }
        if let Some(keeper) = &session_keeper {
            cluster.set_arrivals(keeper.clone());
            cluster.set_outbox(keeper.outbox());
            cluster.set_moves(keeper.clone(), strays(keeper));
            if let Some(retained) = keeper.retained() {
                cluster.set_retained(retained);
            }
        }
        Ok(Plugins { auth, session_keeper, retained })
    }

    async fn register_session_store(&self, store: Arc<Store>) -> anyhow::Result<Arc<SessionKeeper>> {
        let (node, cutter, cluster) = (&self.node, self.sessions.clone(), self.cluster.clone());
        let deps = SessionDeps {
            store,
            principals: node.principals.clone(),
            health: node.health.clone(),
            message_expiry: Duration::from_secs(node.config.mqtt.message_expiry_secs.into()),
            retained: node.stores_retained(),
            cut: Some(Arc::new(move |id| cutter.cut(id))),
            elsewhere: Some(elsewhere(&cluster)),
            add_held: Some(Arc::new(move |info| cluster.add_held(info))),
            in_order: Some(Arc::new(|info| ciqadamq_cluster::in_order(&mut info.offline_messages))),
            other_moves: Some(self.cluster.clone()),
            whose: self.whose(),
        };
        let keeper = ciqadamq_session_store::engine::register(&self.node.scx, deps, &self.node.metrics).await?;
        self.sessions.set_waiting(keeper.clone());
        self.node.users.observe(keeper.clone());
        let ear = keeper.clone();
        logging::also_to(move |record| ear.hear(record));
        Ok(keeper)
    }

    /// Whose a session is that is not in use. Who was let in by somebody else is none of our users, and known by name.
    fn whose(&self) -> Judge {
        let users = self.node.users.clone();
        Arc::new(move |owner, login| {
            let user = |name: Option<&str>| name.map_or(Ok(None), |name| users.get(name));
            let name = owner.username.as_deref();
            let (before, now) = (user(name)?, user(login)?);
            let is_lost = owner.userid.as_ref().is_some_and(|userid| {
                before.as_ref().is_none_or(|user| user.userid.as_str() != userid || !user.admits(Revision(owner.login)))
            });
            let is_one_person = || before.as_ref().zip(now.as_ref()).is_some_and(|(a, b)| a.userid == b.userid);
            Ok(match name == login {
                _ if is_lost => Whose::Nobodys,
                true => Whose::Own,
                // Under two names.
                false if is_one_person() => Whose::Nobodys,
                false => Whose::Foreign,
            })
        })
    }

    /// `None` if nobody is asked who he is.
    async fn register_auth(&self) -> anyhow::Result<Option<Arc<Auth>>> {
        if !self.node.starts("ciqadamq-auth") {
            return Ok(None);
        }
        if self.node.config.auth.disabled {
            ciqadamq_auth::register_disabled(&self.node.scx).await?;
            return Ok(None);
        }
        let deps = AuthDeps {
            directory: self.node.users.clone(),
            rules: has_acl(self.node.config).then(|| self.node.rules.clone()),
            may_subscribe: has_acl(self.node.config).then(|| self.may_subscribe()),
            principals: self.node.principals.clone(),
            pool: self.node.pool.clone(),
            sessions: self.sessions.clone(),
            remote: Some(self.cluster.clone()),
        };
        Ok(Some(ciqadamq_auth::register(&self.node.scx, &self.node.auth, deps, &self.node.metrics).await?))
    }

    fn may_subscribe(&self) -> MaySubscribe {
        let rules = self.node.rules.clone();
        Arc::new(move |subject, filter, options| {
            ciqadamq_topic_acl::may_subscribe(&rules, subject, filter, options).is_ok()
        })
    }
}

/// The way to the sessions of this node that are not in use.
fn strays(keeper: &Arc<SessionKeeper>) -> GiveStray {
    let keeper = keeper.clone();
    Arc::new(move |by, clean_start| {
        let keeper = keeper.clone();
        Box::pin(async move { keeper.give_stray(&by, clean_start).await })
    })
}

/// The way to the sessions of other nodes.
fn elsewhere(cluster: &Arc<Cluster>) -> Elsewhere {
    let cluster = cluster.clone();
    Arc::new(move |from, publish, relations, msg_id| {
        let cluster = cluster.clone();
        Box::pin(async move {
            let outcome = cluster.forward_all(&from, &publish, relations, msg_id).await;
            outcome.map_err(|reason| Box::new(NotThere { from, publish, reason }))
        })
    })
}
