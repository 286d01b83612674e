//! What an operator should look at now.

use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Problem))]
pub struct Problem {
    /// names a row of the runbook, such as `node`, `no_consumer`, `old_backlog`, `near_limit`, `refused` or `discarded`
    pub kind: String,
    /// `critical` if messages are lost, refused or not taken, or a node does not serve; otherwise `warning`
    pub severity: String,
    /// the kinds of its effects, such as `refused` beside `no_consumer`
    pub other_kinds: Vec<String>,
    /// what it is about: `group`, `queue` (AMQP), `session`, `user`, `bridge`, `topic`, `devices`, `store`, `acl`, `settings`, `backup` or `node`
    pub holder: String,
    /// the group's `NAME/FILTER`, the queue's name, the Client Identifier, the userid, the bridge's title, the topic's filter or the node's id; otherwise empty
    pub name: String,
    /// what is wrong; the wording may change
    pub cause: String,
    /// what to do
    pub remedy: String,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ProblemList))]
pub struct ProblemList {
    /// the most urgent first
    pub problems: Vec<Problem>,
    /// the number of further problems
    pub omitted: usize,
    /// the nodes whose recent refusals are missing
    pub unreachable_nodes: Vec<u64>,
    /// what is no problem yet, such as a rolling change of the settings; the wording may change
    pub notes: Vec<String>,
}

impl From<ciqadamq_core::Problem> for Problem {
    fn from(problem: ciqadamq_core::Problem) -> Self {
        let ciqadamq_core::Problem { kind, severity, other_kinds, holder, name, cause, remedy, .. } = problem;
        let other_kinds = other_kinds.into_iter().map(Into::into).collect();
        Self { kind: kind.into(), severity: severity.as_str().into(), other_kinds, holder, name, cause, remedy }
    }
}
