//! A copy of a replicated session's description, for listings and hooks.

use std::sync::Arc;

use ciqadamq_codec::{decode_connection, from_subscription};
use ciqadamq_session_state::{self as state, Blob, Millis, NodeId, Owner, State, Subscription};
use futures::FutureExt as _;
use rmqtt::types::{ConnectInfo, DisconnectInfo, Id, SessionSubMap, SessionSubs};
use tokio::task::unconstrained;

use crate::broker::Broker;
use crate::session::EngineSession;
use crate::subscriptions::name;

#[derive(Default)]
pub(crate) struct View {
    pub(crate) client_id: Box<str>,
    pub(crate) owner: Owner,
    pub(crate) details: Blob,
    pub(crate) node: NodeId,
    pub(crate) is_online: bool,
    pub(crate) created_at: Millis,
    /// When it last went online or offline.
    pub(crate) since: Millis,
    pub(crate) expiry_secs: u32,
    pub(crate) subscriptions: Vec<Subscription>,
    /// Messages that wait, and messages in the window.
    pub(crate) counts: (usize, usize),
}

impl View {
    /// Leaves the subscriptions out.
    pub(crate) fn brief(session: &state::Session) -> Self {
        Self {
            client_id: session.client_id.clone(),
            owner: session.owner.clone(),
            details: session.details.clone(),
            node: session.node,
            is_online: session.connection().is_some(),
            created_at: session.created_at,
            since: session.since,
            expiry_secs: session.expiry_secs,
            subscriptions: Vec::new(),
            counts: (session.queued(), session.in_flight().len()),
        }
    }

    pub(crate) fn of(session: &state::Session) -> Self {
        Self { subscriptions: session.subscriptions.clone(), ..Self::brief(session) }
    }

    /// The latest CONNECT.
    pub(crate) fn info(&self) -> ConnectInfo {
        let unknown =
            || Id::new(self.node, 0, None, None, (*self.client_id).into(), Some((*self.owner.username).into()));
        decode_connection(&self.details.0).unwrap_or_else(|| unknown().into())
    }

    pub(crate) fn id(&self) -> Id {
        self.info().id().clone()
    }

    pub(crate) fn subscription_map(&self) -> SessionSubs {
        let all = self.subscriptions.iter().map(from_subscription);
        SessionSubs::from(
            all.map(|one| (name(&one.topic_filter, one.opts.shared_group()), one.opts)).collect::<SessionSubMap>(),
        )
    }
}

impl Broker {
    /// rmqtt's object for a session that has no connection on this node.
    pub(crate) fn engine_of(&self, view: &View) -> Option<EngineSession> {
        let (mut info, listener) = (view.info(), &self.config.listener);
        if let ConnectInfo::V5(_, connect) = &mut info {
            connect.session_expiry_interval_secs = view.expiry_secs;
        }
        let (id, info) = (info.id().clone(), Arc::new(info));
        let building = async {
            let fitter = self.scx.extends.fitter_mgr().await.create(info.clone(), id.clone(), listener.clone());
            let disconnect = (!view.is_online).then(|| DisconnectInfo::new(view.since));
            EngineSession::new(
                id.clone(),
                self.scratch.clone(),
                usize::MAX,
                listener.clone(),
                fitter,
                None,
                listener.max_inflight,
                view.created_at,
                info,
                false,
                false,
                view.is_online,
                id.create_time,
                view.subscription_map(),
                disconnect,
                None,
            )
            .await
        };
        // It awaits only locks that nobody writes after start-up.
        unconstrained(building).now_or_never()?.ok()
    }

    /// Tells the sessions that this node lists and counts: its own, and on the first live node those of down nodes.
    pub(crate) fn is_listed_here(&self, state: &State) -> impl Fn(&state::Session) -> bool + use<> {
        let (me, live) = (self.scx.node.id(), state.live_processes().map(|process| process.node).collect::<Vec<_>>());
        move |session| session.node == me || live.first() == Some(&me) && !live.contains(&session.node)
    }

    /// Visits all sessions in the order of their Client Identifiers, until `visit` returns `false`. The log can apply
    /// entries between two pages.
    pub(crate) async fn scan(&self, after: &str, mut visit: impl FnMut(&state::Session) -> bool) {
        const PAGE: usize = 1000;
        let mut after: Box<str> = after.into();
        let mut page = |state: &State, after: &str| {
            state
                .sessions_after(after)
                .take(PAGE)
                .try_fold(None, |_, session| visit(session).then_some(Some(&session.client_id)))?
                .cloned()
        };
        while let Some(last) = self.replica.read(|state| page(state, &after)) {
            after = last;
            tokio::task::yield_now().await;
        }
    }
}
