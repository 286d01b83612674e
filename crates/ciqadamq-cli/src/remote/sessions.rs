//! `ciqadamq sessions ...`

use std::num::NonZeroUsize;

use ciqadamq_core::AMQP_PROTOCOL;
use clap::{Args, Subcommand};
use reqwest::Method;
use rmqtt::utils::format_timestamp_millis;
use serde_json::{Value, json};

use super::api::{Api, encode, query};
use super::queues::{self, MessagesArgs};
use super::table::align;
use super::{Done, Failure};

const PAGE: usize = 1000;

#[derive(Debug, Subcommand)]
pub enum SessionsCommand {
    /// List sessions, sorted by client id
    List(ListArgs),
    /// Show a client's filters, queue, dropped messages, recent denials and last disconnect
    Show {
        /// Client id
        clientid: String,
    },
    /// List the messages that wait for a client, oldest first
    Messages(MessagesArgs),
    /// Discard the messages that wait for a client; its session and subscriptions stay
    Purge {
        /// Client id, or with --group the group's NAME/FILTER
        clientid: String,
        /// Discard the backlog of a shared group
        #[arg(long)]
        group: bool,
    },
    /// List the groups of shared subscriptions, with their members and backlog
    Groups,
    /// Disconnect a client and delete its session and queue, without publishing its Will
    Kick {
        /// Client id
        clientid: String,
        /// Only close the connection: a persistent session stays, and the Will is published
        #[arg(long)]
        keep_session: bool,
    },
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only sessions with this login name
    #[arg(long, alias = "username", value_name = "USERNAME")]
    user: Option<String>,
    /// Only sessions with this user id
    #[arg(long)]
    userid: Option<String>,
    /// Only client ids that start with this text
    #[arg(long)]
    prefix: Option<String>,
    /// Only sessions with a connection
    #[arg(long, conflicts_with = "offline")]
    online: bool,
    /// Only sessions without a connection
    #[arg(long)]
    offline: bool,
    /// Start after this client id
    #[arg(long, value_name = "CLIENTID")]
    after: Option<String>,
    /// List at most this many [default: all]
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,
}

pub async fn run(api: &Api, command: &SessionsCommand, as_json: bool) -> Result<Done, Failure> {
    let (text, body) = match command {
        SessionsCommand::List(args) => list(api, args).await.map(|body| (list_text(&body), body))?,
        SessionsCommand::Show { clientid } => {
            api.call(Method::GET, &session_path(clientid)?, None).await.map(|body| (diagnosis_text(&body), body))?
        }
        SessionsCommand::Messages(args) => queues::list(api, args).await?,
        SessionsCommand::Purge { clientid, group } => queues::purge(api, clientid, *group).await?,
        SessionsCommand::Groups => queues::groups(api).await?,
        SessionsCommand::Kick { clientid, keep_session } => kick(api, clientid, *keep_session).await?,
    };
    Ok(if as_json { format!("{body:#}") } else { text }.into())
}

pub(super) fn session_path(clientid: &str) -> Result<String, Failure> {
    if matches!(clientid, "" | "." | "..") {
        return Err(Failure::Usage(format!(
            "the client id `{clientid}` cannot be part of a URL; find it with `ciqadamq sessions list`"
        )));
    }
    Ok(format!("/api/v1/sessions/{}", encode(clientid)))
}

/// Reads a listing page by page, and returns it in the form of one page. `field` names its array.
pub(super) async fn read_pages(
    api: &Api,
    path: &str,
    filters: &[(&str, &Option<String>)],
    field: &str,
    mut after: Option<String>,
    limit: Option<NonZeroUsize>,
) -> Result<Value, Failure> {
    let wanted = limit.map_or(usize::MAX, Into::into);
    let mut all = Vec::new();
    while all.len() < wanted {
        let limit = Some(PAGE.min(wanted - all.len()).to_string());
        let query = query(&[filters, &[("after", &after), ("limit", &limit)]].concat());
        let page = api.call(Method::GET, &format!("{path}?{query}"), None).await?;
        all.extend_from_slice(items(&page[field]));
        after = page["next"].as_str().map(Into::into);
        if after.is_none() {
            return Ok(json!({field: all}));
        }
    }
    Ok(json!({field: all, "next": after}))
}

