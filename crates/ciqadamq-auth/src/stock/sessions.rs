//! Lists and ends the sessions in rmqtt's own table.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{
    Identity, Principal, Principals, SessionControl, SessionInfo, SessionOwners, SessionQuery, login_tag,
};
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::session::Session;
use rmqtt::shared::Entry;
use rmqtt::types::{Id, Message, Reason, Tx};
use tracing::warn;

/// A DISCONNECT may be read after a CONNECT that was sent later.
const DISCONNECT_GRACE: Duration = Duration::from_millis(100);

/// The sessions of a stock rmqtt server.
pub struct Sessions {
    pub(super) scx: ServerContext,
    pub(super) principals: Arc<Principals>,
}

impl Sessions {
    /// `principals` must be those of [`crate::AuthDeps`].
    pub fn new(scx: ServerContext, principals: Arc<Principals>) -> Self {
        Self { scx, principals }
    }

    pub(super) async fn entry(&self, client_id: &str) -> Box<dyn Entry> {
        self.scx.extends.shared().await.entry(Id::from(self.scx.node.id(), client_id.into()))
    }

    /// Whether a connection is neither revoked nor replaced. A client that does not read outlives rmqtt's kick.
    pub(super) async fn may_act(&self, id: &Id) -> bool {
        match self.principals.get(&id.client_id) {
            Some(principal) => principal.tag == login_tag(id) && !principal.is_withdrawn(),
            None => self.entry(&id.client_id).await.session().is_some_and(|session| session.id == *id),
        }
    }

    /// Ends a session if `condition` holds under rmqtt's lock of the client id. Fails if the lock is taken.
    pub(super) async fn end_if(&self, client_id: &str, condition: fn(Option<&Principal>) -> bool) -> Result<bool> {
        let mut entry = self.entry(client_id).await.try_lock().await?;
        let (principal, task) = (self.principals.get(client_id), entry.tx());
        if !condition(principal.as_deref()) {
            return Ok(false);
        }
        // The ACL drops the Will of a revoked principal.
        principal.inspect(|principal| principal.withdraw());
        entry.kick(true, true, true).await?;
        self.forget(client_id);
        Ok(task.inspect(close).is_some())
    }

    /// Ends a session whose handshake holds the lock, before it receives the state of the session that it resumed.
    pub(super) async fn abort(&self, id: &Id) {
        let mut entry = self.scx.extends.shared().await.entry(id.clone());
        entry.tx().inspect(close);
        if let Err(error) = entry.remove_with(id).await {
            warn!(client_id = &*id.client_id, %error, "session not removed");
        }
        self.forget(&id.client_id);
    }

    /// The caller holds rmqtt's lock of the client id.
    pub(super) fn forget(&self, client_id: &str) {
        self.principals.get(client_id).inspect(|principal| self.principals.remove(client_id, principal.tag));
    }

    async fn info(&self, session: &Session) -> SessionInfo {
        let (id, online) = (&session.id, session.connected().await.unwrap_or(false));
        SessionInfo {
            clientid: id.client_id.to_string(),
            username: id.username.as_deref().unwrap_or_default().into(),
            userid: self.principals.get(&id.client_id).map(|principal| principal.userid.to_string()),
            node: id.node_id,
            online,
            address: id.remote_addr.map(|address| address.to_string()),
            protocol: session.protocol().await.unwrap_or(0),
            connected_at: session.connected_at().await.unwrap_or(0),
            disconnected_at: session.disconnected_at().await.ok().filter(|at| !online && *at > 0),
            subscriptions: session.subscriptions().await.unwrap_or_default().len().await,
            queued: session.deliver_queue().len(),
            inflight: session.out_inflight().read().await.len(),
        }
    }
}

fn close(task: &Tx) {
    // A closed channel means that the task has ended.
    drop(task.unbounded_send(Message::Closed(Reason::ConnectKicked(true))));
}

#[async_trait]
impl SessionOwners for Sessions {
    fn owner(&self, client_id: &str) -> Option<Identity> {
        let principal = self.principals.get(client_id).filter(|principal| !principal.is_withdrawn())?;
        Some(Identity {
            client_id: client_id.into(),
            username: principal.username.clone(),
            address: None,
            principal: Some(principal),
        })
    }

    fn online_clients(&self, username: &str) -> Vec<String> {
        let is_online = |client_id: &String| self.principals.get(client_id).is_some_and(|who| !who.has_left());
        self.principals.client_ids(username).into_iter().filter(is_online).collect()
    }

    async fn wait_if_ending(&self, client_id: &str) {
        tokio::time::sleep(DISCONNECT_GRACE).await;
        // rmqtt fires no hook when another plugin removes an offline session.
        let entry = self.entry(client_id).await;
        if !entry.exist()
            && let Ok(locked) = entry.try_lock().await
            && !locked.exist()
        {
            self.forget(client_id);
        }
    }

    async fn end_if_revoked(&self, client_id: &str) -> bool {
        self.end_if(client_id, |principal| principal.is_some_and(Principal::is_withdrawn)).await.is_ok()
    }
}

#[async_trait]
impl SessionControl for Sessions {
    async fn list(&self, query: &SessionQuery) -> Vec<SessionInfo> {
        // Looking sessions up while rmqtt's map is being iterated can deadlock with a writer.
        let mut ids: Vec<_> = self.scx.extends.shared().await.iter().map(|entry| entry.id()).collect();
        ids.retain(|id| {
            let has_userid =
                |userid| self.principals.get(&id.client_id).is_some_and(|who| who.userid.as_str() == userid);
            query.after.as_deref().is_none_or(|after| &*id.client_id > after)
                && query.username.as_deref().is_none_or(|name| id.username.as_deref() == Some(name))
                && query.userid.as_deref().is_none_or(has_userid)
        });
        ids.sort_by(|a, b| a.client_id.cmp(&b.client_id));
        let mut page = Vec::new();
        for id in ids.iter().take(query.limit) {
            if let Some(session) = self.entry(&id.client_id).await.session() {
                page.push(self.info(&session).await);
            }
        }
        page
    }

    async fn end(&self, client_id: &str) -> bool {
        self.end_if(client_id, |_| true).await.unwrap_or_else(|error| {
            warn!(client_id, %error, "session not ended; try again");
            false
        })
    }
}
