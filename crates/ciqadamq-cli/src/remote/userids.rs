//! `ciqadamq userids ...`

mod logins;

use ciqadamq_api::{BanList, ChangeUserid, SessionList, UserList, UserView, UseridDetails, UseridView, UseridWarning};
use ciqadamq_core::UserId;
use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::api::{Api, read};
use super::listing::{Table, raise_limit};
use super::pages::Pages;
use super::text::{cell, time};
use super::{Done, Failure, groups};

#[derive(Debug, Subcommand)]
pub(crate) enum UseridsCommand {
    /// Show a user id's ban and last logout, its recent clients, and its refused logins
    Show {
        /// The application's user id, not a login name
        userid: String,
    },
    /// End all sessions of a user id and refuse its current tokens; passwords and new tokens still log in
    Logout(EndArgs),
    /// Admit the tokens that a logout, a ban or an erasure has ended, and those without iat; a ban stays
    ClearLogout {
        /// The application's user id, not a login name
        userid: String,
    },
    /// Log a user id out, and refuse all its logins
    Ban(EndArgs),
    /// Lift a ban; earlier tokens and those without iat stay refused until `clear-logout`
    Unban {
        /// The application's user id, not a login name
        userid: String,
    },
    /// List the banned user ids
    Bans,
    /// Log a user id out, and remove its users, presence, and retained and delayed messages; a ban stays
    Erase(EndArgs),
}

#[derive(Debug, Args)]
pub(crate) struct EndArgs {
    /// The application's user id, not a login name
    userid: String,
    /// Do not ask on a terminal before the change ends an undeclared group
    #[arg(long)]
    yes: bool,
}

/// The text for people, and the response.
type Report = (String, Value);

pub(super) async fn run(api: &Api, command: &UseridsCommand, as_json: bool) -> Result<Done, Failure> {
    let (text, body) = match command {
        UseridsCommand::Show { userid } => show(api, userid).await?,
        UseridsCommand::Logout(args) => log_out(api, args).await?,
        UseridsCommand::ClearLogout { userid } => clear_logout(api, userid).await?,
        UseridsCommand::Ban(args) => ban(api, args).await?,
        UseridsCommand::Unban { userid } => unban(api, userid).await?,
        UseridsCommand::Bans => return Pages::<BanList>::new(api, "/api/v1/bans").print(table(), as_json).await,
        UseridsCommand::Erase(args) => erase(api, args).await?,
    };
    Ok(Done::of(text, &body, as_json))
}

async fn show(api: &Api, userid: &str) -> Result<Report, Failure> {
    let path = path(userid)?;
    let mut body = api.get(&path).await?;
    let details: UseridDetails = read(&body)?;
    details.warnings.iter().for_each(warn);
    // A token without the scope `read`, and a node of 2.8.0, still give the ban and the logout.
    let logins = match api.get(&format!("{path}/logins")).await {
        Ok(response) => {
            let text = logins::text(&read(&response)?);
            body["logins"] = response;
            text
        }
        Err(failure) => format!("The recent clients and refused logins are not available: {failure}"),
    };
    Ok((format!("{}\n\n{logins}", table().text(&[details.state])), body))
}

async fn log_out(api: &Api, args: &EndArgs) -> Result<Report, Failure> {
    let path = confirmed_path(api, args, "the logout").await?;
    let body = api.post(&format!("{path}/logout"), &json!({})).await?;
    warn_of_remains(&read(&body)?);
    eprintln!("A password or a new token logs in again. To refuse all logins, run `ciqadamq userids ban`.");
    Ok((format!("logged out {}", args.userid), body))
}

async fn clear_logout(api: &Api, userid: &str) -> Result<Report, Failure> {
    let body = api.delete(&format!("{}/logout", path(userid)?)).await?;
    let details: UseridDetails = read(&body)?;
    warn_of_login_name(&details);
    let effect =
        if details.state.disabled { "but stays banned" } else { "so all its unexpired tokens log in, also old ones" };
    Ok((format!("{userid} is not logged out now, {effect}"), body))
}

async fn ban(api: &Api, args: &EndArgs) -> Result<Report, Failure> {
    let path = confirmed_path(api, args, "the ban").await?;
    let body = api.patch(&path, &ChangeUserid { disabled: true }).await?;
    warn_of_remains(&read(&body)?);
    Ok((format!("banned {}", args.userid), body))
}

