//! The presence of users, and the events that tell a backend about them.

use ciqadamq_core::EventKind;
use serde::{Deserialize, Serialize};

use crate::types::after;
use crate::{Blob, Delivery, LossReason, Millis, State};

/// The first level of the topics of all [`UserEvent`]s, with its separator.
pub const EVENT_PREFIX: &str = "$events/";

/// The first byte of an event's content. The driver's own encoding must not start with it.
const EVENT_TAG: u8 = 0xE5;
/// How long [`Presence::last_seen`] is kept. Userids of external logins are never deleted, so it needs a limit.
const LAST_SEEN_SECS: u32 = 90 * 24 * 3600;

/// The presence of one userid in the whole cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Presence {
    /// Whether the user is online. This agrees with the latest event, so it stays `true` during the grace period.
    pub online: bool,
    /// The number of the user's connections.
    pub devices: u32,
    /// The time of the last packet of its devices. `None` while one is connected, and if none was seen in 90 days.
    pub last_seen: Option<Millis>,
}

/// The content of a message that the state publishes by itself. The order of fields and variants is part of the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserEvent {
    /// The user's first device has connected, or the last one has left.
    Presence {
        /// The user.
        userid: Box<str>,
        /// The new state.
        online: bool,
        /// When it changed.
        at: Millis,
    },
    /// Before version 4: a QoS 1 or 2 message was queued while the user had no device online.
    Offline {
        /// The user.
        userid: Box<str>,
        /// When it was queued.
        at: Millis,
        /// [`crate::Message::content`].
        content: Blob,
    },
    /// A session has lost its first QoS 1 or 2 message since it last connected.
    Dropped {
        /// The user.
        userid: Box<str>,
        /// The session.
        client_id: Box<str>,
        /// The cause.
        reason: LossReason,
        /// When it happened.
        at: Millis,
    },
    /// The [`Delivery::event`] of this delivery. It appears only in [`crate::Effects::wills`], and is never stored.
    About(Delivery),
}

/// A user without a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Absence {
    pub(crate) since: Millis,
    /// The end of the grace period. `None` once the event is published.
    pub(crate) announce_at: Option<Millis>,
}

impl Absence {
    pub(crate) fn deadline(&self) -> Millis {
        self.announce_at.unwrap_or_else(|| after(self.since, LAST_SEEN_SECS))
    }
}

impl UserEvent {
    /// The event in stored content. `None` if the content is the driver's own.
    pub fn decode(content: &[u8]) -> Option<Self> {
        postcard::from_bytes(content.strip_prefix(&[EVENT_TAG])?).ok()
    }

    /// Its Topic Name.
    pub fn topic(&self) -> String {
        match self {
            Self::Presence { userid, .. } => EventKind::Presence.topic(userid),
            Self::Offline { userid, .. } => EventKind::Offline.topic(userid),
            Self::Dropped { userid, .. } => EventKind::Dropped.topic(userid),
            Self::About(delivery) => delivery.event().map(crate::MessageEvent::topic).unwrap_or_default(),
        }
    }

    /// Whether a Topic Filter or Topic Name can match an event.
    pub fn may_match(filter: &str) -> bool {
        let Some(level) = filter.strip_prefix(EVENT_PREFIX).and_then(|rest| rest.split('/').next()) else {
            return false;
        };
        matches!(level, "+" | "#") || EventKind::named(level).is_some()
    }

    pub(crate) fn encode(&self) -> Option<Blob> {
        postcard::to_stdvec(&(EVENT_TAG, self)).ok().map(|bytes| Blob(bytes.into()))
    }
}

impl State {
    /// The presence of a userid. Its cost does not depend on the number of sessions.
    pub fn presence(&self, userid: &str) -> Presence {
        self.index.presence.get(userid)
    }
}
