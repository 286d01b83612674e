//! `ciqadamq sessions ...`

mod prune;
mod stuck;

use std::num::NonZeroUsize;

use ciqadamq_api::{Denial, Diagnosis, Disconnect, Group, SessionList, SessionView};
use ciqadamq_core::AMQP_PROTOCOL;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::prune::PruneArgs;
use super::api::{Api, encode, read};
use super::listing::Table;
use super::pages::Pages;
use super::queues::{self, MessagesArgs};
use super::table::align;
use super::text::{ABSENT, cell, counted, messages, optional, time};
use super::{Done, Failure, groups};

#[derive(Debug, Subcommand)]
pub(crate) enum SessionsCommand {
    /// List sessions, sorted by client id
    List(ListArgs),
    /// Show a client's filters, queue, dropped messages, recent denials and last disconnect
    Show {
        /// Client id
        clientid: String,
    },
    /// List the devices that keep failing in the same way, with the cause and the remedy
    Stuck {
        /// Only devices with this user id
        #[arg(long)]
        userid: Option<String>,
    },
    /// List the messages that wait for a client, oldest first
    Messages(MessagesArgs),
    /// Discard the messages that wait for a client; its session and subscriptions stay
    Purge {
        /// Client id, or with --group the group's NAME/FILTER
        clientid: String,
        /// Discard the queue of a shared group
        #[arg(long)]
        group: bool,
    },
    /// List the groups of shared subscriptions, with their members and queues
    Groups,
    /// Disconnect a client and delete its session and queue, without publishing its Will
    Kick {
        /// Client id
        clientid: String,
        /// Only close the connection: a persistent session stays, and the Will is published
        #[arg(long)]
        keep_session: bool,
    },
    /// Delete all offline sessions of a login with their queues, such as those of closed browser tabs
    Prune(PruneArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Only sessions with this login name
    #[arg(long, value_name = "USERNAME")]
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
        SessionsCommand::List(args) => return list(api, args, as_json).await,
        SessionsCommand::Show { clientid } => {
            let json = api.get(&session_path(clientid)?).await?;
            (diagnosis_text(&read(&json)?), json)
        }
        SessionsCommand::Stuck { userid } => stuck::run(api, userid.as_deref()).await?,
        SessionsCommand::Messages(args) => return queues::list(api, args, as_json).await,
        SessionsCommand::Purge { clientid, group } => queues::purge(api, clientid, *group).await?,
        SessionsCommand::Groups => return groups::list(api, as_json).await,
        SessionsCommand::Kick { clientid, keep_session } => kick(api, clientid, *keep_session).await?,
        SessionsCommand::Prune(args) => prune::run(api, args).await?,
    };
    Ok(Done::of(text, &body, as_json))
}

pub(super) fn session_path(clientid: &str) -> Result<String, Failure> {
    if matches!(clientid, "" | "." | "..") {
        return Err(Failure::Usage(format!(
            "the client id `{clientid}` cannot be part of a URL; find it with `ciqadamq sessions list`"
        )));
    }
    Ok(format!("/api/v1/sessions/{}", encode(clientid)))
}

