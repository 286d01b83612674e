//! Applies a reloaded ACL to existing subscriptions.

use futures::{StreamExt as _, stream};

use crate::broker::Broker;
use crate::connections::Connections;
use crate::replica::failure::Failure;
use crate::sessions::session::Session;
use crate::sessions::subscriptions::Changes;

/// Sessions that are checked at once, so that they share commits.
const CONCURRENCY: usize = 256;

impl Connections {
    /// Removes the subscriptions of this node's sessions that the ACL forbids. A connection is closed if that fails.
    pub async fn remove_forbidden_subscriptions(&self) {
        // A starting node has no connections, and checks its sessions when it restores them.
        let Ok(broker) = self.started() else { return };
        let checks =
            stream::iter(broker.sessions().table().all()).for_each_concurrent(CONCURRENCY, |session| async move {
                if let Err(failure) = check(broker, &session).await {
                    session.mailbox.request_close(failure.into());
                }
            });
        checks.await;
        // The first wait shows the sessions that have just gone offline, and the second covers the removals.
        // Without a quorum, the periodic check and the next CONNECT do this work.
        if broker.replica().catch_up().await.is_ok() {
            broker.owners().check_all_owners().await;
            drop(broker.replica().catch_up().await);
        }
    }
}

async fn check(broker: &Broker, session: &Session) -> Result<(), Failure> {
    let mut changes = Changes::begin(broker.subscriptions(), session).await?;
    changes.remove_forbidden().await.map_err(Failure::other)?;
    changes.commit().await
}
