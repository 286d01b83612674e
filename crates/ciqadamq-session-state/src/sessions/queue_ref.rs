//! One view of the queues that can be the backend's: groups, named queues, and the input queues of sessions.

use ciqadamq_core::filter_matches;

use super::share::Share;
use crate::queue::Backlog;
use crate::state::Data;
use crate::store::QueueKind;
use crate::{HolderKind, Millis, Session, SessionId, ShareId};

/// A group, a named queue, or a session that is an [input queue](super::input_queues).
#[derive(Clone, Copy)]
pub(crate) enum QueueRef<'a> {
    Share(&'a Share),
    Session(&'a Session),
}

impl SessionId {
    /// The identifier of the session's input queue. One counter numbers sessions and groups, so no group has it.
    pub(crate) fn as_queue(self) -> ShareId {
        ShareId(self.0)
    }
}

impl Data {
    pub(crate) fn queue_ref(&self, id: ShareId) -> Option<QueueRef<'_>> {
        let session = || self.sessions.get(&SessionId(id.0)).filter(|session| session.is_input_queue);
        self.shares.get(&id).map(QueueRef::Share).or_else(|| session().map(QueueRef::Session))
    }
}

impl<'a> QueueRef<'a> {
    pub(crate) fn share(self) -> Option<&'a Share> {
        match self {
            Self::Share(share) => Some(share),
            Self::Session(_) => None,
        }
    }

    pub(crate) fn session(self) -> Option<&'a Session> {
        match self {
            Self::Share(_) => None,
            Self::Session(session) => Some(session),
        }
    }

    pub(crate) fn kind(self) -> QueueKind {
        match self {
            Self::Share(share) => share.kind(),
            Self::Session(session) => session.kind(),
        }
    }

    pub(crate) fn backlog(self) -> &'a Backlog {
        match self {
            Self::Share(share) => &share.backlog,
            Self::Session(session) => &session.backlog,
        }
    }

    pub(crate) fn is_input_queue(self) -> bool {
        match self {
            Self::Share(share) => share.is_input_queue,
            Self::Session(session) => session.is_input_queue,
        }
    }

    pub(crate) fn has_consumer(self) -> bool {
        match self {
            Self::Share(share) => !share.online.is_empty(),
            Self::Session(session) => session.link.is_some(),
        }
    }

    /// When a queue without a consumer last had one.
    pub(super) fn served_at(self) -> Millis {
        match self {
            Self::Share(share) => share.served_at,
            Self::Session(session) => session.since,
        }
    }

    /// Whether it gets a topic only through filters that begin with a wildcard, as a tool that watches everything does.
    pub(crate) fn only_watches(self, topic: &str) -> bool {
        self.has_only_watches(|filter| filter_matches(filter, topic))
    }

    /// Whether it is an input queue that [only watches](Self::only_watches), whatever the topic is.
    pub(crate) fn is_watcher(self) -> bool {
        self.is_input_queue() && self.has_only_watches(|_| true)
    }

    fn has_only_watches(self, counts: impl Fn(&str) -> bool) -> bool {
        let is_watch = |filter: &str| filter.starts_with(['#', '+']);
        match self {
            Self::Share(share) => is_watch(&share.key.filter),
            Self::Session(session) => session.acknowledged_filters().filter(|filter| counts(filter)).all(is_watch),
        }
    }

    /// The kind and the name that the operator sees.
    pub(crate) fn label(self) -> (HolderKind, String) {
        match self {
            Self::Share(share) => share.label(),
            Self::Session(session) => (HolderKind::Session, session.client_id.to_string()),
        }
    }
}
