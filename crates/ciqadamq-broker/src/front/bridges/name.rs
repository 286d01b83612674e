//! The names of a bridge queue's session and group.

use ciqadamq_session_state::{
    GroupSummary, Options, Owner, QoS, Request, Session, State, Subscription, SubscriptionKey,
};

/// The prefix of the Client Identifier of every bridge queue's session. No client may use it.
pub(crate) const CLIENT_ID_PREFIX: &str = "$bridge/";
/// MQTT forbids this character in a Share Name, so no client can join the group and take its messages.
pub(super) const SEPARATOR: char = '+';

/// Names a queue's session and group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueueName {
    pub(super) client_id: Box<str>,
    pub(super) group: SubscriptionKey,
}

impl QueueName {
    pub(super) fn new(kind: &str, name: &str, filter: &str) -> Self {
        Self::of_parts(&format!("{kind}{SEPARATOR}{name}"), filter)
    }

    /// The queues that have a session or a declared group. One with both comes twice.
    pub(super) fn all(state: &State) -> impl Iterator<Item = Self> {
        let of_session = |session: &Session| {
            let (share, filter) = session.client_id.strip_prefix(CLIENT_ID_PREFIX)?.split_once('/')?;
            Some(Self::of_parts(share, filter))
        };
        let of_group = |group: GroupSummary<'_>| {
            let share = group.declaration.and(group.key.share.as_deref()).filter(|share| share.contains(SEPARATOR))?;
            Some(Self::of_parts(share, &group.key.filter))
        };
        bridge_sessions(state).filter_map(of_session).chain(state.groups().filter_map(of_group))
    }

    /// The group as the API names it: `NAME/FILTER`.
    pub(super) fn as_str(&self) -> &str {
        &self.client_id[CLIENT_ID_PREFIX.len()..]
    }

    pub(super) fn kind(&self) -> &str {
        self.as_str().split(SEPARATOR).next().unwrap_or_default()
    }

    /// The queue's session, if that is a member of its group.
    pub(super) fn member<'a>(&self, state: &'a State) -> Option<&'a Session> {
        let is_subscribed = |session: &&Session| session.subscriptions.iter().any(|one| one.key == self.group);
        self.session(state).filter(is_subscribed)
    }

    /// An earlier release may have given the Client Identifier to a client, whose session does not count.
    pub(super) fn session<'a>(&self, state: &'a State) -> Option<&'a Session> {
        state.session(&self.client_id).filter(|session| session.owner == Owner::default())
    }

    /// Makes a session a member of the group.
    pub(super) fn subscription(&self) -> Request {
        // At QoS 1, every unacknowledged message returns to the group when the connection ends.
        let options = Options { qos: QoS::AtLeastOnce, is_v5: true, ..Options::default() };
        Request::Subscribe(Subscription { key: self.group.clone(), options })
    }

    fn of_parts(share: &str, filter: &str) -> Self {
        Self {
            client_id: format!("{CLIENT_ID_PREFIX}{share}/{filter}").into(),
            group: SubscriptionKey { filter: filter.into(), share: Some(share.into()) },
        }
    }
}

pub(super) fn bridge_sessions(state: &State) -> impl Iterator<Item = &Session> {
    let reserved = state.sessions_after(CLIENT_ID_PREFIX).take_while(|one| one.client_id.starts_with(CLIENT_ID_PREFIX));
    reserved.filter(|session| session.owner == Owner::default())
}

/// Whether a session holds no message.
pub(super) fn is_idle(session: &Session) -> bool {
    session.queued() + session.in_flight().len() == 0
}
