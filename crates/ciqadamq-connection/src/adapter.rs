//! rmqtt's session table, answered from ours. Official plugins publish, list and kick through it.

mod entry;
pub(crate) mod mirror;

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_session_store::Notes;
use rand::seq::IndexedRandom as _;
use rmqtt::Result;
use rmqtt::shared::{Entry, RetainLoadCallback, Shared};
use rmqtt::types::{
    ForwardedCount, ForwardedRecipients, From, Id, MsgID, NodeId, Publish, Reason, SessionStatus, SharedGroup,
    SubRelations, SubRelationsMap, SubsSearchParams, SubsSearchResult, To, TopicFilter,
};

use self::entry::SessionEntry;
use crate::broker::Broker;
use crate::message::Message;
use crate::routing::{Routed, recipients};
use crate::session::EngineSession;
use crate::subscriptions::split_route_key;

/// Never returned: drops are reported to the hooks where they happen.
type Undelivered = Vec<(To, From, Publish, Reason)>;

pub(crate) struct Adapter(pub(crate) Arc<Broker>);

#[async_trait]
impl Shared for Adapter {
    fn entry(&self, id: Id) -> Box<dyn Entry> {
        Box::new(SessionEntry { broker: self.0.clone(), id })
    }

    fn exist(&self, client_id: &str) -> bool {
        self.0.table.get(client_id).is_some()
    }

    async fn forwards(
        &self,
        msg_id: Option<MsgID>,
        from: From,
        publish: Publish,
    ) -> std::result::Result<ForwardedCount, (ForwardedCount, Undelivered)> {
        self.0.metrics.received.inc();
        let routed = self.0.route(Arc::new(Message::new(from, publish)), msg_id).await;
        let count = routed.targets.len() + routed.unassigned.len();
        forward(&self.0, routed).await;
        Ok(count)
    }

    /// All members of a group are on this node, so none is left for the caller to choose.
    async fn forwards_and_get_shareds(
        &self,
        from: From,
        publish: Publish,
    ) -> std::result::Result<(SubRelationsMap, ForwardedRecipients), (ForwardedRecipients, Undelivered)> {
        let routed = self.0.route(Arc::new(Message::new(from, publish)), None).await;
        let recipients = routed.targets.iter().map(|(session, _)| (session.client_id.clone(), None)).collect();
        forward(&self.0, routed).await;
        Ok((SubRelationsMap::default(), recipients))
    }

    async fn forwards_to(
        &self,
        from: From,
        publish: &Publish,
        relations: SubRelations,
        _: Option<MsgID>,
    ) -> std::result::Result<ForwardedRecipients, (ForwardedRecipients, Undelivered)> {
        let (message, recipients) = (Arc::new(Message::new(from, publish.clone())), recipients(&relations));
        forward(&self.0, self.0.resolve(message, relations, self.0.table.next_serial())).await;
        Ok(recipients)
    }

    fn iter(&self) -> Box<dyn Iterator<Item = Box<dyn Entry>> + Sync + Send + '_> {
        Box::new(self.0.table.all().into_iter().map(|session| self.entry(session.engine().id.clone())))
    }

    fn random_session(&self) -> Option<EngineSession> {
        self.0.table.all().choose(&mut rand::rng()).map(|session| session.engine())
    }

    async fn session_status(&self, client_id: &str) -> Option<SessionStatus> {
        let session = self.0.table.get(client_id)?;
        Some(SessionStatus { id: session.engine().id.clone(), online: session.is_online(), handshaking: false })
    }

    async fn client_states_count(&self) -> usize {
        self.0.table.len()
    }

    fn sessions_count(&self) -> usize {
        self.0.table.len()
    }

    async fn query_subscriptions(&self, query: &SubsSearchParams) -> Vec<SubsSearchResult> {
        // The router knows route keys, so Client Identifiers are compared here.
        let limit = if query.clientid.is_some() { usize::MAX } else { query._limit };
        let routes = SubsSearchParams { clientid: None, _limit: limit, ..query.clone() };
        let routes = self.0.scx.extends.router().await.query_subscriptions(&routes).await;
        let found = routes.into_iter().filter_map(|route| {
            let (client_id, _) = split_route_key(&route.clientid);
            query.clientid.as_deref().is_none_or(|wanted| wanted == client_id).then_some(())?;
            let id = self.0.table.get(client_id)?.engine().id.clone();
            Some(SubsSearchResult { clientid: id.client_id.clone(), client_addr: id.remote_addr, ..route })
        });
        found.take(query._limit).collect()
    }

    async fn subscriptions_count(&self) -> usize {
        self.0.scx.stats.subscriptions.count().try_into().unwrap_or(0)
    }

    async fn message_load(
        &self,
        client_id: &str,
        filter: &str,
        group: Option<&SharedGroup>,
    ) -> Result<Vec<(MsgID, From, Publish)>> {
        self.0.scx.extends.message_mgr().await.get(client_id, filter, group).await
    }

    async fn retain_load_with(
        &self,
        filter: &TopicFilter,
        callback: Arc<dyn RetainLoadCallback>,
    ) -> Result<Vec<(NodeId, MsgID)>> {
        let retained = self.0.scx.extends.retain().await.get(filter).await?;
        callback.on_retains(retained).await
    }

    async fn message_mark_forwarded(&self, _: NodeId, msg_id: MsgID, recipients: ForwardedRecipients) -> Result<()> {
        self.0.scx.extends.message_mgr().await.mark_forwarded(msg_id, recipients).await
    }
}

/// Forwards a plugin's message in a task, so that a cancelled caller cannot leave it stored and undelivered.
async fn forward(broker: &Arc<Broker>, routed: Routed) {
    let broker = broker.clone();
    // The task fails only by a panic, which is logged.
    drop(tokio::spawn(async move { broker.forward(vec![routed], Notes::default()).await }).await);
}
