//! `ciqadamq status`

use reqwest::Method;
use serde_json::Value;

use super::api::Api;
use super::sessions::{cell, items};
use super::{Done, Failure};

pub(super) async fn run(api: &Api, as_json: bool) -> Result<Done, Failure> {
    let body = api.call(Method::GET, "/api/v1/problems", None).await?;
    let text = if as_json { format!("{body:#}") } else { list_text(&body) };
    Ok(Done { text, yes: items(&body["problems"]).is_empty() })
}

fn list_text(body: &Value) -> String {
    let mut lines: Vec<_> = items(&body["problems"]).iter().map(problem_text).collect();
    if lines.is_empty() {
        lines.push("no problems".into());
    }
    let omitted = body["omitted"].as_u64().filter(|count| *count > 0);
    lines.extend(omitted.map(|count| format!("{count} more problems are not shown")));
    let silent = items(&body["unreachable_nodes"]).iter();
    lines.extend(silent.map(|node| format!("node {node} did not report its recent refusals")));
    lines.join("\n")
}

fn problem_text(problem: &Value) -> String {
    let name = quoted(&cell(&problem["name"]));
    let command = match problem["holder"].as_str() {
        Some("group") => format!("queues show --group -- {name}"),
        Some("queue") => format!("queues show -- {name}"),
        Some("user") => format!("store status --userid={name}"),
        Some("node") => "cluster status".into(),
        _ => "store status".into(),
    };
    let [kind, cause, remedy] = ["kind", "cause", "remedy"].map(|key| cell(&problem[key]));
    format!("{kind}: {cause}\n  {remedy}\n  See: ciqadamq {command}")
}

/// Quotes a name for a shell. Clients choose the names, and the operator may paste the command into a shell.
fn quoted(name: &str) -> String {
    format!("'{}'", name.replace('\'', r"'\''"))
}
