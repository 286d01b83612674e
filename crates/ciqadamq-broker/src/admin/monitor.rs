//! Shows the operator the backend's queues and the limits, before and after they refuse messages.

pub(crate) mod agreement;
pub(crate) mod backlogs;
mod drain;
pub(crate) mod gauges;
pub(crate) mod problems;
mod unacknowledged;
mod unserved;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use self::backlogs::Backlogs;
use crate::base::env::Env;
use crate::replica::Replica;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps the gauges current. Runs until it is cancelled.
pub(crate) async fn watch_backlogs(backlogs: Arc<Backlogs>, env: Arc<Env>, replica: Arc<Replica>) {
    loop {
        backlogs.sample(&env, &replica).await;
        sleep(SAMPLE_INTERVAL).await;
    }
}
