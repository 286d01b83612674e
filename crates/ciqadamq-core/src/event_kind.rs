//! The kinds of event that the broker publishes about users.

use crate::event_keys::FIRST_LEVEL;

/// Declares [`EventKind`] from one table, so that [`EventKind::ALL`] cannot lack a kind.
macro_rules! event_kinds {
    ($($(#[doc = $doc:literal])* $kind:ident: $name:literal,)*) => {
        /// The second level of an event's topic.
        ///
        /// The enum is exhaustive, so that the compiler finds all code that a new kind concerns.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum EventKind {
            $($(#[doc = $doc])* $kind,)*
        }

        impl EventKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Its name in a topic.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

event_kinds! {
    /// A push event: no device has acknowledged a message.
    Offline: "offline",
    /// A receipt: a first device has acknowledged a message.
    Delivered: "delivered",
    /// A user's first device has connected, or the last one has left.
    Presence: "presence",
    /// A session has lost a message.
    Dropped: "dropped",
}

impl EventKind {
    /// The kind with this name in a topic.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == name)
    }

    /// The Topic Name of a user's events of this kind. With `+` for the userid, it is the filter for all users.
    pub fn topic(self, userid: &str) -> String {
        [FIRST_LEVEL, "/", self.as_str(), "/", userid].concat()
    }
}
