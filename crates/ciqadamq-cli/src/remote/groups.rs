//! `ciqadamq groups ...`, and the warning before a change of a user ends a group.

use std::io::{self, IsTerminal as _};
use std::num::NonZeroU32;

use ciqadamq_api::{
    DeclareGroup, DeclaredGroup, Group, GroupDeclaration, GroupList, Purged, QueueUse, QueuedMessageList,
};
use ciqadamq_core::FailedState;
use clap::Subcommand;
use serde_json::Value;

use super::api::{Api, encode, read};
use super::lanes::{self, LanesArgs};
use super::listing::{Table, raise_limit};
use super::pages::Pages;
use super::text::{cell, messages};
use super::work::{self, FailedArgs, WorkArgs};
use super::{Done, Failure};

#[derive(Debug, Subcommand)]
pub(crate) enum GroupsCommand {
    /// List the groups with their members, queues and declarations
    List,
    /// Make a group keep its messages until it is deleted, also without members; an existing group keeps what fits the limits
    Declare {
        /// NAME/FILTER, as in $share/NAME/FILTER
        group: String,
        /// Drop the oldest waiting messages beyond this number [default: no limit]
        #[arg(long, value_name = "N")]
        max_messages: Option<NonZeroU32>,
        /// Drop a message that has waited this long [default: no limit]
        #[arg(long, value_name = "SECS")]
        max_age_secs: Option<NonZeroU32>,
        /// Do not ask on a terminal before a limit deletes waiting messages
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        work: WorkArgs,
    },
    /// List, retry or delete the messages that a work queue is trying again
    Failing(FailedArgs),
    /// List, retry or delete the messages that a work queue has parked
    Parked(FailedArgs),
    /// List the senders that wait in a work queue, resume them, or delete one sender's messages
    Lanes(LanesArgs),
    /// Delete a group with its messages; its members lose their subscriptions and are disconnected
    Delete {
        /// NAME/FILTER
        group: String,
    },
}

pub(super) async fn run(api: &Api, command: &GroupsCommand, as_json: bool) -> Result<Done, Failure> {
    let (text, body) = match command {
        GroupsCommand::List => return list(api, as_json).await,
        GroupsCommand::Declare { group, max_messages, max_age_secs, yes, work } => {
            let limits =
                DeclareGroup { messages_max: *max_messages, age_max_secs: *max_age_secs, work: work.declaration() };
            declare(api, group, limits, *yes).await?
        }
        GroupsCommand::Failing(args) => return work::run(api, FailedState::Failing, args, as_json).await,
        GroupsCommand::Parked(args) => return work::run(api, FailedState::Parked, args, as_json).await,
        GroupsCommand::Lanes(args) => return lanes::run(api, args, as_json).await,
        GroupsCommand::Delete { group } => {
            let body = api.delete(&group_path(group)?).await?;
            let Purged { purged } = read(&body)?;
            (format!("deleted {}, and discarded {}", cell(group), messages(purged as u64)), body)
        }
    };
    Ok(Done::of(text, &body, as_json))
}

async fn declare(api: &Api, group: &str, limits: DeclareGroup, is_agreed: bool) -> Result<(String, Value), Failure> {
    let path = group_path(group)?;
    if limits.has_limit() {
        confirm_limits(&preview(api, &path, limits).await?, is_agreed)?;
    }
    let body = api.put(&path, &limits).await?;
    let mut text = with_terms(&format!("declared {}", cell(group)), &read(&body)?);
    let DeclaredGroup { discarded, work, .. } = read(&body)?;
    text += &work::terms(work);
    if discarded > 0 {
        text += &format!(", and discarded {}", messages(discarded as u64));
    }
    Ok((text, body))
}

/// What the limits would do to the messages that wait now.
async fn preview(api: &Api, path: &str, limits: DeclareGroup) -> Result<DeclaredGroup, Failure> {
    let QueueUse { declaration, .. } = match api.get(path).await {
        Ok(body) => read(&body)?,
        // The group is new, or the declaration will be refused too.
        Err(Failure::Refused(_)) => return Ok(limits.applied_to(0, None)),
        Err(failure) => return Err(failure),
    };
    let QueuedMessageList { total, .. } = read(&api.get(&format!("{path}/messages?limit=1")).await?)?;
    Ok(limits.applied_to(total, declaration))
}

