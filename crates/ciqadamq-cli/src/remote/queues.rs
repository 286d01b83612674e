//! `ciqadamq sessions messages`, `purge` and `groups`

use std::num::NonZeroUsize;

use clap::Args;
use reqwest::Method;
use serde_json::Value;

use super::Failure;
use super::api::{Api, encode};
use super::sessions::{cell, items, messages, read_pages, session_path, time};
use super::table::align;

#[derive(Debug, Args)]
pub struct MessagesArgs {
    /// Client id, or with --group the group's NAME/FILTER
    clientid: String,
    /// List the backlog of a shared group
    #[arg(long)]
    group: bool,
    /// Also show the payloads; takes the management token, and is audited
    #[arg(long)]
    payloads: bool,
    /// Skip this many messages
    #[arg(long, value_name = "N")]
    after: Option<u32>,
    /// List at most this many [default: all]
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,
}

/// Each command returns its text and its JSON.
pub(super) async fn list(api: &Api, args: &MessagesArgs) -> Result<(String, Value), Failure> {
    let path = messages_path(&args.clientid, args.group)?;
    let options = [("payloads", &args.payloads.then(|| "true".into()))];
    let after = args.after.map(|count| count.to_string());
    let body = read_pages(api, &path, &options, "messages", after, args.limit).await?;
    if items(&body["messages"]).is_empty() {
        return Ok(("no messages".into(), body));
    }
    let mut lines = message_table(items(&body["messages"]), args.payloads);
    lines.extend(body.get("next").map(|next| format!("more messages follow; use --after {}", cell(next))));
    Ok((lines.join("\n"), body))
}

pub(super) fn message_table(messages: &[Value], with_payloads: bool) -> Vec<String> {
    let head = ["PUBLISHED", "EXPIRES", "QOS", "BYTES", "TOPIC", if with_payloads { "PAYLOAD" } else { "" }];
    let rows = messages.iter().map(|message| {
        let payload = match message["encoding"].as_str() {
            None => String::new(),
            Some("utf8") => cell(&message["payload"]),
            Some(encoding) => format!("({encoding}) {}", cell(&message["payload"])),
        };
        let [mut qos, bytes, topic] = ["qos", "bytes", "topic"].map(|key| cell(&message[key]));
        if message["in_flight"] == true {
            qos.push_str(" (unacknowledged)");
        }
        [time(&message["published_at"]), time(&message["expires_at"]), qos, bytes, topic, payload]
    });
    align([head.map(String::from)].into_iter().chain(rows))
}

pub(super) async fn purge(api: &Api, name: &str, is_group: bool) -> Result<(String, Value), Failure> {
    let body = api.call(Method::DELETE, &messages_path(name, is_group)?, None).await?;
    let purged = messages(body["purged"].as_u64().unwrap_or(0));
    let kept = if is_group { "its members stay" } else { "its session and subscriptions stay" };
    Ok((format!("discarded {purged} of {name}; {kept}"), body))
}

pub(super) async fn groups(api: &Api) -> Result<(String, Value), Failure> {
    const COLUMNS: [&str; 5] = ["name", "filter", "members", "online", "backlog"];
    let body = read_pages(api, "/api/v1/groups", &[], "groups", None, None).await?;
    if items(&body["groups"]).is_empty() {
        return Ok(("no shared groups".into(), body));
    }
    let rows = items(&body["groups"]).iter().map(|group| COLUMNS.map(|key| cell(&group[key])));
    Ok((align([COLUMNS.map(str::to_uppercase)].into_iter().chain(rows)).join("\n"), body))
}

fn messages_path(name: &str, is_group: bool) -> Result<String, Failure> {
    Ok(format!("{}/messages", if is_group { group_path(name)? } else { session_path(name)? }))
}

pub(super) fn group_path(name: &str) -> Result<String, Failure> {
    if !name.contains('/') {
        return Err(Failure::Usage("name a group as NAME/FILTER; `ciqadamq sessions groups` lists them".into()));
    }
    Ok(format!("/api/v1/groups/{}", encode(name)))
}
