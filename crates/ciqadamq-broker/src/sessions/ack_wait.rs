//! Stops the time that workers have to acknowledge, while this node's memory alarm pauses their publishes.
//!
//! That covers the workers of all nodes, because each may publish through another connection than it reads from.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_state::{GroupChange, Operation};
use ciqadamq_ticks::sleep_to_tick;
use tracing::debug;

use crate::base::env::Env;
use crate::base::failure::Failure;
use crate::replica::Replica;

/// Half of the shortest `ack_wait_secs`.
const TICK: Duration = Duration::from_millis(500);

/// Runs until it is cancelled.
pub(crate) async fn extend_ack_waits(env: Arc<Env>, replica: Arc<Replica>) {
    loop {
        if env.memory().has_alarm()
            && let Err(reason) = restart_all(&replica).await
        {
            debug!(%reason, "the workers' time to acknowledge was not extended");
        }
        sleep_to_tick(TICK).await;
    }
}

async fn restart_all(replica: &Replica) -> Result<(), Failure> {
    let keys: Vec<_> = replica.read(|state| {
        let served = state.groups_after(None).filter(|group| group.work.is_some() && group.online > 0);
        served.map(|group| group.key.clone()).collect()
    });
    let mut commits = Vec::with_capacity(keys.len());
    for key in keys {
        commits.push(replica.operate(Operation::ChangeGroup(key, Box::new(GroupChange::RestartAckWait))).await?);
    }
    for commit in commits {
        commit.done().await?;
    }
    Ok(())
}
