//! A copy of a replicated session's description, for listings and hooks.

use ciqadamq_codec::{decode_connection, from_subscription};
use ciqadamq_session_state::{self as state, Blob, Millis, NodeId, Owner, Subscription};
use rmqtt::types::{ConnectInfo, Id, SessionSubMap, SessionSubs, SharedGroup, TopicFilter};

#[derive(Default)]
pub(crate) struct View {
    pub(crate) client_id: Box<str>,
    pub(crate) owner: Owner,
    pub(crate) details: Blob,
    pub(crate) node: NodeId,
    pub(crate) is_online: bool,
    pub(crate) created_at: Millis,
    /// When the session last went online or offline.
    pub(crate) since: Millis,
    pub(crate) expiry_secs: u32,
    pub(crate) subscriptions: Vec<Subscription>,
    /// Messages that wait, and messages in the window.
    pub(crate) counts: (usize, usize),
}

impl View {
    /// Copies a session without its subscriptions.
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
        Self { subscriptions: session.subscriptions.to_vec(), ..Self::brief(session) }
    }

    /// Like [`Self::of`], but also counts the broadcasts that wait for the session.
    pub(crate) fn with_broadcasts(state: &state::State, session: &state::Session) -> Self {
        Self { counts: (state.queued(session), session.in_flight().len()), ..Self::of(session) }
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

/// The name under which a session lists a subscription.
pub(crate) fn name(filter: &TopicFilter, group: Option<&SharedGroup>) -> TopicFilter {
    group.map_or_else(|| filter.clone(), |group| format!("$share/{group}/{filter}").into())
}
