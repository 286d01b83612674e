//! Clients are let in: kept sessions are there again, then the listeners accept.

use std::fmt::Display;
use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_auth::Auth;
use ciqadamq_core::{Condition, Health, Revision};
use ciqadamq_gate::Gate;
use ciqadamq_rest::RestHandle;
use ciqadamq_session_store::Store;
use ciqadamq_session_store::engine::Adopt;
use tracing::error;

use super::Member;
use super::plugins::Plugins;
use crate::drain::{Clients, Running};
use crate::engine::Listeners;
use crate::start::{LISTENERS, Node};

impl Member<'_> {
    /// Puts the kept sessions back, and opens the doors.
    pub(super) async fn let_clients_in(
        self,
        gate: Option<Gate>,
        listeners: Listeners,
        store: Option<Arc<Store>>,
        Plugins { auth, session_keeper, retained }: Plugins,
        rest: Option<RestHandle>,
    ) -> anyhow::Result<Running> {
        let upstream = listeners.upstream();
        let server = listeners.serve(self.node.scx.clone());
        // Whose something is can be asked only then; asked earlier, all kept sessions would be nobody's.
        self.unless_lost(self.node.users.caught_up()).await?;
        if let Some(keeper) = &session_keeper {
            let adopt = self.adopt(auth.clone());
            let restored = self.unless_lost(keeper.restore(adopt.clone())).await?;
            restored.context("ciqadamq-session-store")?;
            tokio::spawn(keeper.clone().settle_strays(adopt));
        }
        self.unless_lost(self.cluster.catch_up_retained()).await?;
        self.cluster.serve().await;
        if let Some(retained) = retained {
            // Not before this node has what others have retained in the same places meanwhile.
            retained.settle();
        }
        let gate = gate.zip(upstream).map(|(gate, upstream)| gate.serve(upstream));
        // The sockets are open since they were bound: who comes from here on is served. The task has the last word.
        self.node.health.set(LISTENERS, Condition::Met);
        let server = tokio::spawn(take_clients(server.run(), self.node.health.clone()));
        let Self { node: Node { health, users, secrets, .. }, sessions, cluster } = self;
        let clients = Clients::Clustered { server, sessions, auth };
        Ok(Running { health, clients, gate, rest, store, users, secrets, cluster: Some(cluster) })
    }

    /// Whether an owner still has the right to a kept session.
    fn adopt(&self, auth: Option<Arc<Auth>>) -> Adopt {
        Arc::new(move |owner, id| match (&auth, &owner.username) {
            (Some(auth), Some(name)) => Ok(auth.adopt(id, name, owner.userid.as_deref(), Revision(owner.login))?),
            // Nobody was asked who it was.
            _ => Ok(true),
        })
    }
}

/// Takes clients until that ends, which it does not by itself.
async fn take_clients<E: Display>(listening: impl Future<Output = Result<(), E>>, health: Arc<Health>) {
    let why = listening.await.map_or_else(|error| format!("{error:#}"), |()| "nobody listens any more".into());
    error!(reason = why, "the MQTT listeners have ended, no client gets in; restart the broker");
    health.set(LISTENERS, Condition::Unmet(format!("they have ended: {why}")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_whose_listeners_have_ended_is_not_ready_and_says_so() {
        let health = Arc::new(Health::new());
        for (end, wanted) in [(Err("out of sockets"), "out of sockets"), (Ok(()), "nobody listens")] {
            health.set(LISTENERS, Condition::Met);
            take_clients(async move { end }, health.clone()).await;
            let said = health.conditions().remove(LISTENERS);
            assert!(matches!(&said, Some(Condition::Unmet(why)) if why.contains(wanted)), "{said:?}");
        }
    }
}
