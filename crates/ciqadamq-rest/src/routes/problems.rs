//! `GET /api/v1/problems`: what an operator should look at now.

use std::time::Duration;

use ciqadamq_api as api;
use ciqadamq_core::{Health, Misdirected, ProblemSeverity, Problems};
use ciqadamq_peers::{HANDSHAKE_REFUSED, NAME_UNRESOLVED};
use futures::future::join;
use salvo::Depot;
use salvo::oapi::endpoint;
use tokio::time::timeout;
use tracing::debug;

use super::cluster;
use crate::app::Call;
use crate::error::ApiError;
use crate::metrics::ProblemLabels;
use crate::reply::{Answer, Reply};

/// Every node reports this condition for the same cause, which the store's own problem names.
const STORE_FULL: &str = "the session store is full";
/// Every node reports this condition for the cluster's last backup, which is a problem of its own.
const OLD_BACKUP: &str = "backup";
/// The metric's reason for a node that does not report its state.
const UNREACHABLE: &str = "unreachable";
/// How long a scrape waits for the list. A healthy cluster needs much less, so an alert comes one scrape sooner.
const SCRAPE_WAIT: Duration = Duration::from_millis(500);
/// The parts of the memory alarm's text that name a cause with a remedy of its own.
const ALARM_BY_OTHERS: &str = "other processes";
const ALARM_BY_TRANSIT: &str = "slow receivers";
const ALARM_BY_MEMORY_STORE: &str = "all messages in memory";
/// The part of a call's error that says that the other node runs, but has another replication token.
const TOKEN_REJECTED: &str = "rejected this node's credential";
/// The conditions with which a node stays ready, but refuses clients or messages, or misses those of other nodes.
const REFUSING: [&str; 9] = [
    "certificate-expired",
    "connections",
    "memory",
    "memory-alarm",
    "oidc-keys",
    "open-files",
    "restore",
    "session-conflict",
    "session-store",
];
/// The further conditions that can keep a node from being ready.
const BLOCKING: [&str; 9] = [
    Health::AWAIT_RESTORE,
    Health::RUNNING,
    "listeners",
    "messages",
    "routes",
    "session-import",
    "sessions",
    "tasks",
    "users",
];

/// List the cluster's current problems
///
/// These are nodes and bridges that do not work fully, backend queues that are not served, limits that are nearly
/// reached, and the refusals and losses of the last five minutes. All that is wrong with one of them is one problem.
#[endpoint(
    operation_id = "list_problems", tags("node"),
    responses((status_code = 200, description = "the problems", body = api::ProblemList))
)]
pub(crate) async fn list_problems(depot: &mut Depot) -> Answer {
    Reply::json(&find(Call::of(depot)?).await?.0)
}

/// Updates the metric of the problems. A slow update ends in the background, because a scrape must not wait for a node
/// that is down.
pub(super) async fn update_metric(call: &Call) {
    if call.app.metrics.problems.begin_update() {
        let call = call.clone();
        let update = tokio::spawn(async move {
            match find(&call).await {
                Ok((_, labels)) => call.app.metrics.problems.set(labels),
                Err(error) => debug!(?error, "the metric of the problems keeps its values"),
            }
        });
        if timeout(SCRAPE_WAIT, update).await.is_err() {
            debug!("the next scrape gets the current problems");
        }
    }
}

/// Returns the list, and the same problems as series of the metric.
async fn find(call: &Call) -> Result<(api::ProblemList, Vec<ProblemLabels>), ApiError> {
    let (view, of_queues) = join(cluster::view(call), call.operations()?.problems()).await;
    let (mut problems, mut labels) = (Vec::new(), Vec::new());
    for node in &view.nodes {
        if let Some(problem) = of_node(node) {
            labels.extend(labels_of_node(node, &problem));
            problems.push(problem);
        }
    }
    let Problems { items, omitted, unreachable, notes, .. } = match of_queues {
        Ok(found) => found,
        // The conditions of a node that is starting say why it has no queues.
        Err(_) if !problems.is_empty() => Problems::default(),
        Err(error) => return Err(error.into()),
    };
    for problem in items.into_iter().map(api::Problem::from).chain(of_backup(&view.nodes)) {
        labels.push(labels_of(&problem));
        problems.push(problem);
    }
    problems.sort_by_key(|problem| problem.severity != ProblemSeverity::Critical.as_str());
    Ok((api::ProblemList { problems, omitted, unreachable_nodes: unreachable, notes }, labels))
}

fn labels_of(problem: &api::Problem) -> ProblemLabels {
    ProblemLabels { kind: problem.kind.clone(), severity: problem.severity.clone(), ..ProblemLabels::default() }
}

