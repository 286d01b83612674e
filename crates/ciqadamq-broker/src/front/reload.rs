//! Applies a reloaded ACL to existing subscriptions.

use ciqadamq_core::{Binding, Destination, ExchangeName, QueueRequest, covering_filter};
use ciqadamq_session_state::{Management, Options, QueueCommand, Subscription, SubscriptionKey, TopologyChange};
use futures::{StreamExt as _, stream};

use crate::base::failure::Failure;
use crate::delivery::subscriptions::Changes;
use crate::front::broker::Broker;
use crate::sessions::session::{Session, identity};

/// Sessions that are checked at once, so that they share commits.
const CONCURRENCY: usize = 256;

/// See [`crate::Connections::remove_forbidden_subscriptions`].
pub(crate) async fn remove_forbidden(broker: &Broker) {
    let checks = stream::iter(broker.sessions().table().all()).for_each_concurrent(CONCURRENCY, |session| async move {
        if let Err(failure) = check(broker, &session).await {
            session.mailbox.request_close(failure.into());
        }
    });
    checks.await;
    // The first `catch_up` makes the replica show the sessions that have just gone offline, and the second waits
    // for the removals. Without a quorum, the periodic check and the next CONNECT do this work.
    if broker.replica().catch_up().await.is_ok() {
        broker.owners().check_all_owners().await;
        drop(broker.replica().catch_up().await);
    }
}

async fn check(broker: &Broker, session: &Session) -> Result<(), Failure> {
    let mut changes = Changes::begin(broker.subscriptions(), session).await?;
    changes.remove_forbidden().await.map_err(Failure::other)?;
    changes.commit().await?;
    unbind_forbidden(broker, session).await
}

async fn unbind_forbidden(broker: &Broker, session: &Session) -> Result<(), Failure> {
    if !has_acl_bindings(session) {
        return Ok(());
    }
    let bindings = broker.replica().read(|state| {
        let of_queue = |queue: &str| {
            let queue = Box::<str>::from(queue);
            let bindings = state.bindings_to(&Destination::Queue(queue.clone()));
            bindings.into_iter().map(move |binding| (queue.clone(), binding))
        };
        state.exclusive_queues(session.handle.session).flat_map(of_queue).collect()
    });
    unbind_if_forbidden(broker, session, bindings).await
}

/// Checks a newly committed binding again. A reload of the ACL between its first check and its commit has missed it.
pub(crate) async fn recheck_binding(
    broker: &Broker,
    session: &Session,
    queue: &str,
    binding: Binding,
) -> Result<(), Failure> {
    if !has_acl_bindings(session) {
        return Ok(());
    }
    unbind_if_forbidden(broker, session, vec![(queue.into(), binding)]).await
}

/// Whether the ACL governs a session's bindings. That is so only for a native user, whose bindings count as
/// subscriptions.
fn has_acl_bindings(session: &Session) -> bool {
    session.caller.principal().is_some_and(|principal| {
        !principal.subject().superuser && principal.permissions().is_none() && principal.service().is_none()
    })
}

/// Removes the bindings that the ACL forbids. Each binding comes with the name of its queue.
async fn unbind_if_forbidden(
    broker: &Broker,
    session: &Session,
    bindings: Vec<(Box<str>, Binding)>,
) -> Result<(), Failure> {
    let who = identity(&session.engine.id, session.caller.principal.clone());
    let mut last_commit = None;
    for (name, binding) in bindings.into_iter().filter(|(_, binding)| binding.source == ExchangeName::Mqtt) {
        let filter = SubscriptionKey { filter: covering_filter(&binding.key).into(), share: None };
        if !broker.owners().may_keep(&who, &Subscription { key: filter, options: Options::default() }) {
            let command = QueueCommand { session: None, name, request: QueueRequest::unbind(binding) };
            let operation = Management::new(TopologyChange::Queue(command)).encode(broker.replica().version());
            last_commit = Some(broker.replica().propose_operation(operation, None).await?);
        }
    }
    match last_commit {
        Some(commit) => commit.done().await.map(drop),
        None => Ok(()),
    }
}
