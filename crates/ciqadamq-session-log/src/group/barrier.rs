//! Waits until no node can act on a replica that lacks an entry.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use ciqadamq_consensus::Transport;
use ciqadamq_session_state::Process;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{Group, TICK};
use crate::lease::{LEASE, LEASE_OVER};
use crate::protocol::Call;

#[derive(Default)]
pub(super) struct Barrier {
    passed: AtomicU64,
    /// Held during a round of calls, which also serves the callers that were waiting when it began.
    round: tokio::sync::Mutex<()>,
}

impl Group {
    pub(crate) async fn applied_everywhere(&self, index: u64) {
        let Barrier { passed, round } = &self.barrier;
        if !self.config.is_clustered || passed.load(SeqCst) >= index {
            return;
        }
        let Some(transport) = self.transport() else { return };
        self.replica.reach(index).await;
        let confirm = async {
            let _round = round.lock().await;
            if passed.load(SeqCst) >= index {
                return;
            }
            // A process that is not live here has no lease until it applies a later `Join` or `Rejoin`.
            let (applied, others): (_, Vec<_>) = {
                let state = self.replica.state.read();
                (state.applied(), state.live_processes().filter(|process| process.node != self.config.node).collect())
            };
            join_all(others.into_iter().map(|process| self.wait_for(&transport, process, applied))).await;
            passed.fetch_max(applied, SeqCst);
        };
        if timeout(LEASE_OVER, confirm).await.is_err() {
            passed.fetch_max(index, SeqCst);
        }
    }

    async fn wait_for(&self, transport: &Transport, process: Process, index: u64) {
        let confirmed = async {
            while transport.call(process.node, None, Call::Reach(process, index), LEASE).await.is_err() {
                sleep(TICK).await;
            }
        };
        tokio::select! {
            biased;
            () = confirmed => {}
            () = self.replica.wait_until(|| !self.replica.is_live(process)) => {}
        }
    }
}
