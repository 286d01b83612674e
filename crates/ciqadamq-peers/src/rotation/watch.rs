//! The tasks that probe the other nodes during a rotation, report its state and save the hashes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{
    Condition, Health, LogBudget, NodeId, PeerError, Peers as _, Reachability, Secret, watched, with_causes,
};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use tracing::{info, warn};

use super::tokens::{Refusal, Verdict};
use super::{Rotation, record};
use crate::HttpPeers;

/// The condition in `/ready`.
const CONDITION: &str = "token-rotation";
/// How often the tasks look for a change.
const TICK: Duration = Duration::from_millis(250);
/// The pause between the probes of a node that responds. It counts a token that it lacks as a guess.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Calls may fail because the node has restarted with another token.
const PROBE_INTERVAL_WHILE_FAILING: Duration = Duration::from_secs(1);
/// A node reads its vault before it refuses a token.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the file notes that the current token is still in force.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

impl Rotation {
    /// Follows the rotations until the result is dropped. `members` returns the cluster's voters and learners, or none
    /// while they are unknown.
    #[must_use]
    pub fn watch(
        self: Arc<Self>,
        peers: Arc<HttpPeers>,
        members: impl Fn() -> Vec<NodeId> + Send + 'static,
        health: Arc<Health>,
    ) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(watched("the file of token hashes", self.clone().keep_saved()));
        tasks.spawn(watched("the rotation of tokens", self.watch_nodes(peers, members, health)));
        tasks
    }

    async fn watch_nodes(
        self: Arc<Self>,
        peers: Arc<HttpPeers>,
        members: impl Fn() -> Vec<NodeId>,
        health: Arc<Health>,
    ) {
        let (mut probes, mut probed) = (JoinSet::new(), BTreeSet::new());
        let (mut last_known, mut reported) = (None, String::new());
        loop {
            last_known = Some(members()).filter(|members| !members.is_empty()).or(last_known);
            let mut others = BTreeSet::from_iter(peers.others());
            others.retain(|node| last_known.as_ref().is_none_or(|members| members.contains(node)));
            self.tokens.lock().set_members(others.clone());
            for node in others {
                if probed.insert(node) {
                    probes.spawn(watched("the token of a node", self.clone().watch_node(peers.clone(), node)));
                }
            }
            let warning = self.warning();
            if warning != reported {
                report(&health, &warning);
                reported = warning;
            }
            sleep(TICK).await;
        }
    }

    /// Names the members that refuse the current token. It is empty if none does.
    fn warning(&self) -> String {
        let (tokens, _) = self.refreshed();
        let names = |refusal| {
            let names = Vec::from_iter(tokens.refusing(refusal).iter().map(|node| format!("node {node}")));
            (!names.is_empty()).then(|| names.join(", "))
        };
        let behind = names(Refusal::Behind).map(|nodes| format!("its new replication token has not reached {nodes}"));
        let differing = names(Refusal::Differs)
            .map(|nodes| format!("its replication token differs from that of {nodes}, and either may be outdated"));
        Vec::from_iter(behind.into_iter().chain(differing)).join("; ")
    }

    async fn watch_node(self: Arc<Self>, peers: Arc<HttpPeers>, node: NodeId) {
        // The generation and the time of the last probe that has reached the node.
        let mut last = None::<(u64, Instant)>;
        loop {
            if let Some(question) = self.question(node) {
                let interval = match peers.reachability(node) {
                    Reachability::Unreachable { .. } => PROBE_INTERVAL_WHILE_FAILING,
                    Reachability::Unknown | Reachability::Reachable => PROBE_INTERVAL,
                };
                if last.is_none_or(|(asked, at)| asked != question.generation || at.elapsed() >= interval) {
                    let verdict = question.ask(&peers, node).await;
                    last = (!matches!(verdict, Verdict::Down)).then(|| (question.generation, Instant::now()));
                    self.refreshed().0.note(node, &verdict, question.generation, Instant::now());
                }
            }
            sleep(TICK).await;
        }
    }

    /// `None` unless `node` is a member and a rotation is in progress.
    fn question(&self, node: NodeId) -> Option<Question> {
        let (tokens, _) = self.refreshed();
        let current = tokens.probe_token(node)?.clone();
        Some(Question { generation: tokens.generation(), current, retired: tokens.retired().cloned().collect() })
    }

    async fn keep_saved(self: Arc<Self>) {
        let warnings = LogBudget::new(1, Duration::from_secs(3600));
        let mut saved = None::<(Vec<record::Hash>, Instant)>;
        loop {
            let record = self.refreshed().0.record(Instant::now());
            let hashes = record.hashes();
            if saved.as_ref().is_none_or(|(earlier, at)| *earlier != hashes || at.elapsed() >= SAVE_INTERVAL) {
                let file = self.file.clone();
                let outcome = spawn_blocking(move || record::save(&file, &record)).await;
                match outcome.unwrap_or_else(|error| Err(error.into())) {
                    Ok(()) => saved = Some((hashes, Instant::now())),
                    Err(error) if warnings.spend().is_some() => {
                        warn!(path = %self.file.display(), error = with_causes(&error),
                            "the replication token's hash was not saved; do not restart this node during a rotation");
                    }
                    Err(_) => {}
                }
            }
            sleep(TICK).await;
        }
    }
}

/// The tokens that a probe tries.
struct Question {
    generation: u64,
    current: Secret,
    retired: Vec<Secret>,
}

impl Question {
    async fn ask(&self, peers: &HttpPeers, node: NodeId) -> Verdict {
        for (position, token) in std::iter::once(&self.current).chain(&self.retired).enumerate() {
            match peers.accepts(node, token, PROBE_TIMEOUT).await {
                Ok(true) if position == 0 => return Verdict::Current,
                Ok(true) => return Verdict::Needs(token.clone()),
                Ok(false) => {}
                Err(PeerError::Unreachable(_) | PeerError::NoAddress(_)) => return Verdict::Down,
                Err(_) => return Verdict::Silent,
            }
        }
        Verdict::RefusesAll
    }
}

fn report(health: &Health, warning: &str) {
    if warning.is_empty() {
        info!("no longer waiting for other nodes to get the replication token");
        health.remove(CONDITION);
    } else {
        info!(reason = warning, "waiting for all nodes to have the same replication token");
        health.set(CONDITION, Condition::Degraded(warning.into()));
    }
}