pub(super) fn messages(count: u64) -> String {
    counted(count, "message")
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Kicks a client. The reported counts are read just before the kick.
async fn kick(api: &Api, clientid: &str, keep_session: bool) -> Result<(String, Value), Failure> {
    let path = session_path(clientid)?;
    let before = api.call(Method::GET, &path, None).await?;
    let own_groups = groups_of_sole_member(api, &before).await?;
    api.call(Method::DELETE, &format!("{path}?keep_session={keep_session}"), None).await?;
    let count = |key: &str| before["session"][key].as_u64().unwrap_or(0);
    let queued = count("queued") + count("inflight");
    let subscriptions = count("subscriptions");
    let contents = format!("{} and {}", messages(queued), counted(subscriptions, "subscription"));
    let is_kept = keep_session && before["session"]["session_expiry_secs"] != 0;
    let is_amqp = before["session"]["protocol"] == AMQP_PROTOCOL;
    let mut text = if is_amqp {
        format!("disconnected {clientid}; its queues take back {}", messages(count("inflight")))
    } else if is_kept && before["session"]["online"] == false {
        format!("{clientid} is offline, so nothing changed; its session keeps {contents}")
    } else if is_kept {
        format!("disconnected {clientid}; its session keeps {contents}")
    } else if keep_session {
        format!("disconnected {clientid}; its session was clean, so it ended with {contents}")
    } else {
        format!(
            "deleted the session of {clientid}, and discarded {contents}\n\
             to disconnect a client and keep its session, use --keep-session"
        )
    };
    let ended_groups = if is_kept { Vec::new() } else { own_groups };
    for group in &ended_groups {
        let backlog = messages(group["backlog"].as_u64().unwrap_or(0));
        let (name, filter) = (cell(&group["name"]), cell(&group["filter"]));
        text += &format!("\nthe group {name}/{filter} has ended too, and discarded {backlog}");
    }
    let discarded = (!is_kept && !is_amqp).then(|| json!({"messages": queued, "subscriptions": subscriptions}));
    let report =
        json!({"kicked": clientid, "keep_session": keep_session, "discarded": discarded, "ended_groups": ended_groups});
    Ok((text, report))
}

/// The groups that end with a session, because it is their only member.
async fn groups_of_sole_member(api: &Api, session: &Value) -> Result<Vec<Value>, Failure> {
    let filters = items(&session["filters"]).iter().filter_map(|subscription| subscription["filter"].as_str());
    let shared: Vec<_> = filters.filter_map(|filter| filter.strip_prefix("$share/")?.split_once('/')).collect();
    if shared.is_empty() {
        return Ok(Vec::new());
    }
    let all = read_pages(api, "/api/v1/groups", &[], "groups", None, None).await?;
    let is_own = |group: &&Value| {
        group["members"] == 1
            && shared.iter().any(|(name, filter)| group["name"] == *name && group["filter"] == *filter)
    };
    Ok(items(&all["groups"]).iter().filter(is_own).cloned().collect())
}

/// A value for the terminal. Clients choose these texts, so control characters are escaped.
pub(super) fn cell(value: &Value) -> String {
    let escape = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.into() };
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.chars().map(escape).collect(),
        other => other.to_string(),
    }
}

pub(super) fn time(millis: &Value) -> String {
    millis.as_i64().map_or_else(|| "-".into(), format_timestamp_millis)
}

async fn list(api: &Api, args: &ListArgs) -> Result<Value, Failure> {
    let ListArgs { user, userid, prefix, .. } = args;
    let online = (args.online || args.offline).then(|| args.online.to_string());
    let filters = [("username", user), ("userid", userid), ("prefix", prefix), ("online", &online)];
    read_pages(api, "/api/v1/sessions", &filters, "sessions", args.after.clone(), args.limit).await
}