/// One series for each reason, so that an alert says what is wrong. Only the reasons that make the problem critical have
/// that severity: a changed key that needs a restart stays a warning on a node whose disk is full.
fn labels_of_node(node: &api::ClusterNode, problem: &api::Problem) -> Vec<ProblemLabels> {
    let of_reason =
        |reason: &str| ProblemLabels { node: problem.name.clone(), reason: reason.into(), ..labels_of(problem) };
    let Some(state) = &node.state else { return vec![of_reason(UNREACHABLE)] };
    let has_grave_reason = reasons(state).any(|(reason, _)| is_grave(state, reason));
    let labels = reasons(state).map(|(reason, _)| {
        let mut labels = of_reason(reason);
        if has_grave_reason && !is_grave(state, reason) {
            labels.severity = ProblemSeverity::Warning.as_str().into();
        }
        labels
    });
    labels.collect()
}

/// The names and texts of the conditions that are the node's own problem.
fn reasons(state: &api::NodeState) -> impl Iterator<Item = (&str, &str)> {
    let all = state.conditions.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    all.filter(|(name, text)| *text != "met" && *text != STORE_FULL && *name != OLD_BACKUP)
}

/// Whether this condition makes the node refuse clients or messages.
fn is_grave(state: &api::NodeState, condition: &str) -> bool {
    REFUSING.contains(&condition) || !state.ready && BLOCKING.contains(&condition)
}

fn of_backup(nodes: &[api::ClusterNode]) -> Option<api::Problem> {
    let text = nodes.iter().find_map(|node| node.state.as_ref()?.conditions.get(OLD_BACKUP))?;
    Some(api::Problem {
        kind: "old_backup".into(),
        severity: ProblemSeverity::Warning.as_str().into(),
        other_kinds: Vec::new(),
        holder: "backup".into(),
        name: String::new(),
        cause: format!("A backup is overdue: {text}."),
        remedy: "Run `ciqadamq backup FILE` now. Then read the log of the job that takes your backups, and repair it."
            .into(),
    })
}

/// A removed node stays a problem for as long as the configuration lists it.
const IF_GONE: &str = "If it is gone for good, run `ciqadamq cluster remove`, delete it from the other nodes' \
                       configuration, and restart those one at a time.";

/// All that is wrong with a node is one problem, because one fault often breaks several of its conditions.
fn of_node(node: &api::ClusterNode) -> Option<api::Problem> {
    let problem = |severity: ProblemSeverity, cause: String, remedy: String| api::Problem {
        kind: "node".into(),
        severity: severity.as_str().into(),
        other_kinds: Vec::new(),
        holder: "node".into(),
        name: node.id.to_string(),
        cause,
        remedy,
    };
    let Some(state) = &node.state else {
        let error = node.error.as_deref().unwrap_or_default();
        let cause = format!("Node {} does not report its state: {error}.", node.id);
        let remedy = if error.contains(TOKEN_REJECTED) {
            "The node runs with another replication token than the node that reports this, and either may be outdated. \
             Give every member the token that you set last."
        } else if Misdirected::OtherCluster.is_in(error) {
            "Correct the DNS or cluster.node_api_addrs, and give each cluster its own tokens. If the address is right, \
             the node has another cluster's data directory: start it with its own, or with an empty one."
        } else if Misdirected::NoCluster.is_in(error) {
            "If the address is right, check the node's own cluster.node_api_addrs and its network. Otherwise correct the \
             DNS, and give each cluster its own tokens."
        } else if Misdirected::OtherNode.is_in(error) {
            &format!("Start the node. If it runs, correct the DNS or cluster.node_api_addrs. {IF_GONE}")
        } else if error.contains(HANDSHAKE_REFUSED) {
            "Run `ciqadamq check-config` on that node and on the one that reports this. Correct the certificate or the \
             cluster.peer_ca that it names. The nodes load new files by themselves."
        } else if error.contains(NAME_UNRESOLVED) {
            &format!("Start the node, or check its DNS entry and the name servers. {IF_GONE}")
        } else {
            &format!("Start the node, or check its network. {IF_GONE}")
        };
        return Some(problem(ProblemSeverity::Critical, cause, remedy.into()));
    };
    let (mut facts, mut remedies, mut refuses) = (Vec::new(), Vec::new(), !state.ready);
    for (name, condition) in reasons(state) {
        facts.push(format!("Node {} reports {name}: {condition}.", node.id));
        let remedy = remedy_of(name, state.conditions.get("memory-alarm").map_or("", String::as_str));
        // Once a restore has begun, a restart without the key no longer helps.
        let is_overtaken = name == Health::AWAIT_RESTORE && state.conditions.contains_key("restore");
        if !is_overtaken && !remedies.contains(&remedy) {
            remedies.push(remedy);
        }
        refuses |= REFUSING.contains(&name);
    }
    let only_awaits_stop =
        state.conditions.contains_key(Health::SHUTDOWN_DELAY) && !reasons(state).any(|(name, _)| is_grave(state, name));
    let severity = if refuses && !only_awaits_stop { ProblemSeverity::Critical } else { ProblemSeverity::Warning };
    (!facts.is_empty()).then(|| problem(severity, facts.join(" "), remedies.join(" ")))
}