async fn unban(api: &Api, userid: &str) -> Result<Report, Failure> {
    let body = api.patch(&path(userid)?, &ChangeUserid { disabled: false }).await?;
    let details: UseridDetails = read(&body)?;
    warn_of_login_name(&details);
    if details.state.logged_out_at.is_some() {
        eprintln!(
            "Its tokens from before the last logout or ban stay refused, as do all tokens without iat. \
             To admit them, run `ciqadamq userids clear-logout {userid}`."
        );
    }
    Ok((format!("{userid} is not banned now"), body))
}

async fn erase(api: &Api, args: &EndArgs) -> Result<Report, Failure> {
    let path = confirmed_path(api, args, "the erasure").await?;
    let body = api.delete(&path).await?;
    let details = look_up::<UseridDetails>(api, &path).await;
    details.iter().for_each(warn_of_remains);
    let is_banned = details.is_some_and(|details| details.state.disabled);
    Ok((format!("erased {}{}", args.userid, if is_banned { ", which stays banned" } else { "" }), body))
}

/// A valid userid needs no percent-encoding.
fn path(userid: &str) -> Result<String, Failure> {
    UserId::new(userid).map_err(|error| Failure::Usage(format!("user id `{}` {error}", userid.escape_debug())))?;
    Ok(format!("/api/v1/userids/{userid}"))
}

/// Warns if the userid looks mistaken, or if `cause` ends a group with the sessions.
async fn confirmed_path(api: &Api, args: &EndArgs, cause: &str) -> Result<String, Failure> {
    let path = path(&args.userid)?;
    warn_if_mistaken(api, &args.userid).await;
    groups::confirm_end(cause, &groups::ending_with(api, &path, false).await?, args.yes)?;
    Ok(path)
}

/// The broker accepts any userid, so a login name in its place would succeed without an effect.
async fn warn_if_mistaken(api: &Api, userid: &str) {
    let sessions = async |key: &str| {
        look_up::<SessionList>(api, &format!("/api/v1/sessions?{key}={userid}&limit=1")).await.map(|list| list.sessions)
    };
    let meant = match look_up::<UserView>(api, &format!("/api/v1/users/{userid}")).await {
        Some(user) => Some(user.userid),
        None => sessions("username").await.and_then(|found| found.into_iter().next()?.userid),
    };
    if let Some(meant) = meant.filter(|meant| meant != userid) {
        let meant = cell(&meant);
        eprintln!("warning: {userid} is a login name with the user id {meant}, which this command does not affect");
        return;
    }
    let users = look_up::<UserList>(api, &format!("/api/v1/users?userid={userid}&limit=1")).await;
    if users.is_some_and(|list| list.users.is_empty()) && sessions("userid").await.is_some_and(|found| found.is_empty())
    {
        eprintln!(
            "warning: no user and no session has the user id {userid}; with auth.oidc.hash_userid or userid_claim, \
             a user id differs from the token's sub"
        );
    }
}

/// Says what a logout, a ban or an erasure has not achieved.
fn warn_of_remains(details: &UseridDetails) {
    let kinds = [UseridWarning::IN_MEMORY, UseridWarning::WAITING_MESSAGES];
    details.warnings.iter().filter(|warning| kinds.contains(&warning.kind.as_str())).for_each(warn);
}

fn warn_of_login_name(details: &UseridDetails) {
    details.warnings.iter().filter(|warning| warning.kind == UseridWarning::LOGIN_NAME).for_each(warn);
}

fn warn(warning: &UseridWarning) {
    eprintln!("warning: {}", warning.message);
}

/// `None` after any failure, such as a missing scope, because that must not prevent a revocation.
async fn look_up<T: DeserializeOwned>(api: &Api, path: &str) -> Option<T> {
    read(&api.get(path).await.ok()?).ok()
}

fn table() -> Table<'static, UseridView, 3> {
    Table {
        head: ["USERID", "BANNED SINCE", "LAST LOGOUT"],
        row: |one| [cell(&one.userid), time(one.disabled_at), time(one.logged_out_at)],
        empty: Some("no bans"),
        more: raise_limit,
    }
}
