//! Tells the devices of a gap when the session log may have lost entries.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_os::ticks::sleep_to_tick;
use ciqadamq_session_state::{Feature, Operation};
use tracing::{debug, warn};

use super::Replica;
use crate::base::failure::Failure;

const TICK: Duration = Duration::from_secs(1);

impl Replica {
    /// Renews the epochs of all sessions after each rewind of this node's log. Runs until it is cancelled.
    pub(crate) async fn renew_epochs_after_rewinds(self: Arc<Self>) {
        loop {
            if let Some(rewind) = self.log.rewind().filter(|_| Feature::EpochRenewal.is_in(self.log.version())) {
                match self.renew_epochs().await {
                    Ok(()) => {
                        warn!("the session log may have lost changes, so every session has a new epoch");
                        self.log.forget_rewind(rewind).await;
                    }
                    Err(failure) => debug!(%failure, "the sessions' epochs will be renewed later"),
                }
            }
            sleep_to_tick(TICK).await;
        }
    }

    async fn renew_epochs(&self) -> Result<(), Failure> {
        self.operate(Operation::RenewEpochs).await?.done().await?.durable().map(drop)
    }
}
