//! Declares a durable queue as the backend's, for a login that turns out to be a backend only when it declares one.
//!
//! The log fixes a session's trust at its login. Such a declaration therefore goes through a second session of the same
//! user, which is trusted and ends at once.

use std::num::NonZeroU16;
use std::sync::Arc;

use ciqadamq_core::QueueRequest;
use ciqadamq_session_state::{Attach, Client, ConnectionId, Detach, Feature, Node, Submitter};
use rmqtt::types::Id;

use super::QueueClient;
use crate::base::failure::Failure;
use crate::base::mailbox::Mailbox;
use crate::base::trust::declares_lasting_queue;
use crate::front::topology::authors::retired_creator;
use crate::replica::{Commit, Flush};

impl QueueClient {
    /// Whether this request, which the user's permissions have allowed, shows that an untrusted login is a backend.
    pub(super) fn shows_backend(&self, queue: &str, request: &QueueRequest) -> bool {
        let settings = self.broker.settings();
        !self.session.caller.is_trusted()
            && declares_lasting_queue(queue, request)
            && self.broker.replica().has(Feature::Creators)
            && self.session.caller.principal().is_some_and(|user| settings.trusts_declarations_of(user))
    }

    /// Proposes a request as one of the user's sessions. A declaration may take the queue over from a retired creator.
    pub(super) async fn propose_request(
        &self,
        connection: ConnectionId,
        queue: &str,
        request: &QueueRequest,
        flush: Flush,
    ) -> Result<Commit, Failure> {
        let retired = retired_creator(&self.broker, queue, request);
        let propose = |node: &mut Node| match &retired {
            Some(creator) => node.adopt_queue(connection, queue, request.clone(), creator),
            None => node.request_queue(connection, queue, request.clone()),
        };
        self.broker.replica().submit(Submitter::Connection(connection), flush, propose).await
    }

    /// Proposes a declaration through a temporary trusted session. Do not cancel the call, or that session stays
    /// attached.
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
        let commit = self.propose_request(attached.connection, queue, request, Flush::Now).await;
        // The log applies a session's proposals in order, so the declaration takes effect before the session ends.
        replica.detach(attached.connection, Detach::default());
        commit
    }
}
