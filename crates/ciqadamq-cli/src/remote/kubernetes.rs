//! `ciqadamq kubernetes`: the commands that the jobs of the Helm chart run.
//!
//! Kubernetes' own rolling update cannot keep a quorum, because with pods that start in parallel it deletes a ready pod
//! while another is not ready. These commands are in the broker's image, so that the chart needs no second one.

mod api_server;
mod members;
mod plan;
mod scale;
mod store;

use std::time::Duration;

use anyhow::{anyhow, bail};
use ciqadamq_api::{AddMember, Store};
use ciqadamq_config::load_strictly;
use clap::Subcommand;
use tokio::time::{Instant, sleep};

use self::api_server::ApiServer;
use self::members::Members;
use self::plan::Step;
use super::api::{Api, read};
use super::cluster::MEMBERS;
use super::{Done, Failure};
use crate::args::{ApiArgs, Global};

const POLL: Duration = Duration::from_secs(1);
/// After this time without a response, the check asks Kubernetes instead of the brokers.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long the check waits for the session log to follow a `cluster remove` that has just returned.
const REMOVAL_MAX: Duration = Duration::from_secs(30);
/// How long the check repeats a refused request. A new token can take this long to reach all pods.
const REFUSAL_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Subcommand)]
pub(crate) enum KubernetesCommand {
    /// Exit with 1 if the configuration is invalid, its memory is too small for the stored state, or a member might be
    /// left without a pod; runs in a pod
    Check {
        /// The StatefulSet, in the namespace of this pod
        name: String,
        /// The intended number of pods
        replicas: u16,
        /// Accept a memory that is too small for the stored sessions and messages, although the pods may then be killed
        #[arg(long)]
        allow_store_overflow: bool,
        /// Accept limits that override a preset, although a full store may then exceed its memory or its disk
        #[arg(long)]
        allow_large_store: bool,
    },
    /// Replace the outdated pods of a StatefulSet one at a time, and add its new pods to the cluster; runs in a pod
    Rollout {
        /// The StatefulSet, in the namespace of this pod
        name: String,
        /// Fail after this many seconds without progress
        #[arg(long, value_name = "SECS", default_value_t = 600)]
        timeout_secs: u32,
    },
}

pub(super) async fn run(global: &Global, args: &ApiArgs, command: &KubernetesCommand) -> Result<Done, Failure> {
    if args.api.is_none() || args.token_file.is_none() {
        return Err(Failure::Usage("give the service of the ready pods with --api, and a --token-file".into()));
    }
    let cluster = Cluster { global, args };
    match command {
        KubernetesCommand::Check { name, replicas, allow_store_overflow, allow_large_store } => {
            // The warnings would describe the limits of the job's container, which is smaller than a node's.
            let loaded =
                load_strictly(&global.overrides()).map_err(|problems| Failure::Refused(problems.to_string()))?;
            if !allow_large_store {
                store::check_size(&loaded.config).map_err(|problem| Failure::Refused(problem.to_string()))?;
            }
            let memory_bytes = store::memory_bytes(&loaded.config).filter(|_| !allow_store_overflow);
            check(&cluster, &Change { name, replicas: u64::from(*replicas), memory_bytes }).await
        }
        KubernetesCommand::Rollout { name, timeout_secs } => {
            roll_out(&cluster, name, Duration::from_secs(u64::from(*timeout_secs))).await
        }
    }
}

/// The brokers' API. Each request reads the token again, because it may rotate during a rollout.
struct Cluster<'a> {
    global: &'a Global,
    args: &'a ApiArgs,
}

impl Cluster<'_> {
    async fn members(&self) -> Result<Members, Failure> {
        let view = Api::open(self.global, self.args)?.get("/api/v1/cluster").await?;
        Members::of(&read(&view)?)
    }

    async fn state(&self) -> Result<(Members, Store), Failure> {
        let members = self.members().await?;
        let store = Api::open(self.global, self.args)?.get("/api/v1/store?limit=1").await?;
        Ok((members, read(&store)?))
    }

    /// Whether all pods await a restore. No service of ready pods leads to them, so this asks the first by its name.
    async fn awaits_restore(&self, name: &str, replicas: u64) -> Result<bool, Failure> {
        let args = ApiArgs { api: Some(format!("http://{name}-1.{name}-nodes:8090")), ..self.args.clone() };
        let view = Api::open(self.global, &args)?.get("/api/v1/cluster").await?;
        Ok(members::awaiting_restore(&read(&view)?) == replicas)
    }

    async fn add(&self, member: &AddMember) -> Result<(), Failure> {
        Api::open(self.global, self.args)?.post(MEMBERS, member).await.map(drop)
    }
}

