//! The problems and the alarm that a node reports.

use serde_json::Value;

use crate::{Rest, WAIT, eventually, eventually_within};

impl Rest {
    /// The problems that the node lists now.
    #[track_caller]
    pub fn problems(&self) -> Vec<Value> {
        self.get("/api/v1/problems").json()["problems"].as_array().unwrap().clone()
    }

    /// Waits until the node lists a problem of this kind and name, and returns it.
    #[track_caller]
    pub fn wait_for_problem(&self, kind: &str, name: &str) -> Value {
        eventually(&format!("{name} has the problem {kind}"), || {
            let problems = self.get("/api/v1/problems").json()["problems"].take();
            let has_kind = |problem: &Value| {
                problem["kind"] == kind
                    || problem["other_kinds"].as_array().is_some_and(|all| all.contains(&kind.into()))
            };
            problems.as_array()?.iter().find(|problem| has_kind(problem) && problem["name"] == name).cloned()
        })
    }

    /// Waits until the series of `ciqadamq_problems` with these labels have this sum. An update may be 10 s away.
    #[track_caller]
    pub fn wait_for_problem_series(&self, labels: &[&str], count: f64) {
        eventually_within(4 * WAIT, &format!("{count} problems have the labels {labels:?}"), || {
            (self.metric("ciqadamq_problems", labels) == count).then_some(())
        });
    }

    /// Whether the node's memory alarm is on.
    pub fn has_memory_alarm(&self) -> bool {
        self.metric("ciqadamq_memory_alarm", &[]) == 1.0
    }
}
