//! Decides how a message changes the Retained Messages in the log, and which user owns them.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{RetainedQuota, UserDirectory};
use ciqadamq_session_state::{self as state, Owner};
use rmqtt::types::Id;

use crate::base::message::{Message, seconds};
use crate::sessions::Sessions;
use crate::sessions::session::{identity, owner};

/// An expiry of at least this length means "never", for which rmqtt has no value.
const NO_END: Duration = Duration::from_secs(50 * 366 * 24 * 3600);

/// The place where Retained Messages are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetainedBy {
    /// Another plugin keeps them, or they are disabled.
    Plugin,
    /// The session log.
    Log,
    /// The session log, which also limits them per user and clears those of deleted users.
    LogWithOwners,
}

/// The rules for Retained Messages, which depend on who keeps them.
pub(crate) struct Retention {
    retained_by: RetainedBy,
    sessions: Arc<Sessions>,
    directory: Option<Arc<dyn UserDirectory>>,
}

impl Retention {
    pub(crate) fn new(
        retained_by: RetainedBy,
        sessions: Arc<Sessions>,
        directory: Option<Arc<dyn UserDirectory>>,
    ) -> Self {
        Self { retained_by, sessions, directory }
    }

    pub(crate) fn logs_retained(&self) -> bool {
        self.retained_by != RetainedBy::Plugin
    }

    pub(crate) fn tracks_retained(&self) -> bool {
        self.retained_by == RetainedBy::LogWithOwners
    }

    /// What the log must do to keep or clear a Retained Message.
    pub(crate) fn retention(&self, Message { from, publish, .. }: &Message, expiry: Option<Duration>) -> state::Retain {
        if !publish.payload.is_empty() {
            let expiry_secs = expiry.filter(|expiry| *expiry < NO_END && !expiry.is_zero()).map_or(u32::MAX, seconds);
            return state::Retain::Set { expiry_secs, owner: self.retained_owner(&from.id) };
        }
        let is_void = self.sessions.replica().log.fault().is_some()
            && self.sessions.replica().read(|state| state.retained_at(&publish.topic).is_none());
        if is_void { state::Retain::FlagOnly } else { state::Retain::Clear }
    }

    /// Like [`Self::retention`], for a plugin's message. The result keeps the expiry of the Retained Message that the
    /// plugin has just stored.
    pub(crate) fn renewal(&self, message: &Message) -> state::Retain {
        let replica = self.sessions.replica();
        let stored = replica.read(|state| Some(state.retained_at(&message.publish.topic)?.delivery.expires_at));
        if stored.is_none() && !message.publish.payload.is_empty() {
            return state::Retain::FlagOnly;
        }
        let left = stored.map(|at| at.saturating_sub(replica.log.now()).max(1).unsigned_abs().div_ceil(1000));
        self.retention(message, left.map(Duration::from_secs))
    }

    /// The user who owns a Retained Message from this publisher. Superusers and plugins own none.
    fn retained_owner(&self, id: &Id) -> Option<Owner> {
        let username = id.username.as_deref().filter(|_| self.tracks_retained())?;
        if let Some(principal) =
            self.sessions.principals().get(&id.client_id).filter(|principal| principal.username == username)
        {
            return (!principal.subject().superuser).then(|| owner(&identity(id, Some(principal))));
        }
        // A delayed message outlives its connection, so there may be no principal. Ask the user directory instead.
        let user = self.directory.as_ref()?.get(username).ok()?.filter(|user| !user.superuser)?;
        Some(Owner { username: username.into(), userid: Some(user.userid.as_str().into()), login: user.revision })
    }
}

impl RetainedQuota for Retention {
    fn has_place(&self, username: &str, topic: &str) -> bool {
        let max = self.sessions.replica().log.config().limits.retained_per_user as usize;
        max == 0
            || self.sessions.replica().read(|state| {
                state.retained_by_user().get(username).is_none_or(|topics| topics.len() < max || topics.contains(topic))
            })
    }
}
