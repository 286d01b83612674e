//! `GET /api/v1/problems`: what an operator should look at now.

use ciqadamq_api as api;
use ciqadamq_core::Problems;
use futures::future::join;
use salvo::Depot;
use salvo::oapi::endpoint;

use super::cluster;
use crate::app::Call;
use crate::reply::{Answer, Reply};

/// List the cluster's current problems
///
/// These are nodes that do not work fully, backend queues that are not served, limits that are nearly reached, and the
/// refusals and losses of the last five minutes. All that is wrong with one queue is one problem.
#[endpoint(
    operation_id = "list_problems", tags("node"),
    responses((status_code = 200, description = "the problems", body = api::ProblemList))
)]
pub(crate) async fn list_problems(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let (view, of_queues) = join(cluster::view(call), call.operations()?.problems()).await;
    let mut problems: Vec<_> = view.nodes.iter().flat_map(of_node).collect();
    let Problems { items, omitted, unreachable, .. } = match of_queues {
        Ok(found) => found,
        // The conditions of a node that is starting say why it has no queues.
        Err(_) if !problems.is_empty() => Problems::default(),
        Err(error) => return Err(error.into()),
    };
    problems.extend(items.into_iter().map(api::Problem::from));
    Reply::json(&api::ProblemList { problems, omitted, unreachable_nodes: unreachable })
}

fn of_node(node: &api::ClusterNode) -> Vec<api::Problem> {
    let problem = |cause: String, remedy: &str| api::Problem {
        kind: "node".into(),
        other_kinds: Vec::new(),
        holder: "node".into(),
        name: node.id.to_string(),
        cause,
        remedy: remedy.into(),
    };
    let Some(state) = &node.state else {
        let cause =
            format!("Node {} does not report its state: {}.", node.id, node.error.as_deref().unwrap_or_default());
        return vec![problem(cause, "Start the node, or check its network. If it is gone for good, remove it.")];
    };
    let unmet = state.conditions.iter().filter(|(_, condition)| *condition != "met");
    let describe = |(name, condition): (&String, _)| {
        problem(format!("Node {} reports {name}: {condition}.", node.id), remedy_of(name))
    };
    unmet.map(describe).collect()
}

fn remedy_of(condition: &str) -> &'static str {
    match condition {
        "memory" | "memory-alarm" => {
            "Start the consumers. Purging a queue frees memory too, but deletes its messages. To allow more, raise the \
             container's limit or limits.memory_bytes, which needs a restart."
        }
        "send-buffers" => {
            "The messages arrive in turn. To serve more clients at once, raise the container's limit or \
             limits.memory_bytes, which needs a restart. Otherwise send links instead of large payloads."
        }
        _ => "Read the node's log and its /ready.",
    }
}
