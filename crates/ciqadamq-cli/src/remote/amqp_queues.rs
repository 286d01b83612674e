//! `ciqadamq queues ...`

use std::num::NonZeroUsize;

use clap::Subcommand;
use reqwest::Method;
use serde_json::Value;

use super::api::{Api, encode};
use super::sessions::{cell, items, messages, read_pages};
use super::table::align;
use super::{Done, Failure};

const COLUMNS: [&str; 6] = ["name", "ready", "ready_bytes", "unacknowledged", "consumers", "bindings"];
const SETTINGS: [&str; 12] = [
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
];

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
    /// Show a queue's counts, settings and bindings
    Show {
        /// Queue name
        name: String,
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
        QueuesCommand::Show { name } => {
            let body = api.call(Method::GET, &queue_path(name)?, None).await?;
            (queue_text(&body), body)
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
    align(facts.chain(keys).chain(others)).join("\n")
}