/// `alarm` is the text of the node's memory alarm, if it has one.
fn remedy_of(condition: &str, alarm: &str) -> &'static str {
    match condition {
        "memory" | "memory-alarm" if alarm.contains(ALARM_BY_OTHERS) => {
            "Free the memory that the others take, or move them out of the node's cgroup or machine. With \
             limits.memory_bytes, which needs a restart, the others raise the alarm only when they leave less than a \
             tenth of that limit free."
        }
        "memory" | "memory-alarm" if alarm.contains(ALARM_BY_TRANSIT) => {
            "The node ends this by disconnecting the clients that hold the most. If it returns, send large messages at \
             QoS 1 to persistent sessions, which takes no memory for a slow receiver, or give the node more memory."
        }
        "memory" | "memory-alarm" if alarm.contains(ALARM_BY_MEMORY_STORE) => {
            "Start the consumers, with a trusted login. A worker that acknowledges only after it has published cannot \
             end the alarm, because its own messages wait. Then find the largest queues with `ciqadamq store status`, \
             and empty one with `ciqadamq sessions purge` or `ciqadamq queues purge`, which deletes its messages. A \
             higher limit of the container or in limits.memory_bytes needs a restart, which deletes all messages that \
             no other node has."
        }
        "memory" | "memory-alarm" => {
            "Start the consumers, with a trusted login. Otherwise find the largest queues with `ciqadamq store \
             status`, and empty them with `ciqadamq sessions purge` or `ciqadamq queues purge`, which deletes their \
             messages. To allow more, raise the container's limit or limits.memory_bytes, which needs a restart."
        }
        "connections" => {
            "Add a node, or raise mqtt.max_connections if the node has the memory, which needs a restart. Trusted \
             logins have a small reserve beyond the limit."
        }
        "session-erasure" | "user-erasure" => {
            "Free disk space, start the nodes that are down, and let a running backup end. If the disk is too slow for \
             the limit, raise the limit, which needs a restart."
        }
        "session-conflict" => {
            "The cluster is split. Stop the nodes that were started from old copies of their disks, and move their data \
             directories aside. Then remove them on another node, start them, and add them again."
        }
        "oidc-keys" | "oidc-refresh" => {
            "Start the identity provider, or correct [auth.oidc]. The log line `cannot fetch the identity provider's \
             keys` has the details. The node tries again every 5 s."
        }
        "oidc-key-file" => {
            "Free disk space, or make the data directory writable. The log line `cannot store the identity provider's \
             keys` has the details. The node tries again every 5 s."
        }
        "oidc-tokens" => {
            "The audit event `login_refused` and the user's failed logins have the details. Correct the client, the \
             provider, the clock or [auth.oidc], which needs a restart."
        }
        "dns" => {
            "Repair the node's name servers or the DNS entries. The log line `the name of a node does not resolve \
             promptly` has the details. Until then, restart no node, and change no node's address."
        }
        "certificates" => {
            "Correct what `ciqadamq check-config` and the node's log name. The node loads new files by itself. Until \
             then, restart no node."
        }
        "certificate-expired" | "certificate-expiring" => {
            "Renew the certificate, or read the log of the program that should have. The node loads new files by itself."
        }
        "disk-low" => {
            "Free space on that disk, or enlarge it. The node refuses messages below 64 MiB, and recovers without a \
             restart. Delete no file of its stores."
        }
        "token-rotation" => {
            "Give every member the same replication token, the one that you set last. A mounted Secret can take two \
             minutes to arrive. The nodes accept an old token while a running member needs it, for up to 10 minutes or \
             api.token_overlap_secs if that is longer."
        }
        Health::SHUTDOWN_DELAY | Health::RUNNING => {
            "The node is stopping. Wait until it is ready again before you stop another."
        }
        "restore" => {
            "Wait for the restore. If it was interrupted, run `ciqadamq restore` again with the same file. To give it \
             up, stop all nodes and empty their data directories."
        }
        Health::AWAIT_RESTORE => {
            "Run `ciqadamq restore FILE` on one node. To start without a backup, restart all nodes without \
             await_restore. None is ready before the last."
        }
        "secrets-renewal" => {
            "Put a new token into VAULT_TOKEN_FILE, or correct its policy. A token in a variable needs a restart. A \
             periodic token has no maximum lifetime. Once the token has expired, the node cannot start."
        }
        "tasks" => "Restart the node, and report the panic that its log shows.",
        "reload" => {
            "Correct what `ciqadamq check-config` and the node's log name. Then reload, which ends this warning. \
             Do not restart the node while `check-config` fails."
        }
        "restart" => {
            "The node still uses the former values. Restart it, and wait until it is ready before you restart another. \
             Or undo the changes, and reload."
        }
        _ => "Read the node's log and its /ready.",
    }
}
