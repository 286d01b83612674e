//! Wills: runs their hooks and proposes them.

use std::sync::Arc;

use ciqadamq_core::names_event;
use ciqadamq_session_log::Payload;
use ciqadamq_session_state::{self as state, Command, Epoch, Owner, State, Submitter};
use futures::{StreamExt as _, stream};
use rmqtt::types::{From, Publish};
use tracing::error;

use super::Publisher;
use crate::base::directives::disregard_list;
use crate::base::env::{Env, guarded};
use crate::base::message::Message;
use crate::replica::view::View;
use crate::replica::{Flush, content};
use crate::sessions::Sessions;
use crate::sessions::access::owners::{Owners, Standing};
use crate::sessions::access::plugin_acl;
use crate::sessions::session::EngineSession;
use crate::sessions::table::LOCK_WAIT;

/// Due Wills that are handled at once.
const CONCURRENCY: usize = 64;

struct Due {
    client_id: Box<str>,
    epoch: Epoch,
    owner: Owner,
    payload: Option<Payload>,
}

/// Publishes Wills, for connections that end and for sessions that have none.
pub(crate) struct Wills {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    owners: Arc<Owners>,
    publisher: Arc<Publisher>,
}

impl Wills {
    pub(crate) fn new(env: Arc<Env>, sessions: Arc<Sessions>, owners: Arc<Owners>, publisher: Arc<Publisher>) -> Self {
        Self { env, sessions, owners, publisher }
    }

    /// Runs a connection's Will through the hooks. `None` if nothing is to be published.
    pub(crate) async fn prepare_will(
        &self,
        engine: &EngineSession,
        is_revoked: impl Fn() -> bool,
    ) -> Option<Box<state::Message>> {
        let will = Publish::try_from(engine.connect_info().await.ok()?.last_will()?).ok()?;
        let mut will = will.create_time(self.sessions.replica().log.now());
        disregard_list(&mut will);
        self.publisher.take_directives(&mut will, false).ok()?;
        let from = From::from_lastwill(engine.id.clone());
        let publish = self
            .env
            .scx()
            .extends
            .hook_mgr()
            .hook(engine.clone())
            .message_publish(from.clone(), &will)
            .await
            .unwrap_or(will);
        if is_revoked() || names_event(&publish.topic) {
            return None;
        }
        let principal = self.sessions.principals().get(&engine.id.client_id);
        if !Box::pin(plugin_acl::may_publish_will(&self.owners, engine, principal.as_deref(), &publish.topic)).await {
            return None;
        }
        self.publisher.prepare(engine, Arc::new(Message::new(from, publish))).await
    }

    /// Publishes the due Wills that no connection publishes itself. Runs until it is cancelled.
    pub(crate) async fn publish_due_wills(self: Arc<Self>) {
        let due = stream::repeat(()).then(|()| self.next_due_will()).boxed();
        due.for_each_concurrent(CONCURRENCY, |due| guarded(self.publish_due_will(due))).await;
    }

    async fn next_due_will(&self) -> Due {
        loop {
            let due = self.sessions.replica().with_node(|node, state| {
                let (client_id, will) = node.poll_will(state)?;
                Some(Due {
                    client_id,
                    epoch: will.epoch,
                    owner: will.owner.clone(),
                    payload: self.sessions.replica().log.payload(will.payload),
                })
            });
            match due {
                Some(due) => return due,
                None => self.sessions.replica().will_due.notified().await,
            }
        }
    }

    /// Runs one due Will through the hooks and proposes it. If this returns early, the log asks for the Will again.
    async fn publish_due_will(&self, Due { client_id, epoch, owner, payload }: Due) {
        // The Will's principal is registered temporarily, because the ACL finds a principal by its Client Identifier.
        // The Will's connection must therefore be gone, and only one task may do this at a time. The client's next
        // connection is not accepted while the Will is due.
        let Some(_lock) = self.sessions.table().lock(&format!("\0will/{client_id}"), LOCK_WAIT).await else { return };
        if let Some(session) = self.sessions.table().get(&client_id).filter(|session| session.handle.epoch <= epoch)
            && !session.wait_gone(LOCK_WAIT).await
        {
            return;
        }
        let details = match content::read(vec![payload]).await {
            Ok(mut all) => all.pop(),
            // The log itself drops a Will of which no node has an intact copy.
            Err(reason) => return error!(client_id = &*client_id, %reason, "Will postponed: it cannot be read"),
        };
        let (who, standing) = self.owners.judge(&client_id, &owner);
        if let Some(principal) = who.principal.as_ref().filter(|_| self.env.settings().is_named(Some(&owner.username)))
        {
            principal.trust();
        }
        let stand_in = |state: &State| {
            let is_due = state.due_will(&client_id).is_some_and(|will| will.epoch == epoch);
            who.principal
                .as_ref()
                .filter(|_| is_due)
                .inspect(|principal| self.sessions.principals().insert(Arc::clone(principal)));
            is_due
        };
        if standing == Standing::Unknown || !self.sessions.replica().read(stand_in) {
            return;
        }
        let view =
            View { client_id: client_id.clone(), owner, details: details.unwrap_or_default(), ..View::default() };
        let is_revoked = || {
            standing == Standing::Revoked || who.principal.as_ref().is_some_and(|principal| principal.is_withdrawn())
        };
        let message = match self.sessions.engine_of(&view) {
            Some(engine) => guarded(self.prepare_will(&engine, is_revoked)).await,
            None => None,
        };
        who.principal.inspect(|principal| self.sessions.principals().remove(&client_id, principal.tag));
        let replica = self.sessions.replica();
        let identities =
            message.as_ref().map(|will| replica.read(|state| state.identities_of(will))).unwrap_or_default();
        // The client's next login waits for its Will. Its own messages were applied before the Will became due.
        let command = Command::PublishWill { client_id, epoch, message };
        drop(replica.propose_for(Submitter::Urgent, command, identities, Flush::Now).await);
    }
}
