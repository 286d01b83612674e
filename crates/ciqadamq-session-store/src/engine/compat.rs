//! The calls with which a program for version 2.0 wires the plugin into a single server.

#![allow(deprecated)]

use std::sync::Arc;

use ciqadamq_core::{Outbox, UserChange, UserObserver, Waiting};

use super::{Adopt, SessionKeeper};
use crate::Shelves;

impl SessionKeeper {
    /// The store as an outbox for other nodes.
    #[deprecated(note = "use ciqadamq-connection")]
    pub fn outbox(&self) -> Arc<dyn Outbox> {
        let open = || Arc::new(Shelves::new(self.deps.store.clone(), self.deps.message_expiry));
        self.shelves.get_or_init(open).clone()
    }

    /// Ignores the record. Version 2.0 learned of PUBREL from rmqtt's log, but the plugin no longer stores inbound
    /// Packet Identifiers.
    #[deprecated(note = "use ciqadamq-connection")]
    pub fn hear(&self, _: &log::Record<'_>) {}

    /// Never returns, as in version 2.0. It has no work, because [`restore`](Self::restore) leaves no session unused.
    #[deprecated(note = "use ciqadamq-connection")]
    pub async fn settle_strays(self: Arc<Self>, _: Adopt) {
        std::future::pending().await
    }
}

/// Always `None`, because rmqtt holds the queues of all restored sessions.
impl Waiting for SessionKeeper {
    fn waiting(&self, _: &str) -> Option<(usize, usize)> {
        None
    }
}

/// Ignores changes. All stored sessions are in rmqtt's table, where the auth plugin ends those that are revoked.
impl UserObserver for SessionKeeper {
    fn user_changed(&self, _: &UserChange) {}
}
