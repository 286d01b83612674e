//! `ciqadamq queues ...`

use std::num::NonZeroUsize;

use clap::Subcommand;
use reqwest::Method;
use serde_json::Value;

use super::api::{Api, encode};
use super::queues::{group_path, message_table};
use super::sessions::{cell, items, messages, read_pages};
use super::table::align;
use super::{Done, Failure};

const COLUMNS: [&str; 6] = ["name", "ready", "ready_bytes", "unacknowledged", "consumers", "bindings"];
const SETTINGS: [&str; 14] = [
    "kind",
    "durable",
    "exclusive",
    "auto_delete",
    "message_ttl_millis",
    "messages_max",
    "bytes_max",
    "rejects_publish",
    "expires_millis",
    "delivery_limit",
    "dead_letter_exchange",
    "dead_letter_key",
    "policy",
    "operator_policy",
];
/// The waiting messages that `show` lists.
const FIRST_MESSAGES: usize = 5;

#[derive(Debug, Subcommand)]
pub enum QueuesCommand {
    /// List the queues with their counts, sorted by name
    List {
        /// Start after this name
        #[arg(long, value_name = "NAME")]
        after: Option<String>,
        /// List at most this many [default: all]
        #[arg(long, value_name = "N")]
        limit: Option<NonZeroUsize>,
    },
    /// Show a queue's counts, limits in force, consumers, bindings and first messages
    Show {
        /// Queue name, or with --group the group's NAME/FILTER
        name: String,
        /// Show a shared group
        #[arg(long)]
        group: bool,
    },
    /// Discard the messages that wait in a queue; unacknowledged messages and bindings stay
    Purge {
        /// Queue name
        name: String,
    },
    /// Delete a queue with its messages and bindings, and cancel its consumers
    Delete {
        /// Queue name
        name: String,
    },
}

pub async fn run(api: &Api, command: &QueuesCommand, as_json: bool) -> Result<Done, Failure> {
    let discarded = |body: &Value| messages(body["purged"].as_u64().unwrap_or(0));
    let (text, body) = match command {
        QueuesCommand::List { after, limit } => {
            let body = read_pages(api, "/api/v1/queues", &[], "queues", after.clone(), *limit).await?;
            (list_text(&body), body)
        }
        QueuesCommand::Show { name, group } => {
            let path = if *group { group_path(name)? } else { queue_path(name)? };
            let mut body = api.call(Method::GET, &path, None).await?;
            let mut page = api.call(Method::GET, &format!("{path}/messages?limit={FIRST_MESSAGES}"), None).await?;
            let facts = if *group { group_text(name, &body, &page) } else { queue_text(&body) };
            body["first_messages"] = page["messages"].take();
            let first = items(&body["first_messages"]);
            let lines = if first.is_empty() { Vec::new() } else { message_table(first, false) };
            (format!("{facts}\n\n{}", lines.join("\n")).trim_end().to_owned(), body)
        }
        QueuesCommand::Purge { name } => {
            let body = api.call(Method::DELETE, &format!("{}/messages", queue_path(name)?), None).await?;
            (format!("discarded {} of {name}; its bindings stay", discarded(&body)), body)
        }
        QueuesCommand::Delete { name } => {
            let body = api.call(Method::DELETE, &queue_path(name)?, None).await?;
            (format!("deleted {name}, and discarded {}", discarded(&body)), body)
        }
    };
    Ok(if as_json { format!("{body:#}") } else { text }.into())
}

fn queue_path(name: &str) -> Result<String, Failure> {
    if matches!(name, "" | "." | "..") {
        return Err(Failure::Usage(format!("the queue name `{name}` cannot be part of a URL; use an AMQP client")));
    }
    Ok(format!("/api/v1/queues/{}", encode(name)))
}

fn list_text(body: &Value) -> String {
    if items(&body["queues"]).is_empty() {
        return "no queues".into();
    }
    let rows = items(&body["queues"]).iter().map(|queue| COLUMNS.map(|key| cell(&queue[key])));
    let mut lines = align([COLUMNS.map(str::to_uppercase)].into_iter().chain(rows));
    lines.extend(body.get("next").map(|next| format!("more queues follow; use --after with the name {}", cell(next))));
    lines.join("\n")
}

fn queue_text(body: &Value) -> String {
    let facts = COLUMNS.iter().chain(&SETTINGS).map(|key| [(*key).to_owned(), cell(&body["queue"][*key])]);
    let keys = items(&body["binding_keys"]).iter().map(|key| ["binding_key".to_owned(), cell(key)]);
    let others = items(&body["other_bindings"]).iter().map(|binding| {
        let text = format!("{} {} {}", cell(&binding["source"]), cell(&binding["key"]), binding["arguments"]);
        ["binding".to_owned(), text]
    });
    let details = &body["details"];
    let doubt = if details["lacks_trusted_creator"] == true { " (untrusted, disabled or deleted)" } else { "" };
    let creator = ["creator".to_owned(), format!("{}{doubt}", cell(&details["creator"]))];
    align(facts.chain([creator]).chain(use_rows(details, "consumer")).chain(keys).chain(others)).join("\n")
}

fn group_text(name: &str, details: &Value, page: &Value) -> String {
    let facts = [["name".to_owned(), cell(&name.into())], ["backlog".to_owned(), cell(&page["total"])]];
    align(facts.into_iter().chain(use_rows(details, "member"))).join("\n")
}

/// The rows that queues and groups have in common. `role` is the word for a consumer.
fn use_rows(details: &Value, role: &str) -> Vec<[String; 2]> {
    let mut rows = vec![["backend".to_owned(), cell(&details["backend"])]];
    if details["losses"].as_array().is_some_and(Vec::is_empty) {
        rows.push(["can_drop".to_owned(), "no".to_owned()]);
    }
    rows.extend(items(&details["losses"]).iter().map(|loss| ["can_drop".to_owned(), cell(loss)]));
    rows.extend(items(&details["consumers"]).iter().map(|consumer| {
        let place = consumer["node"].as_u64().map_or_else(|| "offline".into(), |node| format!("on node {node}"));
        [role.to_owned(), format!("{} of {}, {place}", cell(&consumer["clientid"]), cell(&consumer["username"]))]
    }));
    rows
}
