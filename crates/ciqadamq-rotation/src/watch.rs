//! The tasks that probe the other nodes during a rotation, report its state and save the hashes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{Condition, Health, LogBudget, NodeId, PeerError, Peers as _, Reachability, Secret, with_causes};
use ciqadamq_peers::HttpPeers;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::tokens::Verdict;
use crate::{Rotation, record};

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

impl Rotation {
    /// Follows the rotations until the result is dropped.
    #[must_use]
    pub fn watch(self: Arc<Self>, peers: Arc<HttpPeers>, health: Arc<Health>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().keep_saved());
        tasks.spawn(self.watch_nodes(peers, health));
        tasks
    }

    async fn watch_nodes(self: Arc<Self>, peers: Arc<HttpPeers>, health: Arc<Health>) {
        let mut probes = JoinSet::new();
        let mut reported = String::new();
        loop {
            for node in peers.others() {
                if self.tokens.lock().add_node(node) {
                    probes.spawn(self.clone().watch_node(peers.clone(), node));
                }
            }
            let nodes = Vec::from_iter(self.refreshed().0.refusing().iter().map(|node| format!("node {node}")));
            let nodes = nodes.join(", ");
            if nodes != reported {
                report(&health, &nodes);
                reported = nodes;
            }
            sleep(TICK).await;
        }
    }

    async fn watch_node(self: Arc<Self>, peers: Arc<HttpPeers>, node: NodeId) {
        // The subject and the time of the last probe that has reached the node.
        let mut last = None::<((u64, usize), Instant)>;
        loop {
            if let Some(question) = self.question() {
                let interval = match peers.reachability(node) {
                    Reachability::Unreachable { .. } => PROBE_INTERVAL_WHILE_FAILING,
                    Reachability::Unknown | Reachability::Reachable => PROBE_INTERVAL,
                };
                let subject = (question.generation, question.retired.len());
                if last.is_none_or(|(asked, at)| asked != subject || at.elapsed() >= interval) {
                    let verdict = question.ask(&peers, node).await;
                    last = (!matches!(verdict, Verdict::Down)).then(|| (subject, Instant::now()));
                    self.note(node, &question, &verdict);
                }
            }
            sleep(TICK).await;
        }
    }

    /// `None` unless a rotation is recent.
    fn question(&self) -> Option<Question> {
        let (tokens, _) = self.refreshed();
        let current = tokens.current().filter(|_| tokens.is_rotating())?.clone();
        Some(Question { generation: tokens.generation(), current, retired: tokens.retired().cloned().collect() })
    }

    /// Ignores a verdict on a token that is no longer the current one.
    fn note(&self, node: NodeId, question: &Question, verdict: &Verdict) {
        let (mut tokens, _) = self.refreshed();
        if tokens.generation() == question.generation {
            tokens.note(node, verdict, &question.retired);
        }
    }

    async fn keep_saved(self: Arc<Self>) {
        let warnings = LogBudget::new(1, Duration::from_secs(3600));
        let mut saved = 0;
        loop {
            let generation = self.refreshed().0.generation();
            if generation != saved {
                let (file, record) = (self.file.clone(), self.tokens.lock().record(Instant::now()));
                let outcome = spawn_blocking(move || record::save(&file, &record)).await;
                match outcome.unwrap_or_else(|error| Err(error.into())) {
                    Ok(()) => saved = generation,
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

/// `nodes` names those that refuse the current token.
fn report(health: &Health, nodes: &str) {
    if nodes.is_empty() {
        info!("no longer waiting for other nodes to get the replication token");
        health.remove(CONDITION);
    } else {
        info!(nodes, "waiting for other nodes to get the replication token");
        health.set(CONDITION, Condition::Degraded(format!("its new replication token has not reached {nodes}")));
    }
}
