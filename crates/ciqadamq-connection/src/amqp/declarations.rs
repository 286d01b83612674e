//! Declares a durable queue as the backend's for a login that shows its right only by declaring it.
//!
//! The log knows a session's trust from its login on. Such a declaration therefore goes through a second session of the
//! same user, which is trusted and ends at once.

use std::num::NonZeroU16;
use std::sync::Arc;

use ciqadamq_core::QueueRequest;
use ciqadamq_session_state::{Attach, Client, Detach};
use rmqtt::types::Id;

use super::QueueClient;
use crate::accounts::Trust;
use crate::delivery::mailbox::Mailbox;
use crate::replica::failure::Failure;
use crate::replica::{Commit, Flush};

/// The first cluster version that records who has declared a queue.
const CREATORS_VERSION: u16 = 5;
/// The names that the server generates. A device's permissions may allow them.
const GENERATED_PREFIX: &str = "amq.";

impl QueueClient {
    /// Whether a request that the user's permissions have allowed shows that the user is a backend.
    pub(super) fn shows_backend(&self, queue: &str, request: &QueueRequest) -> bool {
        let Some(declaration) = request.declaration().filter(|_| self.session.trust == Trust::None) else {
            return false;
        };
        let settings = declaration.settings;
        let outlives_consumers = !settings.is_exclusive && (settings.is_durable || !settings.is_auto_delete);
        let accounts = self.broker.env().accounts();
        outlives_consumers
            && !queue.starts_with(GENERATED_PREFIX)
            && self.broker.replica().version() >= CREATORS_VERSION
            && self.session.principal.as_deref().is_some_and(|user| accounts.trusts_declarations_of(user))
    }

    /// The caller must not be cancelled.
    pub(super) async fn declare_as_backend(&self, queue: &str, request: &QueueRequest) -> Result<Commit, Failure> {
        let replica = self.broker.replica();
        let own = replica.read(|state| self.session.logged(state).map(|own| (own.owner.clone(), own.details.clone())));
        let (owner, details) = own.ok_or_else(|| Failure::other("the connection has lost its session"))?;
        let client_id = format!("amqp-{:016x}", rand::random::<u64>());
        let id = Id::from(self.broker.scx().node.id(), client_id.as_str().into());
        let attach = Attach {
            client_id: client_id.into(),
            owner,
            claim: None,
            clean_start: true,
            expiry_secs: 0,
            will: None,
            details,
            window: NonZeroU16::MIN,
            window_bytes: 0,
            sessions_max: 0,
        };
        let mailbox = Arc::new(Mailbox::new(self.broker.scx().clone(), id));
        let attached = replica.attach(attach, None, Client::new(NonZeroU16::MIN, true), mailbox, Flush::Later).await?;
        let commit = replica.submit(Flush::Now, |node| node.request_queue(attached.connection, queue, request.clone()));
        let commit = commit.await;
        // The log applies a node's proposals in order.
        replica.detach(attached.connection, Detach::default());
        commit
    }
}
