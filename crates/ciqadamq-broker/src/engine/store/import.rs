//! Brings sessions into the log at start-up: from the unreplicated store of version 2.0, and from rmqtt-session-storage.
//!
//! Every step may be repeated, so an interrupted import starts again from the beginning.

mod rebuilt;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use ciqadamq_core::{Condition, Health};
use ciqadamq_session_state::{Command, Import, ImportPhase, NodeId, Refusal};
use ciqadamq_session_store::OldStore;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

pub(crate) use self::rebuilt::Rebuilt;
use crate::base::env::Env;
use crate::base::failure::Failure;
use crate::replica::{Commit, Flush, Replica};
use crate::sessions::parked::Parked;

const CONDITION: &str = "session-import";
const STEPS_READ_AHEAD: usize = 64;
const STEPS_IN_FLIGHT: usize = 8192;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

type Source = fn(&OldStore, &mut dyn FnMut(Import) -> anyhow::Result<()>) -> anyhow::Result<()>;

/// Runs this node's import.
pub(crate) struct Importer {
    env: Arc<Env>,
    replica: Arc<Replica>,
    health: Arc<Health>,
}

impl Importer {
    pub(crate) fn new(env: Arc<Env>, replica: Arc<Replica>, health: Arc<Health>) -> Self {
        Self { env, replica, health }
    }

    /// Imports this node's sessions. At a cluster's first start, this also waits until every member has imported its
    /// own.
    pub(crate) async fn import(&self, old: Option<OldStore>, rebuilt: &Rebuilt, parked: &Parked) -> anyhow::Result<()> {
        let old = old.map(Arc::new);
        let rebuilt = rebuilt.take_sessions(&self.env, parked).await?;
        while let Err(error) = self.try_import(old.as_ref(), &rebuilt).await {
            match error.downcast_ref() {
                Some(Failure::NoQuorum | Failure::TimedOut | Failure::Refused(Refusal::Unknown)) => {
                    warn!(%error, "the import of sessions starts again");
                    sleep(RETRY_INTERVAL).await;
                    self.replica.log.joined().await;
                }
                _ => return Err(error),
            }
        }
        if let Some(old) = old.and_then(Arc::into_inner) {
            spawn_blocking(move || old.finish())
                .await?
                .context("the old session store cannot be marked as imported")?;
            let sessions_in_log = self.replica.read(|state| state.session_count());
            info!(sessions_in_log, "the old session store is imported");
        }
        self.health.remove(CONDITION);
        Ok(())
    }

    async fn try_import(&self, old: Option<&Arc<OldStore>>, rebuilt: &[Import]) -> anyhow::Result<()> {
        if self.replica.read(|state| state.import_phase(self.env.scx().node.id())) < ImportPhase::Done {
            self.health.set(CONDITION, Condition::Unmet("importing this node's sessions".into()));
            self.import_from(old, OldStore::sessions).await?;
            self.commit_steps(rebuilt.iter().cloned().chain([Import::SessionsDone]).collect()).await?;
            self.wait_for_members(ImportPhase::Outboxes).await;
            self.import_from(old, OldStore::outboxes).await?;
            self.commit_steps(vec![Import::Done]).await?;
        }
        self.wait_for_members(ImportPhase::Done).await;
        if !self.replica.read(|state| state.is_open()) {
            self.commit_steps(vec![Import::Open]).await?;
        }
        Ok(())
    }

    async fn import_from(&self, old: Option<&Arc<OldStore>>, source: Source) -> anyhow::Result<()> {
        let Some(old) = old.cloned() else { return Ok(()) };
        let (sender, mut steps) = mpsc::channel(STEPS_READ_AHEAD);
        let reading = spawn_blocking(move || {
            source(&old, &mut |step| sender.blocking_send(step).map_err(|_| anyhow!("the import has stopped")))
        });
        let proposing = async move {
            let mut commits = VecDeque::new();
            while let Some(step) = steps.recv().await {
                commits.push_back(self.propose_step(step).await?);
                settle(&mut commits, STEPS_IN_FLIGHT).await?;
            }
            settle(&mut commits, 0).await
        };
        let (proposed, read) = (proposing.await, reading.await);
        proposed?;
        read?
    }

    async fn commit_steps(&self, steps: Vec<Import>) -> Result<(), Failure> {
        let mut commits = VecDeque::new();
        for step in steps {
            commits.push_back(self.propose_step(step).await?);
        }
        settle(&mut commits, 0).await
    }

    async fn propose_step(&self, step: Import) -> Result<Commit, Failure> {
        self.replica.propose(Command::Import(Box::new(step)), Flush::Now).await
    }

    /// Waits until every member has reached `phase`. A member's old store may hold any session, so no client is served
    /// before that store is imported.
    async fn wait_for_members(&self, phase: ImportPhase) {
        let missing = || -> Vec<NodeId> {
            let members = self.replica.log.members().into_iter();
            self.replica
                .read(|state| members.filter(|node| !state.is_open() && state.import_phase(*node) < phase).collect())
        };
        while !self.replica.until(RETRY_INTERVAL, || missing().is_empty()).await {
            let reason = format!(
                "waiting for nodes {:?} to import their sessions; start them, or remove them from the cluster",
                missing()
            );
            self.health.set(CONDITION, Condition::Unmet(reason));
        }
    }
}

/// Waits for the oldest commits until `len` are left.
async fn settle(commits: &mut VecDeque<Commit>, len: usize) -> Result<(), Failure> {
    while commits.len() > len
        && let Some(commit) = commits.pop_front()
    {
        commit.done().await?.durable()?;
    }
    Ok(())
}