fn confirm_limits(planned: &DeclaredGroup, is_agreed: bool) -> Result<(), Failure> {
    let &DeclaredGroup { discarded, expiring, age_max_secs, .. } = planned;
    if discarded > 0 {
        eprintln!("warning: --max-messages deletes the oldest {} in the group", messages(discarded as u64));
    }
    if let Some(secs) = age_max_secs.filter(|_| expiring > 0) {
        let waiting = messages(expiring as u64);
        eprintln!("warning: --max-age-secs deletes {waiting} in {secs} s, except those that a member takes by then");
    }
    confirm(is_agreed || discarded + expiring == 0)
}

pub(super) async fn list(api: &Api, as_json: bool) -> Result<Done, Failure> {
    let head = ["NAME", "FILTER", "MEMBERS", "ONLINE", "BACKLOG", "DECLARED"];
    pages(api).print(Table { head, row: group_row, empty: Some("no shared groups"), more: raise_limit }, as_json).await
}

pub(super) fn pages(api: &Api) -> Pages<'_, GroupList> {
    Pages::new(api, "/api/v1/groups")
}

fn group_row(Group { name, filter, members, online, backlog, declaration, work, .. }: &Group) -> [String; 6] {
    let declared = declaration.as_ref().map(|declaration| with_terms("yes", declaration) + &work::terms(*work));
    [cell(name), cell(filter), cell(members), cell(online), cell(backlog), declared.unwrap_or_default()]
}

pub(super) fn group_path(name: &str) -> Result<String, Failure> {
    if !name.contains('/') {
        return Err(Failure::Usage("name a group as NAME/FILTER; `ciqadamq groups list` shows them".into()));
    }
    Ok(format!("/api/v1/groups/{}", encode(name)))
}

/// The groups that would end with the sessions of the user or userid at `path`.
///
/// The list is empty if the node refuses it, because that must not prevent a revocation.
pub(super) async fn ending_with(api: &Api, path: &str, keep_sessions: bool) -> Result<Vec<Group>, Failure> {
    let query = if keep_sessions { "?keep_sessions=true" } else { "" };
    match api.get(&format!("{path}/groups{query}")).await {
        Ok(body) => Ok(read::<GroupList>(&body)?.groups),
        Err(Failure::Refused(_)) => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

/// Warns that `cause` ends these groups. On a terminal, the operator must then agree, unless `is_agreed` is set.
pub(super) fn confirm_end(cause: &str, groups: &[Group], is_agreed: bool) -> Result<(), Failure> {
    if groups.is_empty() {
        return Ok(());
    }
    for Group { name, filter, backlog, .. } in groups {
        let waiting = messages(*backlog as u64);
        eprintln!("warning: {cause} ends the group {}/{} and discards its {waiting}", cell(name), cell(filter));
    }
    eprintln!("later messages then reach no member; to keep a group, run `ciqadamq groups declare NAME/FILTER` first");
    confirm(is_agreed)
}

/// On a terminal, asks the operator to agree to the warnings before it, unless `is_agreed` is set.
pub(super) fn confirm(is_agreed: bool) -> Result<(), Failure> {
    if is_agreed || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }
    eprint!("continue? [y/N] ");
    let mut answer = String::new();
    let has_agreed = io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "Y" | "yes");
    if has_agreed { Ok(()) } else { Err(Failure::Refused("nothing was changed".into())) }
}

/// Appends the ways in which a declaration differs from the default.
fn with_terms(text: &str, declaration: &GroupDeclaration) -> String {
    let parts = [
        Some(text.to_owned()),
        declaration.messages_max.map(|max| format!("at most {}", messages(max))),
        declaration.age_max_secs.map(|secs| format!("for at most {secs} s")),
        (!declaration.durable).then(|| "not durable".into()),
        declaration.closed.then(|| "closed".into()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
