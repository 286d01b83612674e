//! `ciqadamq status`

use ciqadamq_api::{Problem, ProblemList};

use super::api::{Api, read};
use super::text::cell;
use super::{Done, Failure};

pub(super) async fn run(api: &Api, as_json: bool) -> Result<Done, Failure> {
    let json = api.get("/api/v1/problems").await?;
    let list: ProblemList = read(&json)?;
    // A script that compares the output must not take a note for a problem.
    for note in list.notes.iter().filter(|_| !as_json) {
        eprintln!("note: {}", cell(note));
    }
    let text = if as_json { format!("{json:#}") } else { list_text(&list) };
    Ok(Done { text, yes: list.problems.is_empty() })
}

fn list_text(ProblemList { problems, omitted, unreachable_nodes, .. }: &ProblemList) -> String {
    let mut lines: Vec<_> = problems.iter().map(problem_text).collect();
    if lines.is_empty() {
        lines.push("no problems".into());
    }
    if *omitted > 0 {
        lines.push(format!("{omitted} more problems are not shown"));
    }
    lines.extend(unreachable_nodes.iter().map(|node| format!("node {node} did not report its recent refusals")));
    lines.join("\n")
}

fn problem_text(problem: &Problem) -> String {
    let [kind, cause, severity, remedy] = [&problem.kind, &problem.cause, &problem.severity, &problem.remedy].map(cell);
    let details = command_for_details(problem).map(|command| format!("\n  See: ciqadamq {command}"));
    // The severity stands last, because scripts match the start of the line.
    format!("{kind}: {cause} [{severity}]\n  {remedy}{}", details.unwrap_or_default())
}

fn command_for_details(problem: &Problem) -> Option<String> {
    let name = ciqadamq_core::shell_word(&cell(&problem.name));
    Some(match problem.holder.as_str() {
        // The group may have ended.
        "group" if problem.kind == "discarded" => "groups list".into(),
        "group" => format!("queues show --group -- {name}"),
        "topic" => "groups list".into(),
        "user" if problem.kind == "too_many_sessions" => format!("sessions list --userid={name}"),
        "queue" => format!("queues show -- {name}"),
        "session" => format!("sessions show -- {name}"),
        "user" => format!("store status --userid={name}"),
        "node" => "cluster status".into(),
        "store" => "store status".into(),
        _ => return None,
    })
}
