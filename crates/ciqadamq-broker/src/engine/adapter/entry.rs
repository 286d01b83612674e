//! One session, as rmqtt's plugins address it.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use async_trait::async_trait;
use futures::StreamExt as _;
use futures::channel::mpsc::unbounded;
use rmqtt::Result;
use rmqtt::shared::Entry;
use rmqtt::types::{
    From, Id, Message as Request, OfflineSession, Publish, Reason, Rx, SessionTx, SubsSearchParams, SubsSearchResult,
    Subscribe, SubscribeReturn, Tx, Unsubscribe,
};
use tracing::warn;

use super::router::describe;
use super::{Parts, forward};
use crate::base::close::Close;
use crate::delivery::subscriptions::Changes;
use crate::replica::view::View;
use crate::sessions::mirror;
use crate::sessions::session::{self, EngineSession, Session};

#[derive(Clone)]
pub(super) struct SessionEntry {
    pub(super) parts: Arc<Parts>,
    pub(super) id: Id,
}

impl SessionEntry {
    /// The session, if it is connected to this node.
    fn local(&self) -> Option<Arc<Session>> {
        self.parts.sessions.table().get(&self.id.client_id)
    }

    /// The session, wherever it is.
    fn view(&self) -> Option<View> {
        self.parts
            .sessions
            .replica()
            .read(|state| state.session(&self.id.client_id).map(|session| View::with_broadcasts(state, session)))
    }

    /// Answers a plugin's requests until the plugin drops the sender or another connection takes the session.
    ///
    /// Sending a response fails only if the plugin no longer waits for it.
    async fn answer(mut self, id: Id, mut requests: Rx) {
        while let Some(request) = requests.next().await.filter(|_| self.view().is_some_and(|view| view.id() == id)) {
            match request {
                // `publish` has already logged a failure.
                Request::Forward(from, publish) => drop(self.publish(from, publish).await),
                Request::Closed(reason) => {
                    self.local().inspect(|session| session.mailbox.request_close(Close::by_plugin(reason)));
                }
                Request::Kick(done, _, clean_start, is_admin) => {
                    if self.kick(clean_start, clean_start, is_admin).await.is_ok() {
                        done.send(()).ok();
                    }
                }
                Request::Subscribe(subscription, response) => drop(response.send(self.subscribe(&subscription).await)),
                Request::Subscribes(subscriptions, response) => {
                    let mut outcomes = Vec::new();
                    for subscription in &subscriptions {
                        outcomes.push(self.subscribe(subscription).await);
                    }
                    drop(response.map(|response| response.send(outcomes)));
                }
                Request::Unsubscribe(request, response) => {
                    drop(response.send(self.unsubscribe(&request).await.map(drop)))
                }
                Request::SendRerelease(_) | Request::SessionStateTransfer(..) => {
                    warn!(client_id = &*id.client_id, "a plugin sent a request that is internal to rmqtt");
                }
            }
        }
    }
}

#[async_trait]
impl Entry for SessionEntry {
    /// Only rmqtt's own listeners call this.
    async fn try_lock(&self) -> Result<Box<dyn Entry>> {
        bail!("rmqtt's listeners cannot run beside ciqadamq-connection")
    }

    fn id(&self) -> Id {
        self.id.clone()
    }

    fn id_same(&self) -> Option<bool> {
        Some(self.view()?.id() == self.id)
    }

    async fn set(&mut self, session: EngineSession, task: Tx) -> Result<()> {
        self.parts.rebuilt.add(session, task)
    }

    async fn remove(&mut self) -> Result<Option<(EngineSession, Tx)>> {
        let removed = self.session().zip(self.tx());
        self.kick(true, true, true).await?;
        Ok(removed)
    }

    async fn remove_with(&mut self, id: &Id) -> Result<Option<(EngineSession, Tx)>> {
        if self.view().is_some_and(|view| view.id() == *id) { self.remove().await } else { Ok(None) }
    }

    /// Without `clean_start` only the connection ends.
    async fn kick(&mut self, clean_start: bool, _: bool, _: bool) -> Result<OfflineSession> {
        let client_id = &self.id.client_id;
        let existed = if clean_start {
            self.parts.sessions.end(client_id, true, |_| true).await?
        } else {
            self.parts.calls.disconnect(client_id).await
        };
        Ok(if existed { OfflineSession::Exist(None) } else { OfflineSession::NotExist })
    }

    async fn online(&self) -> bool {
        self.view().is_some_and(|view| view.is_online)
    }

    async fn is_connected(&self) -> bool {
        self.local().is_some()
    }

    fn session(&self) -> Option<EngineSession> {
        if let Some(session) = self.local() {
            // Skip updating the queue lengths while a subscription is being made. Automatic subscription asks for the
            // session at every CONNECT, and does not read them.
            if session.mailbox.with(|state| state.subscribing == 0) {
                mirror::fill(&session, self.parts.sessions.counts(&session));
            }
            return Some(session.engine.clone());
        }
        let view = self.view().filter(|_| self.exist())?;
        self.parts.sessions.engine_of(&view).inspect(|engine| mirror::resize(engine, view.counts))
    }

    fn exist(&self) -> bool {
        self.parts
            .sessions
            .replica()
            .read(|state| state.session(&self.id.client_id).is_some_and(self.parts.sessions.is_listed_here(state)))
    }

    /// The channel and its task exist only while a plugin holds the sender.
    fn tx(&self) -> Option<Tx> {
        let (sender, requests) = unbounded();
        tokio::spawn(self.clone().answer(self.view()?.id(), requests));
        Some(SessionTx::new(sender))
    }

    async fn subscribe(&self, subscription: &Subscribe) -> Result<SubscribeReturn> {
        let session = self.local().context("the client is not connected to this node")?;
        let mut changes = Changes::begin(self.parts.restored.get()?.subscriptions(), &session).await?;
        let outcome = changes.subscribe(subscription.clone()).await;
        changes.commit().await?;
        Ok(outcome)
    }

    async fn unsubscribe(&self, request: &Unsubscribe) -> Result<bool> {
        let session = self.local().context("the client is not connected to this node")?;
        let mut changes = Changes::begin(self.parts.restored.get()?.subscriptions(), &session).await?;
        let existed = changes.unsubscribe(request.clone()).await?;
        changes.commit().await?;
        Ok(existed)
    }

    async fn publish(&self, from: From, publish: Publish) -> std::result::Result<(), (From, Publish, Reason)> {
        match forward(
            &self.parts.restored,
            None,
            from.clone(),
            publish.clone().target_clientid(self.id.client_id.clone()),
        )
        .await?
        {
            0 => Err((from, publish, Reason::from_static("no such session"))),
            _ => Ok(()),
        }
    }

    async fn subscriptions(&self) -> Option<Vec<SubsSearchResult>> {
        if let Some(engine) = self.session() {
            return Some(session::list(&engine).await.into_iter().map(|one| describe(&engine.id, one)).collect());
        }
        let query = SubsSearchParams {
            _limit: usize::MAX,
            clientid: Some(self.view()?.client_id.into()),
            ..Default::default()
        };
        Some(self.parts.env.scx().extends.router().await.query_subscriptions(&query).await)
    }
}
