//! What an operator should look at now.

use crate::NodeId;

/// The current problems of the cluster's queues and limits.
#[derive(Debug, Default)]
pub struct Problems {
    /// The problems, the most urgent first.
    pub items: Vec<Problem>,
    /// The number of problems that are not listed.
    pub omitted: usize,
    /// The nodes whose recent refusals are missing.
    pub unreachable: Vec<NodeId>,
    /// What is no problem yet, such as a rolling change of the settings.
    pub notes: Vec<String>,
}

/// One problem, in words for an operator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Problem {
    /// A stable code, such as `no_consumer`. The runbook has a row for each.
    pub kind: &'static str,
    /// How soon somebody must act.
    pub severity: ProblemSeverity,
    /// The kinds of its effects, such as `refused` beside `no_consumer`.
    pub other_kinds: Vec<&'static str>,
    /// What it is about: `group`, `queue`, `session`, `user`, `bridge`, `devices`, `store`, `acl` or `settings`.
    pub holder: String,
    /// A group's `NAME/FILTER`, a queue's name, a Client Identifier, a userid or a bridge's title. Otherwise empty.
    pub name: String,
    /// What is wrong.
    pub cause: String,
    /// What to do.
    pub remedy: String,
}

/// How soon somebody must act on a [`Problem`]. The more urgent one is the greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemSeverity {
    /// Messages still flow, or only one user is held back.
    #[default]
    Warning,
    /// Messages are lost or refused, or do not reach the backend.
    Critical,
}

impl ProblemSeverity {
    /// Its name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}
