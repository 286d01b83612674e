//! Cluster failures that only a restart of the process can repair.

use std::fmt;
use std::sync::Arc;

use ciqadamq_cluster::Cluster;

/// The process must restart. Holds the reason.
#[derive(Debug)]
pub struct Lost(pub String);

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Lost {}

/// Resolves when the cluster requires a restart. Never resolves on a single node.
pub async fn lost(cluster: Option<&Arc<Cluster>>) -> Lost {
    match cluster {
        Some(cluster) => Lost(cluster.restart_wanted().await),
        None => std::future::pending().await,
    }
}

/// Waits for `what`, but gives up if `lost` resolves first.
pub async fn unless<T>(lost: impl Future<Output = Lost>, what: impl Future<Output = T>) -> Result<T, Lost> {
    tokio::select! {
        done = what => Ok(done),
        lost = lost => Err(lost),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wait_is_abandoned_when_a_restart_is_required() {
        let never = || std::future::pending::<Lost>();
        assert!(matches!(unless(never(), async { 5 }).await, Ok(5)));
        let given_up = unless(async { Lost("no quorum".into()) }, std::future::pending::<()>()).await;
        assert!(matches!(given_up, Err(Lost(why)) if why == "no quorum"));
    }
}
