//! `ciqadamq store status` and `ciqadamq delayed ...`

use std::num::NonZeroUsize;

use ciqadamq_config::thresholds;
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Value, json};

use super::api::{Api, encode};
use super::sessions::{cell, items, messages, read_pages, time};
use super::table::align;
use super::{Done, Failure};

#[derive(Debug, Args)]
pub struct StoreArgs {
    /// Entries in each list, at most 100
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,
    /// Show the account of this userid instead of the lists
    #[arg(long, value_name = "USERID")]
    userid: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum DelayedCommand {
    /// List the delayed messages in the order in which they are due
    List {
        /// Only the messages that count against this user
        #[arg(long, alias = "username", value_name = "USERNAME")]
        user: Option<String>,
        /// Start after the message with this id
        #[arg(long, value_name = "ID")]
        after: Option<String>,
        /// List at most this many [default: all]
        #[arg(long, value_name = "N")]
        limit: Option<NonZeroUsize>,
    },
    /// Discard a delayed message, so that it is never published
    Cancel {
        /// An id from `ciqadamq delayed list`
        id: String,
    },
}

pub async fn show(api: &Api, args: &StoreArgs, as_json: bool) -> Result<Done, Failure> {
    let mut path = format!("/api/v1/store?limit={}", args.limit);
    path.extend(args.userid.iter().map(|userid| format!("&userid={}", encode(userid))));
    let body = api.call(Method::GET, &path, None).await?;
    Ok(if as_json { format!("{body:#}") } else { store_text(&body) }.into())
}

pub async fn delayed(api: &Api, command: &DelayedCommand, as_json: bool) -> Result<Done, Failure> {
    let (text, body) = match command {
        DelayedCommand::List { user, after, limit } => {
            let filters = [("username", user)];
            let body = read_pages(api, "/api/v1/delayed", &filters, "delayed", after.clone(), *limit).await?;
            (delayed_text(&body), body)
        }
        DelayedCommand::Cancel { id } if ciqadamq_core::DelayedId::parse(id).is_none() => {
            return Err(Failure::Usage(format!("`{id}` is not an id; find it with `ciqadamq delayed list`")));
        }
        DelayedCommand::Cancel { id } => {
            api.call(Method::DELETE, &format!("/api/v1/delayed/{}", encode(id)), None).await?;
            (format!("cancelled {id}"), json!({ "cancelled": id }))
        }
    };
    Ok(if as_json { format!("{body:#}") } else { text }.into())
}

fn store_text(body: &Value) -> String {
    let number = |key: &str| body[key].as_u64().unwrap_or(0);
    let part = |key: &str| match number(&format!("{key}_max")) {
        0 => format!("{} (no limit)", number(key)),
        max => format!("{} of {max} ({} %)", number(key), u128::from(number(key)) * 100 / u128::from(max)),
    };
    let facts = [
        ("messages", part("messages")),
        ("bytes", part("bytes")),
        ("when full", cell(&body["overflow"])),
        ("dropped to make room", messages(number("evicted"))),
        ("delayed", messages(number("delayed"))),
    ];
    let mut lines = align(facts.map(|(name, value)| [name.to_owned(), value]).into_iter());
    for list in ["largest", "oldest"].into_iter().filter(|list| !items(&body[*list]).is_empty()) {
        lines.push(format!("\n{list} queues:"));
        lines.extend(queue_table(items(&body[list])));
    }
    if !items(&body["accounts"]).is_empty() {
        lines.push("\naccounts:".into());
        lines.extend(account_table(body));
    }
    let store = ["messages_max", "bytes_max"].map(number);
    let quota = ["input_messages_max", "input_bytes_max"].map(number);
    lines.extend(thresholds::describe(store, quota).map(|text| format!("\n{text}")));
    lines.join("\n")
}

fn account_table(body: &Value) -> Vec<String> {
    let head = ["MEMORY", "FOR BACKEND", "BYTES", "QUEUED", "BYTES", "USERID"].map(String::from);
    let rows = items(&body["accounts"]).iter().map(|account| {
        let part = |key: &str, limit: &str| match body[limit].as_u64().unwrap_or(0) {
            0 => cell(&account[key]),
            max => format!("{} of {max}", cell(&account[key])),
        };
        [
            part("memory_bytes", "account_bytes_max"),
            part("input_messages", "input_messages_max"),
            part("input_bytes", "input_bytes_max"),
            cell(&account["queued_messages"]),
            cell(&account["queued_bytes"]),
            cell(&account["userid"]),
        ]
    });
    align([head].into_iter().chain(rows))
}

fn queue_table(queues: &[Value]) -> Vec<String> {
    let head = ["KIND", "MESSAGES", "BYTES", "OLDEST", "STATE", "USER", "NAME"].map(String::from);
    let rows = queues.iter().map(|queue| {
        let [mut kind, count, bytes, user, name] =
            ["kind", "messages", "bytes", "username", "name"].map(|key| cell(&queue[key]));
        if queue["backend"] == true {
            kind.push_str(" (backend)");
        }
        let state = if queue["online"] == true { "online" } else { "offline" };
        [kind, count, bytes, time(&queue["oldest_at"]), state.into(), user, name]
    });
    align([head].into_iter().chain(rows))
}

fn delayed_text(body: &Value) -> String {
    if items(&body["delayed"]).is_empty() {
        return "no delayed messages".into();
    }
    let head = ["ID", "DUE", "BYTES", "OWNER", "TOPIC"].map(String::from);
    let rows = items(&body["delayed"]).iter().map(|message| {
        let [id, bytes, owner, topic] = ["id", "bytes", "owner", "topic"].map(|key| cell(&message[key]));
        [id, time(&message["due_at"]), bytes, owner, topic]
    });
    let mut lines = align([head].into_iter().chain(rows));
    lines.extend(body.get("next").map(|next| format!("more messages follow; use --after {}", cell(next))));
    lines.join("\n")
}
