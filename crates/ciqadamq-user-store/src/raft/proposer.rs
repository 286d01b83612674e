//! Proposes changes to the leader and determines their outcomes.
//!
//! All waiting changes are proposed as one batch. If it is unclear whether a batch reached the log, this node waits
//! until it applies either the batch or an entry of a later reign. In the second case the batch can never take effect,
//! and is proposed again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ciqadamq_consensus::runtime::{random, spawn};
use ciqadamq_core::{Applied, Command, ExecuteError, NodeId, watched};
use openraft::RaftMetrics;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use super::node::Node;
use super::types::{Batch, BatchId, Call, Member, Outcome, ProposeError, Reign, Reply};
use super::{service, visibility};

/// The number of changes that may wait. Further ones are refused as busy.
const QUEUE: usize = 1024;
/// The most changes, and roughly the most bytes, in one entry. One call between nodes must hold 32 entries.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 128 * 1024;
/// The maximum number of batches in flight.
const AT_ONCE: usize = 4;
/// How long to wait for a leader with a quorum before refusing a change. It is longer than an election.
const LEADER_WAIT: Duration = Duration::from_secs(5);
/// How long to wait for an outcome. It is shorter than the API's request timeout.
const OUTCOME_WAIT: Duration = Duration::from_secs(10);
/// The delay before asking the leader about a batch without a response, and the timeout of that call.
const ASK_AFTER: Duration = Duration::from_millis(200);
const ASK_WAIT: Duration = Duration::from_secs(1);
/// Pause before another try.
const PAUSE: Duration = Duration::from_millis(50);

type Answer = oneshot::Sender<Result<Applied, ExecuteError>>;

/// A change, and the channel for its outcome.
pub(crate) struct Proposal {
    command: Command,
    answer: Answer,
}

/// The handle through which changes are proposed.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Proposal>,
}

impl Proposer {
    /// Starts the task, which ends when all clones of the handle are dropped.
    pub(crate) fn start(node: Arc<Node>) -> Self {
        let (queue, proposals) = mpsc::channel(QUEUE);
        spawn(watched("the user log's proposals", work(node, proposals)));
        Self { queue }
    }

    /// Proposes a change and waits for its outcome.
    pub(crate) async fn propose(&self, command: Command) -> Result<Applied, ExecuteError> {
        let (answer, outcome) = oneshot::channel();
        self.queue.try_send(Proposal { command, answer }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ExecuteError::Busy,
            mpsc::error::TrySendError::Closed(_) => ExecuteError::Unavailable("the broker is shutting down".into()),
        })?;
        outcome.await.unwrap_or_else(|_| Err(ExecuteError::Unconfirmed("the task ended unexpectedly".into())))
    }
}

async fn work(node: Arc<Node>, mut proposals: mpsc::Receiver<Proposal>) {
    let slots = Arc::new(Semaphore::new(AT_ONCE));
    // A random id distinguishes these batches from those of this node's earlier processes.
    let ids = Arc::new(Ids { proposer: random(), count: AtomicU64::new(0) });
    loop {
        // Take the slot first, so that the batch grows while all slots are busy.
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        let Some(first) = proposals.recv().await else { return };
        let mut bytes = size(&first.command);
        let mut batch = vec![first];
        while batch.len() < BATCH && bytes < BATCH_BYTES {
            let Ok(next) = proposals.try_recv() else { break };
            bytes += size(&next.command);
            batch.push(next);
        }
        let (node, ids) = (node.clone(), ids.clone());
        spawn(async move {
            let (commands, answers): (Vec<_>, Vec<_>) = batch.into_iter().map(|p| (p.command, p.answer)).unzip();
            let until = Instant::now() + OUTCOME_WAIT;
            let made = Attempt { node: &node, ids: &ids, until }.make(commands).await;
            // The next batch need not wait for this one to be seen everywhere.
            drop(slot);
            match made {
                Ok((index, results)) => {
                    visibility::wait_for_members(&node, index, until).await;
                    for (answer, result) in answers.into_iter().zip(results) {
                        // The caller may have stopped waiting. Its change still applies.
                        let _ = answer.send(result.map(|revision| Applied { revision }).map_err(Into::into));
                    }
                }
                Err(error) => {
                    for answer in answers {
                        let _ = answer.send(Err(error.clone()));
                    }
                }
            }
        });
    }
}

