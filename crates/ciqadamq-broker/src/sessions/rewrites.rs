//! Makes rmqtt-session-storage write a session's subscriptions once more after they have changed.
//!
//! That plugin writes the whole list at CONNECT and at each change. Each write is a task of its own, so an older list can
//! reach the store last. The subscription would then be missing after a restart, however late that comes. The tasks cannot
//! be awaited, so the list is written again when they have had time to finish.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_os::ticks::sleep_to_tick;
use parking_lot::Mutex;
use rmqtt::types::ClientId;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::base::env::Env;
use crate::sessions::session::{EngineSession, Session};

/// How long a rewrite waits for the earlier writes to finish. Those overtake each other only while a thread waits for a
/// processor.
const DELAY: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The pending rewrites, at most one for each Client Identifier. There are none unless rmqtt-session-storage runs.
pub(crate) struct Rewrites {
    env: Arc<Env>,
    /// Each session with the time of its rewrite.
    pending: Mutex<HashMap<ClientId, (EngineSession, Instant)>>,
}

impl Rewrites {
    pub(crate) fn new(env: Arc<Env>) -> Self {
        Self { env, pending: Mutex::default() }
    }

    /// Schedules a rewrite. Call it after each change of the session's subscriptions.
    pub(crate) fn schedule(&self, session: &Session) {
        if session.is_persistent && self.env.scx().plugins.is_active("rmqtt-session-storage") {
            let engine = &session.engine;
            self.pending.lock().insert(engine.id.client_id.clone(), (engine.clone(), Instant::now() + DELAY));
        }
    }

    /// Performs the rewrites when they are due. Runs until it is cancelled.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            sleep_to_tick(CHECK_EVERY).await;
            self.rewrite_due().await;
        }
    }

    /// Returns when no rewrite is pending. Call it when the connections have closed.
    pub(crate) async fn finish(&self) {
        while !self.pending.lock().is_empty() {
            sleep(CHECK_EVERY).await;
            self.rewrite_due().await;
        }
    }

    async fn rewrite_due(&self) {
        let now = Instant::now();
        let due: Vec<_> = self.pending.lock().extract_if(|_, (_, at)| *at <= now).collect();
        for (client_id, (engine, _)) in due {
            // Adding nothing makes the plugin write the current list.
            if let Err(error) = engine.subscriptions_extend(Vec::new()).await {
                warn!(client_id = &*client_id, %error, "session storage did not record the subscriptions");
            }
        }
    }
}