fn list_text(body: &Value) -> String {
    const COLUMNS: [&str; 8] =
        ["clientid", "username", "userid", "online", "node", "subscriptions", "queued", "inflight"];
    let rows = items(&body["sessions"]).iter().map(|session| COLUMNS.map(|key| cell(&session[key])));
    if rows.len() == 0 {
        return "no sessions".into();
    }
    let mut lines = align([COLUMNS.map(str::to_uppercase)].into_iter().chain(rows));
    lines.extend(
        body.get("next").map(|next| format!("more sessions follow; use --after with the client id {}", cell(next))),
    );
    lines.join("\n")
}

fn diagnosis_text(body: &Value) -> String {
    let (session, mut rows) = (&body["session"], Vec::new());
    let mut add = |label: &str, values: Vec<String>| {
        rows.push([label.to_owned(), values.first().map_or("none", String::as_str).to_owned()]);
        rows.extend(values.into_iter().skip(1).map(|value| [String::new(), value]));
    };
    add("clientid", vec![cell(&body["clientid"])]);
    if session.is_null() {
        add("session", Vec::new());
    } else {
        for key in ["username", "userid", "online", "node", "address", "queued", "inflight"] {
            add(key, vec![cell(&session[key])]);
        }
        add("protocol", vec![protocol(&session["protocol"])]);
        add("connected", vec![time(&session["connected_at"])]);
        add("keep alive", vec![seconds(&session["keep_alive_secs"])]);
        add("session expiry", vec![seconds(&session["session_expiry_secs"])]);
        if !session["expires_at"].is_null() {
            add("expires", vec![time(&session["expires_at"])]);
        }
        add(
            "filters",
            items(&body["filters"])
                .iter()
                .map(|one| format!("{} (QoS {})", cell(&one["filter"]), one["qos"]))
                .collect(),
        );
    }
    let dropped = body["dropped"].as_object().into_iter().flatten();
    add("dropped", dropped.map(|(reason, count)| format!("{count} {reason}")).collect());
    let denial = |one: &Value| {
        let [action, subject, reason, count] = ["action", "subject", "reason", "count"].map(|key| cell(&one[key]));
        format!("{}  {action} {subject}: {reason}, {count}x", time(&one["at"]))
    };
    add("denials", items(&body["denials"]).iter().map(denial).collect());
    for action in ["publish", "subscribe"] {
        let is_denied = items(&body["denials"]).iter().any(|denial| denial["action"] == action);
        if is_denied && !body["permitted"].is_null() {
            add(&format!("may {action}"), items(&body["permitted"][action]).iter().map(cell).collect());
        }
    }
    let last = Some(&body["last_disconnect"]).filter(|last| !last.is_null());
    add(
        "last disconnect",
        last.iter()
            .map(|last| format!("{}  {} ({})", time(&last["at"]), cell(&last["reason"]), cell(&last["code"])))
            .collect(),
    );
    for node in items(&body["unreachable_nodes"]) {
        add("warning", vec![format!("node {node} did not respond, so its records are missing")]);
    }
    align(rows.into_iter()).join("\n")
}

fn protocol(number: &Value) -> String {
    match number.as_u64().and_then(|number| u8::try_from(number).ok()) {
        Some(3) => "MQTT 3.1".into(),
        Some(4) => "MQTT 3.1.1".into(),
        Some(5) => "MQTT 5".into(),
        Some(AMQP_PROTOCOL) => "AMQP 0-9-1".into(),
        _ => cell(number),
    }
}

fn seconds(value: &Value) -> String {
    let secs = value.as_u64().and_then(|secs| u32::try_from(secs).ok());
    secs.map_or_else(|| "-".into(), ciqadamq_config::show_secs)
}

pub(super) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}
