//! Fires the hooks for what the log has done to sessions.

use std::sync::Arc;

use ciqadamq_core::AUDIT;
use ciqadamq_session_state::EndReason;
use rmqtt::types::Reason;
use tokio::task::yield_now;
use tracing::info;

use crate::base::env::{Env, guarded};
use crate::base::mailbox::queue::BATCH;
use crate::base::message::DropCause;
use crate::publish::shortcuts::UnusedHooks;
use crate::replica::notices::{BUSY, Report, end_reason};
use crate::sessions::Sessions;
use crate::sessions::table::DISCONNECT_GRACE;

/// The task that empties the replica's inbox of reports.
pub(crate) struct Reports {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    unused: UnusedHooks,
}

impl Reports {
    pub(crate) fn new(env: Arc<Env>, sessions: Arc<Sessions>, unused: UnusedHooks) -> Self {
        Self { env, sessions, unused }
    }

    /// Fires the hooks for each report. Runs until it is cancelled.
    pub(crate) async fn fire_reports(self) {
        loop {
            let reports = self.sessions.replica().reports.take().await;
            for batch in reports.chunks(BATCH) {
                for report in batch {
                    guarded(self.fire(report)).await;
                }
                self.sessions.replica().reports.done(batch.len());
                yield_now().await;
            }
            if reports.len() as u64 > BUSY / 2 {
                self.sessions.replica().log.enable_expiry();
            }
        }
    }

    async fn fire(&self, report: &Report) {
        let hooks = self.env.scx().extends.hook_mgr();
        match report {
            Report::QueuedOffline(view, stored) => {
                if let Some(engine) = self.sessions.engine_of(view) {
                    let (from, publish) = self.sessions.contents().for_hooks(stored).await;
                    hooks.hook(engine).offline_message(from, &publish).await;
                }
            }
            Report::Dropped(view, stored, reason) => {
                // A full store drops an old message for each new one, and reading it would take a trip to the disk.
                let (from, publish) = match self.unused.undelivered {
                    true => stored.empty_for_hooks(),
                    false => self.sessions.contents().for_hooks(stored).await,
                };
                let to = view
                    .as_ref()
                    .map(|view| view.id())
                    .inspect(|id| self.env.recorder().dropped(id, &DropCause::Other(reason.clone()), 1));
                hooks.message_dropped(to, from, publish, reason.clone()).await;
            }
            Report::Expired(view, count) => {
                self.env.recorder().dropped(&view.id(), &DropCause::Other(Reason::MessageExpiration), *count)
            }
            Report::Ended(view, reason) => {
                if *reason == EndReason::Evicted
                    && let Some(suppressed) = self.env.log_budget().spend()
                {
                    let (username, client_id) = (&*view.owner.username, &*view.client_id);
                    info!(target: AUDIT, event = "session_evicted", username, client_id, suppressed, "session limit reached");
                }
                if let Some(session) =
                    self.sessions.table().get(&view.client_id).filter(|session| session.mailbox.is_superseded())
                {
                    // Let the connection fire ClientDisconnected before SessionTerminated fires here.
                    session.wait_gone(DISCONNECT_GRACE).await;
                }
                if let Some(engine) = self.sessions.engine_of(view) {
                    hooks.hook(engine).session_terminated(end_reason(*reason)).await;
                }
            }
        }
    }
}
