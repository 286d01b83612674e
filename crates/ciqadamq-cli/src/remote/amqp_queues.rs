//! `ciqadamq queues ...`

use std::num::NonZeroUsize;

use ciqadamq_api::{HttpTarget, Purged, Queue, QueueDetails, QueueList, QueueUse, QueuedMessageList};
use clap::Subcommand;
use serde_json::{Value, json};

use super::api::{Api, encode, read};
use super::groups::group_path;
use super::listing::Table;
use super::pages::{Pages, sent_items};
use super::queues::message_table;
use super::table::align;
use super::text::{ABSENT, cell, messages, optional};
use super::{Done, Failure};

/// The names of [`counts`].
const COLUMNS: [&str; 6] = ["name", "ready", "ready_bytes", "unacknowledged", "consumers", "bindings"];
/// The waiting messages that `show` lists.
const FIRST_MESSAGES: usize = 5;

/// A label and a value.
type Row = (&'static str, String);

#[derive(Debug, Subcommand)]
pub(crate) enum QueuesCommand {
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
    let discarded = |body: &Value| read(body).map(|Purged { purged }| messages(purged as u64));
    let (text, body) = match command {
        QueuesCommand::List { after, limit } => {
            let pages = Pages::<QueueList>::new(api, "/api/v1/queues").range(after.clone(), *limit);
            return list(pages, as_json).await;
        }
        QueuesCommand::Show { name, group } => show(api, name, *group).await?,
        QueuesCommand::Purge { name } => {
            let body = api.delete(&format!("{}/messages", queue_path(name)?)).await?;
            (format!("discarded {} of {name}; its bindings stay", discarded(&body)?), body)
        }
        QueuesCommand::Delete { name } => {
            let body = api.delete(&queue_path(name)?).await?;
            (format!("deleted {name}, and discarded {}", discarded(&body)?), body)
        }
    };
    Ok(Done::of(text, &body, as_json))
}

async fn show(api: &Api, name: &str, is_group: bool) -> Result<(String, Value), Failure> {
    let path = if is_group { group_path(name)? } else { queue_path(name)? };
    let mut body = api.get(&path).await?;
    let page = api.get(&format!("{path}/messages?limit={FIRST_MESSAGES}")).await?;
    let QueuedMessageList { messages, total, .. } = read(&page)?;
    let facts = if is_group { group_text(name, &read(&body)?, total) } else { queue_text(&read(&body)?) };
    body["first_messages"] = sent_items::<QueuedMessageList>(&page).into();
    let table = if messages.is_empty() { String::new() } else { message_table(false).text(&messages) };
    Ok((format!("{facts}\n\n{table}").trim_end().to_owned(), body))
}

fn queue_path(name: &str) -> Result<String, Failure> {
    if matches!(name, "" | "." | "..") {
        return Err(Failure::Usage(format!("the queue name `{name}` cannot be part of a URL; use an AMQP client")));
    }
    Ok(format!("/api/v1/queues/{}", encode(name)))
}

async fn list(pages: Pages<'_, QueueList>, as_json: bool) -> Result<Done, Failure> {
    let head = COLUMNS.map(str::to_uppercase);
    let table = Table {
        head: head.each_ref().map(String::as_str),
        row: counts,
        empty: Some("no queues"),
        more: |next| format!("more queues follow; use --after with the name {}", cell(next)),
    };
    pages.print(table, as_json).await
}

fn counts(queue: &Queue) -> [String; 6] {
    let Queue { name, ready, ready_bytes, unacknowledged, consumers, bindings, .. } = queue;
    [cell(name), cell(ready), cell(ready_bytes), cell(unacknowledged), cell(consumers), cell(bindings)]
}

fn settings(queue: &Queue) -> Vec<Row> {
    vec![
        ("kind", cell(&queue.kind)),
        ("durable", cell(queue.durable)),
        ("exclusive", cell(queue.exclusive)),
        ("auto_delete", cell(queue.auto_delete)),
        ("message_ttl_millis", optional(&queue.message_ttl_millis)),
        ("messages_max", optional(&queue.messages_max)),
        ("bytes_max", optional(&queue.bytes_max)),
        ("rejects_publish", cell(queue.rejects_publish)),
        ("expires_millis", optional(&queue.expires_millis)),
        ("delivery_limit", optional(&queue.delivery_limit)),
        ("dead_letter_exchange", optional(&queue.dead_letter_exchange)),
        ("dead_letter_key", optional(&queue.dead_letter_key)),
        ("policy", optional(&queue.policy)),
        ("operator_policy", optional(&queue.operator_policy)),
    ]
}

fn queue_text(QueueDetails { queue, details, binding_keys, other_bindings }: &QueueDetails) -> String {
    let mut rows: Vec<_> = COLUMNS.into_iter().zip(counts(queue)).chain(settings(queue)).collect();
    match details {
        Some(details) => {
            let doubt = if details.lacks_trusted_creator { " (untrusted, disabled or deleted)" } else { "" };
            rows.push(("creator", format!("{}{doubt}", optional(&details.creator))));
            rows.extend(use_rows(details, "consumer"));
        }
        None => rows.extend([("creator", ABSENT.into()), ("backend", ABSENT.into())]),
    }
    rows.extend(binding_keys.iter().map(|key| ("binding_key", cell(key))));
    rows.extend(other_bindings.iter().map(|binding| {
        ("binding", format!("{} {} {}", cell(&binding.source), cell(&binding.key), json!(binding.arguments)))
    }));
    rows_text(rows)
}

fn group_text(name: &str, details: &QueueUse, backlog: usize) -> String {
    let mut rows = vec![("name", cell(name)), ("backlog", cell(backlog))];
    if let Some(HttpTarget { origin, timeout_secs, latency_millis }) = &details.http {
        rows.push(("origin", cell(origin)));
        rows.push(("timeout_secs", cell(timeout_secs)));
        rows.push(("latency_millis", optional(latency_millis)));
    }
    rows.extend(use_rows(details, "member"));
    rows_text(rows)
}

/// The rows that queues and groups have in common. `role` is the word for a consumer.
fn use_rows(details: &QueueUse, role: &'static str) -> Vec<Row> {
    let mut rows = vec![("backend", cell(details.backend))];
    if details.losses.is_empty() {
        rows.push(("can_drop", "no".into()));
    }
    rows.extend(details.losses.iter().map(|loss| ("can_drop", cell(loss))));
    rows.extend(details.consumers.iter().map(|consumer| {
        let place = consumer.node.map_or_else(|| "offline".into(), |node| format!("on node {node}"));
        // A bridge and an anonymous client have no username.
        let owner =
            if consumer.username.is_empty() { String::new() } else { format!(" of {}", cell(&consumer.username)) };
        (role, format!("{}{owner}, {place}", cell(&consumer.clientid)))
    }));
    rows
}

fn rows_text(rows: Vec<Row>) -> String {
    align(rows.into_iter().map(|(label, value)| [label.into(), value])).join("\n")
}
