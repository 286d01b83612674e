//! `ciqadamq store status` and `ciqadamq delayed ...`

use std::num::NonZeroUsize;

use ciqadamq_api::{DelayedList, DelayedMessage, Store, StoredQueue};
use ciqadamq_config::thresholds;
use clap::{Args, Subcommand};
use serde_json::json;

use super::api::{Api, encode, read};
use super::listing::Table;
use super::pages::Pages;
use super::table::align;
use super::text::{cell, messages, optional, time};
use super::{Done, Failure};

#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// Entries in each list, at most 100
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,
    /// Show the account of this userid instead of the lists
    #[arg(long, value_name = "USERID")]
    userid: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DelayedCommand {
    /// List the delayed messages in the order in which they are due
    List {
        /// Only the messages that count against this user
        #[arg(long, value_name = "USERNAME")]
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
    let body = api.get(&path).await?;
    Ok(if as_json { format!("{body:#}") } else { store_text(&read(&body)?) }.into())
}

pub async fn delayed(api: &Api, command: &DelayedCommand, as_json: bool) -> Result<Done, Failure> {
    let (text, body) = match command {
        DelayedCommand::List { user, after, limit } => {
            let pages = Pages::new(api, "/api/v1/delayed").filter("username", user.as_ref());
            return list_delayed(pages.range(after.clone(), *limit), as_json).await;
        }
        DelayedCommand::Cancel { id } if ciqadamq_core::DelayedId::parse(id).is_none() => {
            return Err(Failure::Usage(format!("`{id}` is not an id; find it with `ciqadamq delayed list`")));
        }
        DelayedCommand::Cancel { id } => {
            api.delete(&format!("/api/v1/delayed/{}", encode(id))).await?;
            (format!("cancelled {id}"), json!({ "cancelled": id }))
        }
    };
    Ok(Done::of(text, &body, as_json))
}

fn store_text(store: &Store) -> String {
    let part = |used: u64, max: u64| match max {
        0 => format!("{used} (no limit)"),
        max => format!("{used} of {max} ({} %)", u128::from(used) * 100 / u128::from(max)),
    };
    let derived = if store.memory_limit_derived { ", a last resort at which it refuses messages" } else { "" };
    let facts = [
        ("messages", part(store.messages, store.messages_max)),
        ("bytes", part(store.bytes, store.bytes_max)),
        ("memory", part(store.memory_bytes, store.memory_bytes_max) + derived),
        ("oldest message", time(store.oldest.first().and_then(|queue| queue.oldest_at))),
        ("when full", cell(&store.overflow)),
        ("dropped to make room", messages(store.evicted)),
        ("delayed", messages(store.delayed)),
    ];
    let mut lines = align(facts.map(|(name, value)| [name.to_owned(), value]).into_iter());
    for (list, queues) in [("largest", &store.largest), ("oldest", &store.oldest)] {
        if !queues.is_empty() {
            lines.push(format!("\n{list} queues:"));
            lines.extend(queue_table(queues));
        }
    }
    if !store.accounts.is_empty() {
        lines.push("\naccounts:".into());
        lines.extend(account_table(store));
    }
    let limits =
        [store.messages_max, store.bytes_max, if store.memory_limit_derived { 0 } else { store.memory_bytes_max }];
    let quota = [store.input_messages_max, store.input_bytes_max];
    lines.extend(thresholds::describe(limits, quota).map(|text| format!("\n{text}")));
    lines.join("\n")
}

fn account_table(store: &Store) -> Vec<String> {
    let head = ["MEMORY", "FOR BACKEND", "BYTES", "QUEUED", "BYTES", "USERID"].map(String::from);
    let part = |used: u64, max: u64| if max == 0 { cell(used) } else { format!("{used} of {max}") };
    let rows = store.accounts.iter().map(|account| {
        [
            part(account.memory_bytes, store.account_bytes_max),
            part(account.input_messages, store.input_messages_max),
            part(account.input_bytes, store.input_bytes_max),
            cell(account.queued_messages),
            cell(account.queued_bytes),
            cell(&account.userid),
        ]
    });
    align([head].into_iter().chain(rows))
}

fn queue_table(queues: &[StoredQueue]) -> Vec<String> {
    let head = ["KIND", "MESSAGES", "BYTES", "OLDEST", "STATE", "USER", "NAME"].map(String::from);
    let rows = queues.iter().map(|queue| {
        [
            cell(&queue.kind) + if queue.backend { " (backend)" } else { "" },
            cell(queue.messages),
            cell(queue.bytes),
            time(queue.oldest_at),
            if queue.online { "online" } else { "offline" }.into(),
            optional(&queue.username),
            cell(&queue.name),
        ]
    });
    align([head].into_iter().chain(rows))
}

async fn list_delayed(pages: Pages<'_, DelayedList>, as_json: bool) -> Result<Done, Failure> {
    let table = Table {
        head: ["ID", "DUE", "BYTES", "OWNER", "TOPIC"],
        row: |DelayedMessage { id, topic, due_at, bytes, owner }| {
            [cell(id), time(*due_at), cell(bytes), optional(owner), cell(topic)]
        },
        empty: Some("no delayed messages"),
        more: |next| format!("more messages follow; use --after {}", cell(next)),
    };
    pages.print(table, as_json).await
}