fn size(command: &Command) -> usize {
    // Only the name and the hash vary much in size.
    let hash = match command {
        Command::Create { password, .. } | Command::Put { password, .. } | Command::Rehash { password, .. } => {
            password.0.len()
        }
        Command::Update { patch, .. } => patch.password.as_ref().map_or(0, |password| password.0.len()),
        Command::Delete { .. } => 0,
    };
    hash + command.username().as_str().len() + 96
}

struct Ids {
    proposer: u64,
    count: AtomicU64,
}

/// Proposes one batch, with retries, until its outcome is known or the deadline passes.
struct Attempt<'a> {
    node: &'a Arc<Node>,
    ids: &'a Ids,
    until: Instant,
}

type Made = (u64, Vec<Result<ciqadamq_core::Revision, ciqadamq_core::Rejection>>);

impl Attempt<'_> {
    async fn make(&self, commands: Vec<Command>) -> Result<Made, ExecuteError> {
        let mut looking_until = Instant::now() + LEADER_WAIT;
        let mut why = "the cluster has no leader".to_owned();
        loop {
            let Some(reign) = self.reign(looking_until).await else {
                let problem = self.node.problem();
                return Err(ExecuteError::Unavailable(problem.unwrap_or(why)));
            };
            let id = BatchId { proposer: self.ids.proposer, count: self.ids.count.fetch_add(1, Ordering::Relaxed) };
            let hears = self.node.progress.expect(id);
            let mut followed = std::pin::pin!(self.follow(reign, hears, self.node.progress.jumps()));
            // Watch the log during the call, because an unresponsive leader may be replaced long before the call times
            // out.
            let sent = tokio::select! {
                biased;
                settled = &mut followed => settled,
                sent = self.send(reign, Batch { id, reign, commands: commands.clone() }) => match sent {
                    Sent::Perhaps => tokio::select! {
                        biased;
                        settled = &mut followed => settled,
                        never = self.never_came(reign, id) => never,
                    },
                    sent => sent,
                },
            };
            self.node.progress.forget(&id);
            match sent {
                Sent::Made(index, Outcome::Done(results)) if results.len() == commands.len() => {
                    return Ok((index, results));
                }
                // The new leader gets a full wait of its own.
                Sent::Made(_, _) | Sent::Reigned => {
                    why = "the leader changed".into();
                    looking_until = self.until.min(Instant::now() + LEADER_WAIT);
                }
                Sent::Not(reason) => why = reason,
                Sent::Never(reason) => return Err(ExecuteError::Unavailable(reason)),
                Sent::Perhaps => {
                    return Err(ExecuteError::Unconfirmed(
                        "a quorum of the members may or may not have stored it".into(),
                    ));
                }
            }
            if Instant::now() >= looking_until {
                return Err(ExecuteError::Unavailable(why));
            }
            sleep(PAUSE).await;
        }
    }

    /// Waits until this node knows a leader, and returns its reign.
    async fn reign(&self, until: Instant) -> Option<Reign> {
        loop {
            let Ok(raft) = self.node.raft() else {
                if timeout_at(until, sleep(PAUSE)).await.is_err() {
                    return None;
                }
                continue;
            };
            let mut metrics = raft.metrics();
            let known = metrics.wait_for(|m| reign_of(m).is_some() || m.running_state.is_err());
            let known = async { known.await.ok().and_then(|m| reign_of(&m).filter(|_| m.running_state.is_ok())) };
            match timeout_at(until, known).await {
                Ok(Some(reign)) => return Some(reign),
                Err(_) => return None,
                // The raft has just stopped.
                Ok(None) => sleep(PAUSE).await,
            }
        }
    }

    async fn send(&self, reign: Reign, batch: Batch) -> Sent {
        let proposed = if reign.leader == self.node.id() {
            let proposed = timeout_at(self.until, service::propose(self.node, batch)).await;
            proposed.unwrap_or(Err(ProposeError::Unknown))
        } else {
            let Some(leader) = self.node.member(reign.leader) else {
                return Sent::Not(format!("node {} is the leader but not a member", reign.leader));
            };
            let patience = self.until.saturating_duration_since(Instant::now());
            let call = Call::Propose(batch);
            match self.node.network.call(reign.leader, Some(leader.incarnation), call, patience).await {
                Ok(Reply::Propose(result)) => result,
                Ok(_) => Err(ProposeError::Unknown),
                Err(error) if error.nothing_was_done() => {
                    return Sent::Not(format!("node {} (the leader): {error}", reign.leader));
                }
                Err(_) => Err(ProposeError::Unknown),
            }
        };
        match proposed {
            Ok((index, outcome)) => Sent::Made(index, outcome),
            Err(ProposeError::NotLeader) => Sent::Not("the leader changed".into()),
            Err(ProposeError::NoQuorum) => Sent::Not("a quorum of the members cannot be reached".into()),
            Err(ProposeError::CannotWrite(reason)) => Sent::Never(reason),
            Err(ProposeError::Unknown) => Sent::Perhaps,
        }
    }

    /// Asks the leader about a batch without a response. Returns only if the leader confirms that it never arrived.
    async fn never_came(&self, reign: Reign, id: BatchId) -> Sent {
        loop {
            sleep(ASK_AFTER).await;
            let seen = match self.node.member(reign.leader) {
                _ if reign.leader == self.node.id() => !self.node.proposed.lock().ban(reign, id),
                Some(leader) => {
                    let call = Call::Seen(reign, id);
                    let reply = self.node.network.call(reign.leader, Some(leader.incarnation), call, ASK_WAIT).await;
                    !matches!(reply, Ok(Reply::Seen(false)))
                }
                None => true,
            };
            if !seen {
                return Sent::Not("communication with the leader failed".into());
            }
        }
    }

    /// Watches the applied entries until the batch's outcome is clear.
    async fn follow(&self, reign: Reign, mut hears: oneshot::Receiver<(u64, Outcome)>, jumps: u64) -> Sent {
        let mut applied = self.node.progress.applied();
        let seen = timeout_at(self.until, async {
            tokio::select! {
                biased;
                heard = &mut hears => heard.ok(),
                _ = applied.wait_for(|last| last.is_some_and(|last| Reign::of(&last) > reign)) => None,
            }
        });
        match seen.await {
            Ok(Some((index, outcome))) => Sent::Made(index, outcome),
            Ok(None) => match hears.try_recv() {
                Ok((index, outcome)) => Sent::Made(index, outcome),
                // A snapshot has skipped entries, and the batch may have been among them.
                Err(_) if self.node.progress.jumps() != jumps => Sent::Perhaps,
                Err(_) => Sent::Reigned,
            },
            Err(_) => Sent::Perhaps,
        }
    }
}

enum Sent {
    /// The batch is in the log at this index, with this outcome.
    Made(u64, Outcome),
    /// The batch is not in the log and can never take effect. Retry.
    Not(String),
    /// The batch's reign ended without it. Retry.
    Reigned,
    /// The batch is not in the log, and a retry would not help.
    Never(String),
    /// The outcome is unknown.
    Perhaps,
}

fn reign_of(metrics: &RaftMetrics<NodeId, Member>) -> Option<Reign> {
    let vote = metrics.vote;
    metrics.current_leader?;
    vote.is_committed().then(|| Reign::by(&vote))
}
