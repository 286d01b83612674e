//! The sessions as the REST API and the auth plugin see them.

use async_trait::async_trait;
use ciqadamq_core::{Identity, SessionControl, SessionInfo, SessionOwners, SessionQuery};
use tracing::warn;

use crate::attach::DISCONNECT_GRACE;
use crate::plugin::Connections;
use crate::session::{Close, Session, State};

#[async_trait]
impl SessionControl for Connections {
    async fn list(&self, query: &SessionQuery) -> Vec<SessionInfo> {
        let is_wanted = |state: &mut State| {
            let (id, userid) = (&state.engine.id, state.principal.as_ref().map(|principal| principal.userid.as_str()));
            query.after.as_deref().is_none_or(|after| &*id.client_id > after)
                && query.username.as_deref().is_none_or(|wanted| id.username.as_deref() == Some(wanted))
                && query.userid.as_deref().is_none_or(|wanted| userid == Some(wanted))
        };
        let mut sessions = self.broker.table.all();
        sessions.retain(|session| session.with(is_wanted));
        sessions.sort_unstable_by(|a, b| a.client_id.cmp(&b.client_id));
        let mut page = Vec::new();
        for session in sessions.iter().take(query.limit) {
            page.push(info(session).await);
        }
        page
    }

    async fn end(&self, client_id: &str) -> bool {
        self.broker.end(client_id, Close::by_administrator(false), |_| true).await.unwrap_or_else(|_| {
            warn!(client_id, "session not ended: it is busy; try again");
            false
        })
    }
}

#[async_trait]
impl SessionOwners for Connections {
    fn owner(&self, client_id: &str) -> Option<Identity> {
        let session = self.broker.table.get(client_id)?;
        session.with(|state| !state.is_over() && !state.is_revoked()).then(|| session.identity())
    }

    async fn wait_if_ending(&self, client_id: &str) {
        if let Some(session) =
            self.broker.table.get(client_id).filter(|session| session.with(|state| state.expiry.is_zero()))
        {
            session.wait_offline(DISCONNECT_GRACE).await;
        }
    }

    async fn end_if_revoked(&self, client_id: &str) -> bool {
        self.broker.end(client_id, Close::revoked(), State::is_revoked).await.is_ok()
    }
}

async fn info(session: &Session) -> SessionInfo {
    let (engine, who) = (session.engine(), session.identity());
    let (online, disconnected_at, (queued, inflight)) =
        session.with(|state| (state.link.is_some(), state.disconnected_at, state.queue.counts()));
    SessionInfo {
        clientid: who.client_id,
        username: who.username,
        userid: who.principal.map(|principal| principal.userid.to_string()),
        node: engine.id.node_id,
        online,
        address: who.address.map(|address| address.to_string()),
        protocol: engine.protocol().await.unwrap_or_default(),
        connected_at: engine.connected_at().await.unwrap_or_default(),
        disconnected_at: (!online).then_some(disconnected_at),
        subscriptions: engine.subscriptions().await.unwrap_or_default().len().await,
        queued,
        inflight,
    }
}