/// Kicks a client. The reported counts are read just before the kick.
async fn kick(api: &Api, clientid: &str, keep_session: bool) -> Result<(String, Value), Failure> {
    let path = session_path(clientid)?;
    let before = read(&api.get(&path).await?)?;
    let own_groups = groups_of_sole_member(api, &before).await?;
    api.delete(&format!("{path}?keep_session={keep_session}")).await?;
    let session = before.session.as_ref();
    let count = |field: fn(&SessionView) -> usize| session.map_or(0, field) as u64;
    let inflight = count(|session| session.inflight);
    let queued = count(|session| session.queued) + inflight;
    let subscriptions = count(|session| session.subscriptions);
    let contents = format!("{} and {}", messages(queued), counted(subscriptions, "subscription"));
    let is_kept = keep_session && session.is_none_or(|session| session.session_expiry_secs != Some(0));
    let is_amqp = session.is_some_and(|session| session.protocol == AMQP_PROTOCOL);
    let mut text = if is_amqp {
        format!("disconnected {clientid}; its queues take back {}", messages(inflight))
    } else if is_kept && session.is_some_and(|session| !session.online) {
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
    let mut ended_groups = Vec::new();
    for (group, json) in own_groups.into_iter().filter(|_| !is_kept) {
        ended_groups.push(json);
        let backlog = messages(group.backlog as u64);
        let (name, filter) = (cell(&group.name), cell(&group.filter));
        text += &format!("\nthe group {name}/{filter} has ended too, and discarded {backlog}");
    }
    let discarded = (!is_kept && !is_amqp).then(|| json!({"messages": queued, "subscriptions": subscriptions}));
    let report =
        json!({"kicked": clientid, "keep_session": keep_session, "discarded": discarded, "ended_groups": ended_groups});
    Ok((text, report))
}

/// The groups that end with a session, because it is their only member. Each comes with its JSON.
async fn groups_of_sole_member(api: &Api, session: &Diagnosis) -> Result<Vec<(Group, Value)>, Failure> {
    let filters = session.filters.iter().map(|subscription| &subscription.filter);
    let shared: Vec<_> = filters.filter_map(|filter| filter.strip_prefix("$share/")?.split_once('/')).collect();
    if shared.is_empty() {
        return Ok(Vec::new());
    }
    let is_own = |group: &Group| {
        let needs_member = group.declaration.is_none() && !group.input_queue;
        needs_member && group.members == 1 && shared.contains(&(&group.name, &group.filter))
    };
    let mut pages = groups::pages(api);
    let mut own = Vec::new();
    while let Some(page) = pages.next().await? {
        own.extend(page.typed.into_iter().zip(page.sent).filter(|(group, _)| is_own(group)));
    }
    Ok(own)
}

async fn list(api: &Api, args: &ListArgs, as_json: bool) -> Result<Done, Failure> {
    let pages = Pages::<SessionList>::new(api, "/api/v1/sessions")
        .filter("username", args.user.as_ref())
        .filter("userid", args.userid.as_ref())
        .filter("prefix", args.prefix.as_ref())
        .filter("online", (args.online || args.offline).then_some(args.online))
        .range(args.after.clone(), args.limit);
    let table = Table {
        head: ["CLIENTID", "USERNAME", "USERID", "ONLINE", "NODE", "SUBSCRIPTIONS", "QUEUED", "INFLIGHT"],
        row: session_row,
        empty: Some("no sessions"),
        more: |next| format!("more sessions follow; use --after with the client id {}", cell(next)),
    };
    pages.print(table, as_json).await
}

fn session_row(session: &SessionView) -> [String; 8] {
    [
        cell(&session.clientid),
        cell(&session.username),
        optional(&session.userid),
        cell(session.online),
        cell(session.node),
        cell(session.subscriptions),
        cell(session.queued),
        cell(session.inflight),
    ]
}

fn diagnosis_text(diagnosis: &Diagnosis) -> String {
    let mut rows = Vec::new();
    let mut add = |label: &str, values: Vec<String>| {
        rows.push([label.to_owned(), values.first().map_or("none", String::as_str).to_owned()]);
        rows.extend(values.into_iter().skip(1).map(|value| [String::new(), value]));
    };
    add("clientid", vec![cell(&diagnosis.clientid)]);
    if let Some(session) = &diagnosis.session {
        for (label, value) in session_facts(session) {
            add(label, vec![value]);
        }
        add(
            "filters",
            diagnosis.filters.iter().map(|one| format!("{} (QoS {})", cell(&one.filter), one.qos)).collect(),
        );
    } else {
        add("session", Vec::new());
    }
    add("dropped", diagnosis.dropped.iter().map(|(reason, count)| format!("{count} {reason}")).collect());
    add("denials", diagnosis.denials.iter().map(denial_text).collect());
    if let Some(permitted) = &diagnosis.permitted {
        for (action, topics) in [("publish", &permitted.publish), ("subscribe", &permitted.subscribe)] {
            if diagnosis.denials.iter().any(|denial| denial.action == action) {
                add(&format!("may {action}"), topics.iter().map(cell).collect());
            }
        }
    }
    add("last disconnect", diagnosis.last_disconnect.iter().map(disconnect_text).collect());
    if let Some(stuck) = &diagnosis.stuck {
        add("stuck", vec![format!("{} ({})", cell(&stuck.cause), cell(&stuck.kind)), cell(&stuck.remedy)]);
    }
    for node in &diagnosis.unreachable_nodes {
        add("warning", vec![format!("node {node} did not respond, so its records are missing")]);
    }
    align(rows.into_iter()).join("\n")
}

fn session_facts(session: &SessionView) -> Vec<(&'static str, String)> {
    let seconds = |secs: Option<u32>| optional(&secs.map(ciqadamq_config::show_secs));
    let mut facts = vec![
        ("username", cell(&session.username)),
        ("userid", optional(&session.userid)),
        ("online", cell(session.online)),
        ("node", cell(session.node)),
        ("address", optional(&session.address)),
        ("queued", cell(session.queued)),
        ("inflight", cell(session.inflight)),
        ("protocol", protocol(session.protocol)),
        ("connected", time(session.connected_at)),
        ("keep alive", seconds(session.keep_alive_secs.map(Into::into))),
        ("session expiry", seconds(session.session_expiry_secs)),
    ];
    facts.extend(session.expires_at.map(|at| ("expires", time(at))));
    facts
}

fn denial_text(Denial { at, action, subject, reason, count }: &Denial) -> String {
    format!("{}  {} {}: {}, {count}x", time(*at), cell(action), cell(subject), cell(reason))
}

fn disconnect_text(Disconnect { at, code, reason }: &Disconnect) -> String {
    let code = if code.is_empty() { ABSENT } else { code };
    format!("{}  {} ({})", time(*at), cell(reason), cell(code))
}

fn protocol(number: u8) -> String {
    match number {
        3 => "MQTT 3.1".into(),
        4 => "MQTT 3.1.1".into(),
        5 => "MQTT 5".into(),
        AMQP_PROTOCOL => "AMQP 0-9-1".into(),
        _ => cell(number),
    }
}
