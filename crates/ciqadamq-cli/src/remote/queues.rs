//! `ciqadamq sessions messages` and `purge`

use std::num::NonZeroUsize;

use ciqadamq_api::{Purged, QueuedMessage, QueuedMessageList};
use clap::Args;
use serde_json::Value;

use super::api::{Api, read};
use super::groups::group_path;
use super::listing::Table;
use super::pages::Pages;
use super::sessions::session_path;
use super::text::{cell, messages, optional, time};
use super::{Done, Failure};

#[derive(Debug, Args)]
pub(crate) struct MessagesArgs {
    /// Client id, or with --group the group's NAME/FILTER
    clientid: String,
    /// List the queue of a shared group
    #[arg(long)]
    group: bool,
    /// Also show the payloads; takes the management token or the scope `admin`, and is audited
    #[arg(long)]
    payloads: bool,
    /// Skip this many messages
    #[arg(long, value_name = "N")]
    after: Option<u32>,
    /// List at most this many [default: all]
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,
}

pub(super) async fn list(api: &Api, args: &MessagesArgs, as_json: bool) -> Result<Done, Failure> {
    let pages = Pages::<QueuedMessageList>::new(api, &messages_path(&args.clientid, args.group)?)
        .filter("payloads", args.payloads.then_some(true))
        .range(args.after.map(|count| count.to_string()), args.limit);
    pages.print(message_table(args.payloads), as_json).await
}

pub(super) fn message_table(with_payloads: bool) -> Table<'static, QueuedMessage, 6> {
    Table {
        head: ["PUBLISHED", "EXPIRES", "QOS", "BYTES", "TOPIC", if with_payloads { "PAYLOAD" } else { "" }],
        row: message_row,
        empty: Some("no messages"),
        more: |next| format!("more messages follow; use --after {}", cell(next)),
    }
}

fn message_row(message: &QueuedMessage) -> [String; 6] {
    let payload = match message.encoding.as_deref() {
        None => String::new(),
        Some("utf8") => optional(&message.payload),
        Some(encoding) => format!("({encoding}) {}", optional(&message.payload)),
    };
    let qos = format!("{}{}", message.qos, if message.in_flight { " (unacknowledged)" } else { "" });
    [time(message.published_at), time(message.expires_at), qos, cell(message.bytes), cell(&message.topic), payload]
}

pub(super) async fn purge(api: &Api, name: &str, is_group: bool) -> Result<(String, Value), Failure> {
    let body = api.delete(&messages_path(name, is_group)?).await?;
    let purged = messages(read::<Purged>(&body)?.purged as u64);
    let kept = if is_group { "its members stay" } else { "its session and subscriptions stay" };
    Ok((format!("discarded {purged} of {name}; {kept}"), body))
}

fn messages_path(name: &str, is_group: bool) -> Result<String, Failure> {
    Ok(format!("{}/messages", if is_group { group_path(name)? } else { session_path(name)? }))
}
