//! The queue, group or user that a limit, a refusal or a loss is about.

use ciqadamq_core::jwt::redact;
use ciqadamq_session_state::{HolderKind, QueueHolder, Session, SharedQueue, State, Subscription, SubscriptionKey};
use serde::{Deserialize, Serialize};

/// The prefixes of the userids of imported and service users. Those userids are hashes of the user names.
const HASHED_USERID_PREFIXES: [&str; 2] = ["rmq-", "ext-"];

/// The first part of the Share Name of an HTTP group's queues. Stored groups have it.
pub const HTTP_QUEUE_KIND: &str = "http";

const BRIDGE: &str = "bridge";
const TOPIC: &str = "topic";

/// A queue, a group, a user, a bridge, a topic, the devices, the store, the ACL or the settings. The order of the fields is the wire format.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Holder {
    /// `store`, `devices`, `acl`, `settings`, `bridge`, `topic`, or one of [`HolderKind::as_str`].
    pub(crate) kind: String,
    /// As in [`ciqadamq_core::Problem::name`].
    pub(crate) name: String,
}

impl Holder {
    pub(crate) fn new(kind: HolderKind, name: &str) -> Self {
        Self { kind: kind.as_str().into(), name: name.into() }
    }

    pub(crate) fn store() -> Self {
        Self { kind: "store".into(), name: String::new() }
    }

    pub(crate) fn devices() -> Self {
        Self { kind: "devices".into(), name: String::new() }
    }

    pub(crate) fn acl() -> Self {
        Self { kind: "acl".into(), name: String::new() }
    }

    pub(crate) fn settings() -> Self {
        Self { kind: "settings".into(), name: String::new() }
    }

    pub(crate) fn bridge(title: &str) -> Self {
        Self { kind: BRIDGE.into(), name: title.into() }
    }

    /// The topics that match one of [`crate::Settings::input_filters`].
    pub(crate) fn topic(filter: &str) -> Self {
        Self { kind: TOPIC.into(), name: filter.into() }
    }

    pub(crate) fn of(holder: QueueHolder<'_>) -> Self {
        match holder {
            QueueHolder::Session(session) => Self::new(HolderKind::Session, &session.client_id),
            QueueHolder::Group(key) => {
                let share_name = key.share.as_deref().unwrap_or_default();
                Self::new(HolderKind::Group, &format!("{share_name}/{}", key.filter))
            }
            QueueHolder::Queue(name) => Self::new(HolderKind::Queue, name),
            QueueHolder::Stream(filter) => Self::new(HolderKind::Stream, filter),
        }
    }

    /// The losses of a worker that has subscribed to nothing but one group are that group's.
    pub(crate) fn of_consumer(session: &Session) -> Self {
        match session.subscriptions.last().filter(|_| session.subscriptions.len() == 1) {
            Some(Subscription { key, .. }) if key.share.is_some() => Self::of(QueueHolder::Group(key)),
            _ => Self::of(QueueHolder::Session(session)),
        }
    }

    pub(crate) fn is(&self, kind: HolderKind) -> bool {
        self.kind == kind.as_str()
    }

    /// `None` unless it is a group.
    pub(crate) fn share_name(&self) -> Option<&str> {
        self.name.split_once('/').filter(|_| self.is(HolderKind::Group)).map(|(share_name, _)| share_name)
    }

    pub(crate) fn is_bridge(&self) -> bool {
        self.kind == BRIDGE
    }

    pub(crate) fn is_group_of_bridge(&self) -> bool {
        self.share_name().is_some_and(is_of_bridge)
    }

    pub(crate) fn is_http_group(&self) -> bool {
        self.share_name().and_then(|name| name.split_once('+')).is_some_and(|(kind, _)| kind == HTTP_QUEUE_KIND)
    }

    /// `None` unless it is a group.
    pub(crate) fn group_key(&self) -> Option<SubscriptionKey> {
        let (share_name, filter) = self.name.split_once('/').filter(|_| self.is(HolderKind::Group))?;
        Some(SubscriptionKey { filter: filter.into(), share: Some(share_name.into()) })
    }

    /// `None` unless it is a group, a named queue or one of the backend's sessions, and has not ended.
    pub(crate) fn queue<'a>(&self, state: &'a State) -> Option<SharedQueue<'a>> {
        let id = if self.is(HolderKind::Queue) {
            state.queue_id(&self.name)
        } else if self.is(HolderKind::Session) {
            state.input_queue_of(&self.name)
        } else {
            state.share(&self.group_key()?)
        };
        state.shared_queue(id?)
    }

    pub(crate) fn is_durable_group(&self, state: &State) -> bool {
        self.queue(state).and_then(|queue| queue.declaration).is_some_and(|declaration| declaration.is_durable)
    }

    /// The name that the operator knows. For a userid that is a hash, that is the user name of one of its sessions.
    pub(crate) fn known_name<'a>(&'a self, state: &'a State) -> &'a str {
        let session = self.has_hashed_name().then(|| state.sessions_with_userid(&self.name).next());
        session.flatten().map_or(self.name.as_str(), |session| redact(&session.owner.username))
    }

    pub(crate) fn has_hashed_name(&self) -> bool {
        self.is(HolderKind::User) && HASHED_USERID_PREFIXES.iter().any(|prefix| self.name.starts_with(prefix))
    }
}

/// MQTT forbids `+` in a Share Name, so only a bridge's group has one.
pub(crate) fn is_of_bridge(share_name: &str) -> bool {
    share_name.contains('+')
}
