//! The queue, group or user that a limit, a refusal or a loss is about.

use ciqadamq_session_state::{HolderKind, QueueHolder, State};
use serde::{Deserialize, Serialize};

/// The prefixes of the userids of imported and service users. Those userids are hashes of the user names.
const HASHED_USERID_PREFIXES: [&str; 2] = ["rmq-", "ext-"];

/// A queue, a group, a user, a bridge or the store. The order of the fields is the wire format.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Holder {
    /// `store`, `bridge`, or one of [`HolderKind::as_str`].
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

    pub(crate) fn bridge(title: &str) -> Self {
        Self { kind: "bridge".into(), name: title.into() }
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
            _ => Self { kind: "other".into(), name: String::new() },
        }
    }

    pub(crate) fn is(&self, kind: HolderKind) -> bool {
        self.kind == kind.as_str()
    }

    /// `None` unless it is a group.
    pub(crate) fn share_name(&self) -> Option<&str> {
        self.name.split_once('/').filter(|_| self.is(HolderKind::Group)).map(|(share_name, _)| share_name)
    }

    /// The name that the operator knows. For a userid that is a hash, that is the user name of one of its sessions.
    pub(crate) fn known_name<'a>(&'a self, state: &'a State) -> &'a str {
        let session = self.has_hashed_name().then(|| state.sessions_with_userid(&self.name).next());
        session.flatten().map_or(&self.name, |session| &session.owner.username)
    }

    pub(crate) fn has_hashed_name(&self) -> bool {
        self.is(HolderKind::User) && HASHED_USERID_PREFIXES.iter().any(|prefix| self.name.starts_with(prefix))
    }
}
