//! What an operator should look at now.

use crate::NodeId;

/// The current problems of the cluster's queues and limits.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Problems {
    /// The problems, the most urgent first.
    pub items: Vec<Problem>,
    /// The number of problems that are not listed.
    pub omitted: usize,
    /// The nodes whose recent refusals are missing.
    pub unreachable: Vec<NodeId>,
}

/// One problem, in words for an operator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// A stable code, such as `no_consumer`. The runbook has a row for each.
    pub kind: &'static str,
    /// The kinds of its effects, such as `refused` beside `no_consumer`.
    pub other_kinds: Vec<&'static str>,
    /// What it is about: `group`, `queue`, `user` or `store`.
    pub holder: String,
    /// A group's `NAME/FILTER`, a queue's name or a userid. Empty for the store.
    pub name: String,
    /// What is wrong.
    pub cause: String,
    /// What to do.
    pub remedy: String,
}