/// The intended state of a StatefulSet.
struct Change<'a> {
    name: &'a str,
    replicas: u64,
    /// The memory of a pod. `None` if the stored state need not fit it.
    memory_bytes: Option<u64>,
}

impl Change<'_> {
    fn check_with_brokers(&self, members: &Members, running: &Store) -> anyhow::Result<&'static str> {
        if let Some(problem) = members.beyond(self.replicas) {
            bail!(problem);
        }
        if let Some(memory_bytes) = self.memory_bytes {
            store::check_usage(memory_bytes, running)?;
        }
        Ok("every member keeps its pod")
    }

    async fn check_without_brokers(&self, server: &ApiServer) -> anyhow::Result<&'static str> {
        let verdict = server.scale(self.name).await.and_then(|scale| scale.check_change(self.replicas));
        verdict.map_err(|problem| {
            anyhow!(
                "cannot tell whether every member keeps its pod: {problem:#}. Let this job reach the brokers' API and \
                 Kubernetes' API server"
            )
        })
    }
}

async fn check(cluster: &Cluster<'_>, change: &Change<'_>) -> Result<Done, Failure> {
    let server = ApiServer::of_this_pod()?;
    let started = Instant::now();
    loop {
        match cluster.state().await {
            Ok((members, _)) if members.is_removing && started.elapsed() < REMOVAL_MAX => sleep(POLL).await,
            Ok((members, store)) => {
                let reason = change
                    .check_with_brokers(&members, &store)
                    .map_err(|problem| Failure::Refused(format!("{problem:#}")))?;
                return Ok(reason.to_owned().into());
            }
            Err(silence @ Failure::Unreachable(_)) if started.elapsed() >= SILENCE_MAX => {
                return match change.check_without_brokers(&server).await {
                    Ok(reason) => Ok(reason.to_owned().into()),
                    Err(problem) => Err(Failure::Refused(format!("{problem:#}. The brokers' API: {silence}"))),
                };
            }
            Err(failure @ Failure::Usage(_)) => return Err(failure),
            Err(failure) if started.elapsed() >= REFUSAL_MAX => return Err(failure),
            Err(_) => sleep(POLL).await,
        }
    }
}

async fn roll_out(cluster: &Cluster<'_>, name: &str, timeout: Duration) -> Result<Done, Failure> {
    let server = ApiServer::of_this_pod()?;
    let mut deadline = Instant::now() + timeout;
    let mut last_obstacle = String::new();
    loop {
        match advance(cluster, &server, name).await.map_err(|obstacle| format!("{obstacle:#}")) {
            Ok(Progress::Complete(result)) => return Ok(result.to_owned().into()),
            Ok(Progress::Step(action)) => {
                eprintln!("{action}");
                deadline = Instant::now() + timeout;
            }
            Err(obstacle) if Instant::now() >= deadline => {
                return Err(Failure::Refused(format!(
                    "stopped after {} s: {obstacle}. The other pods keep running; remove the cause and upgrade again, or \
                     roll back",
                    timeout.as_secs()
                )));
            }
            Err(obstacle) if obstacle == last_obstacle => {}
            Err(obstacle) => {
                eprintln!("waiting: {obstacle}");
                last_obstacle = obstacle;
            }
        }
        sleep(POLL).await;
    }
}

/// What a rollout has achieved, with its description.
enum Progress {
    Step(String),
    Complete(&'static str),
}

/// Takes the next step. The error is a reason to wait.
async fn advance(cluster: &Cluster<'_>, server: &ApiServer, name: &str) -> anyhow::Result<Progress> {
    let set = server.stateful_set(name).await?;
    // If the first pod does not respond, the plan names the reason to wait.
    if set.is_current_and_unready() && cluster.awaits_restore(name, set.replicas).await.unwrap_or(false) {
        return Ok(Progress::Complete("all pods await a restore; run `ciqadamq restore` in pod 1"));
    }
    let members = cluster.members().await.map_err(anyhow::Error::msg);
    let action = match plan::next_step(&set, members)? {
        Step::Finish => return Ok(Progress::Complete("all pods are ready and up to date")),
        Step::Evict(pod) => {
            server.evict(pod).await?;
            format!("evicted {}", pod.name)
        }
        Step::Delete(pod) => {
            server.delete(pod).await?;
            format!("deleted {}", pod.name)
        }
        Step::Add { id, url } => {
            cluster.add(&AddMember { id, url }).await.map_err(|failure| anyhow!("cannot add node {id}: {failure}"))?;
            format!("added node {id}")
        }
    };
    Ok(Progress::Step(action))
}
