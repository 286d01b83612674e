//! `/api/connections`: the online sessions of all nodes.

use std::net::SocketAddr;

use ciqadamq_core::{AMQP_PROTOCOL, AUDIT, SessionInfo, SessionQuery};
use serde_json::{Value, json};
use tracing::info;

use super::reply::{Reply, Response};
use super::{Call, node};

/// Sessions per query. A node's response must fit into one call between nodes.
const PAGE: usize = 5000;

impl Call {
    /// Visits the online and offline sessions. Only one page of them is in memory.
    pub(super) async fn visit_sessions(&self, username: Option<&str>, mut visit: impl FnMut(SessionInfo)) {
        let mut query = SessionQuery { username: username.map(String::from), limit: PAGE, ..SessionQuery::default() };
        loop {
            let page = self.app.deps.sessions.list(&query).await;
            query.after = page.get(PAGE - 1).map(|last| last.clientid.clone());
            page.into_iter().for_each(&mut visit);
            if query.after.is_none() {
                return;
            }
        }
    }

    pub(super) async fn online_sessions(&self, username: Option<&str>) -> Vec<SessionInfo> {
        let mut online = Vec::new();
        self.visit_sessions(username, |session| online.extend(session.online.then_some(session))).await;
        online
    }

    pub(super) async fn list_connections(&self, username: Option<&str>) -> Response {
        let named = self.online_sessions(username).await.into_iter().map(|session| (name(&session), session)).collect();
        self.list(named, |call, _, session| Some(call.describe_connection(session))).await
    }

    pub(super) async fn get_connection(&self, name: &str) -> Response {
        self.show(self.describe_connection(&self.find_connection(name).await?))
    }

    pub(super) async fn close_connection(&self, name: &str) -> Response {
        Reply::deleted(self.close(&self.find_connection(name).await?.clientid).await)
    }

    pub(super) async fn close_connections_of(&self, username: &str) -> Response {
        for session in self.online_sessions(Some(username)).await {
            self.close(&session.clientid).await;
        }
        Reply::done()
    }

    async fn close(&self, client_id: &str) -> bool {
        let (existed, by) = (self.app.deps.sessions.disconnect(client_id).await, &self.by);
        if existed {
            info!(target: AUDIT, event = "session_ended", client_id, by, peer = %self.peer, "connection closed");
        }
        existed
    }

    async fn find_connection(&self, wanted: &str) -> Result<SessionInfo, Reply> {
        let mut sessions = self.online_sessions(None).await.into_iter();
        sessions.find(|session| name(session) == wanted).ok_or_else(Reply::not_found)
    }

    fn describe_connection(&self, session: &SessionInfo) -> Value {
        let peer = session.address.as_deref().and_then(|address| address.parse::<SocketAddr>().ok());
        json!({
            "name": name(session),
            "user": session.username,
            "vhost": self.profile.vhost,
            "node": node::name(session.node),
            "protocol": protocol_name(session.protocol),
            "state": "running",
            "connected_at": session.connected_at,
            "peer_host": peer.map(|peer| peer.ip()),
            "peer_port": peer.map(|peer| peer.port()),
            "channels": 0,
            "channel_max": 0,
            "client_properties": {"client_id": session.clientid},
        })
    }
}

fn protocol_name(protocol: u8) -> &'static str {
    match protocol {
        3 => "MQTT 3-1-0",
        4 => "MQTT 3-1-1",
        AMQP_PROTOCOL => "AMQP 0-9-1",
        _ => "MQTT 5-0",
    }
}

/// A connection's name. RabbitMQ ends it with the listener's address. Sessions do not record that address, so the
/// node's name takes its place.
fn name(session: &SessionInfo) -> String {
    format!("{} -> {}", session.address.as_deref().unwrap_or_default(), node::name(session.node))
}
