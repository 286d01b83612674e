//! The true names of the results that share a variant. [`Reply`] and [`Refusal`] are released and cannot gain variants, so
//! the command decides which of the equal names applies.

use crate::{Refusal, Reply};

impl Reply {
    /// The queue, exchange or group does not exist.
    pub const NOT_FOUND: Self = Self::Existed(false);

    /// A purge or a deletion has discarded this many messages.
    pub(crate) fn discarded(messages: usize) -> Self {
        Self::Published(messages)
    }

    /// The operator has retried or deleted this many failed messages.
    pub(crate) fn handled(messages: usize) -> Self {
        Self::Published(messages)
    }

    /// The number of failed messages that were retried or deleted. `None` if there is no such work queue.
    pub fn handled_messages(self) -> Option<usize> {
        self.discarded_messages()
    }

    /// The number of messages that a purge or a deletion has discarded. `None` if it has found no queue.
    pub fn discarded_messages(self) -> Option<usize> {
        if let Self::Published(messages) = self { Some(messages) } else { None }
    }
}

impl Refusal {
    /// The cluster has [`ciqadamq_core::POLICIES_MAX`] policies.
    pub const TOO_MANY_POLICIES: Self = Self::TooManySubscribers;
    /// The cluster has [`crate::BANS_MAX`] bans.
    pub const TOO_MANY_BANS: Self = Self::Conflict;
    /// A group cannot be declared, because one of its members is not trusted.
    pub const UNTRUSTED_MEMBER: Self = Self::Conflict;
    /// The session may not join a declared group.
    pub(crate) const MAY_NOT_JOIN: Self = Self::NotOwner;
    /// The source of a binding does not exist.
    pub(crate) const NO_SUCH_EXCHANGE: Self = Self::OutOfOrder;
    /// The cluster or the user's account has no room for another queue, exchange or binding.
    pub(crate) const TOO_MANY_OBJECTS: Self = Self::TooManySubscribers;
    /// The queue or exchange exists with other arguments.
    pub(crate) const DECLARED_DIFFERENTLY: Self = Self::Conflict;
    /// The queue has consumers, or the exchange has bindings.
    pub(crate) const IN_USE: Self = Self::Conflict;
    pub(crate) const QUEUE_NOT_EMPTY: Self = Self::NotEmpty;
    /// The queue is exclusive to another connection, or its exclusive flag differs.
    pub(crate) const QUEUE_LOCKED: Self = Self::NotOwner;
    /// The name belongs to the server's exchanges.
    pub(crate) const RESERVED_NAME: Self = Self::NotOwner;
}
