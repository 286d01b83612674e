//! `/api/v1/userids` and `/api/v1/bans`: logging out, banning and erasing a person, whatever the kind of login.

mod warnings;

use ciqadamq_api as api;
use ciqadamq_core::{AUDIT, Command, Page, UserId, UserQuery, UseridStatus};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;

use super::listing::read_page;
use super::queues::audited_change;
use crate::app::Call;
use crate::body::read_object;
use crate::error::ApiError;
use crate::query::{LIMIT_MAX, Query};
use crate::reply::{Answer, Reply};

const LIMIT_DEFAULT: usize = 100;

#[derive(Clone, Copy)]
enum Action {
    LogOut,
    ClearLogout,
    Ban,
    Unban,
    Erase,
}

/// List the banned userids
#[endpoint(
    operation_id = "list_bans", tags("users"),
    parameters(
        ("after" = Option<String>, Query, description = "only userids that sort after this one"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::BanList))
)]
pub(crate) async fn list_bans(req: &mut Request, depot: &mut Depot) -> Answer {
    let mut query = Query::of(req)?;
    let limit = query.limit()?.unwrap_or(LIMIT_DEFAULT);
    let after = query.take("after").unwrap_or_default();
    let Page { items, next, .. } = Call::of(depot)?.userids()?.banned_userids(&after, limit);
    Reply::json(&api::BanList { bans: items.into_iter().map(Into::into).collect(), next })
}

/// Read the ban and the logout of a userid
///
/// The broker need not know the userid. `warnings` says if it is the name of a login with another userid, if a restart ends
/// bans and logouts, and how many of its messages wait in work queues after one. The responses to a logout and a ban say so too.
#[endpoint(
    operation_id = "read_userid", tags("users"),
    parameters(("userid" = String, Path, description = "1 to 64 of `A-Za-z0-9_-`")),
    responses((status_code = 200, description = "its state", body = api::UseridDetails))
)]
pub(crate) async fn read_userid(depot: &mut Depot) -> Answer {
    show(Call::of(depot)?)
}

/// List a userid's recent clients and refused logins
///
/// Each node keeps its records in memory. The response leaves out what preceded the last logout, ban or erasure.
#[endpoint(
    operation_id = "list_logins_of_userid", tags("users"),
    parameters(("userid" = String, Path, description = "1 to 64 of `A-Za-z0-9_-`")),
    responses((status_code = 200, description = "the clients and the refused logins", body = api::RecentLogins))
)]
pub(crate) async fn list_logins_of_userid(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    Reply::json(&api::RecentLogins::from(call.userids()?.recent_logins(&userid(call)?).await?))
}

/// List the groups that would end with a userid's sessions
///
/// These are up to 1,000 undeclared groups that have no member of another userid. A logout, a ban or an erasure discards
/// their messages.
#[endpoint(
    operation_id = "list_groups_of_userid", tags("users"),
    parameters(("userid" = String, Path, description = "1 to 64 of `A-Za-z0-9_-`")),
    responses((status_code = 200, description = "the groups", body = api::GroupList))
)]
pub(crate) async fn list_groups_of_userid(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let groups = call.userids()?.groups_ending_with_userid(userid(call)?.as_str(), LIMIT_MAX);
    Reply::json(&api::GroupList { groups: groups.into_iter().map(Into::into).collect(), next: None })
}

/// Log a userid out
///
/// Ends its connections and sessions on all nodes, offline ones with their queues; no Will is sent. From then on, a token
/// is refused if its `iat` is missing or not after this second. Passwords and newer tokens still log in.
///
/// 503 before cluster version 7, and then nothing was changed. The request can be repeated.
#[endpoint(
    operation_id = "log_out_userid", tags("users"),
    parameters(("userid" = String, Path, description = "1 to 64 of `A-Za-z0-9_-`")),
    responses((status_code = 200, description = "logged out", body = api::UseridDetails))
)]
pub(crate) async fn log_out_userid(depot: &mut Depot) -> Answer {
    change(depot, Action::LogOut).await?;
    show(Call::of(depot)?)
}

/// Clear the logout of a userid
///
/// Admits all its unexpired tokens again, also those from before the logout and those without `iat`. A ban stays.
///
/// The request can be repeated.
#[endpoint(
    operation_id = "clear_logout", tags("users"),
    parameters(("userid" = String, Path, description = "1 to 64 of `A-Za-z0-9_-`")),
    responses((status_code = 200, description = "cleared, or there was no logout", body = api::UseridDetails))
)]
pub(crate) async fn clear_logout(depot: &mut Depot) -> Answer {
    change(depot, Action::ClearLogout).await?;
    show(Call::of(depot)?)
}

/// Ban a userid, or lift its ban
///
/// A ban logs the userid out, and refuses all its logins. That logout stays when the ban is lifted, and refuses the earlier
/// tokens and those without `iat` until it is cleared.
///
/// 503 before cluster version 7, and then nothing was changed. The request can be repeated.
#[endpoint(
    operation_id = "change_userid", tags("users"),
    parameters(("userid" = String, Path, description = "1 to 64 of `A-Za-z0-9_-`")),
    request_body = api::ChangeUserid,
    responses((status_code = 200, description = "changed", body = api::UseridDetails))
)]
pub(crate) async fn change_userid(req: &mut Request, depot: &mut Depot) -> Answer {
    let config = &Call::of(depot)?.app.config;
    let body = read_object(req, config.body_bytes_max, config.request_timeout).await?;
    let mut object = body.object()?;
    let disabled = object.boolean("disabled")?;
    object.finish()?;
    let disabled = disabled.ok_or_else(|| ApiError::invalid("disabled".into(), "is missing"))?;
    change(depot, if disabled { Action::Ban } else { Action::Unban }).await?;
    let (call, is_unban) = (Call::of(depot)?, !disabled);
    let status = status(call)?;
    let remaining = warnings::logged_out(&status).filter(|_| is_unban);
    let mut details = details(call, status);
    details.warnings.extend(remaining);
    Reply::json(&details)
}

/// Erase a userid
///
/// Logs it out, and removes its built-in users, its presence, its retained and delayed messages, and the retained messages
/// within `+/{userid}/#` outside the fan-out and admin prefixes. Its messages in other queues stay, as do a ban and the
/// time of the logout. A token with the scope `users` and no `userid_pattern` leaves all retained messages of other
/// publishers.
///
/// 503 before cluster version 7, and then nothing was changed. After any other 503, repeat the request.
#[endpoint(
    operation_id = "erase_userid", tags("users"),
    parameters(("userid" = String, Path, description = "1 to 64 of `A-Za-z0-9_-`")),
    responses((status_code = 204, description = "erased, or nothing was stored"))
)]
pub(crate) async fn erase_userid(depot: &mut Depot) -> Answer {
    change(depot, Action::Erase).await?;
    Ok(Reply::no_content())
}

fn userid(call: &Call) -> Result<UserId, ApiError> {
    UserId::new(&call.parameter).map_err(|fault| ApiError::invalid("userid".into(), &fault.to_string()))
}

fn status(call: &Call) -> Result<UseridStatus, ApiError> {
    Ok(call.userids()?.userid_status(userid(call)?.as_str()))
}

fn details(call: &Call, status: UseridStatus) -> api::UseridDetails {
    let warnings = [warnings::login_name(call, &status.userid), warnings::in_memory(&status)];
    let warnings = warnings.into_iter().flatten().chain(warnings::waiting_messages(call, &status)).collect();
    api::UseridDetails { state: status.into(), warnings }
}

fn show(call: &Call) -> Answer {
    Reply::json(&details(call, status(call)?))
}

async fn change(depot: &mut Depot, action: Action) -> Result<(), ApiError> {
    let changed = audited_change(depot, move |call| async move {
        let (userid, all) = (userid(&call)?, call.userids()?);
        call.check_userid(&userid).await?;
        let (action, outcome) = match action {
            Action::LogOut => ("logout", all.log_out(&userid).await.map_err(ApiError::from)),
            Action::ClearLogout => ("clear_logout", all.clear_logout(&userid).await.map_err(ApiError::from)),
            Action::Ban => ("ban", all.set_banned(&userid, true).await.map_err(ApiError::from)),
            Action::Unban => ("unban", all.set_banned(&userid, false).await.map_err(ApiError::from)),
            Action::Erase => ("erase", erase(&call, &userid).await),
        };
        audit(&call, &userid, action, outcome)
    });
    changed.await
}

fn audit(call: &Call, userid: &UserId, action: &str, outcome: Result<(), ApiError>) -> Result<(), ApiError> {
    let is_confirmed = outcome.is_ok();
    tracing::info!(
        target: AUDIT, event = "userid_changed", userid = userid.as_str(), action, is_confirmed, by = call.by,
        peer = call.peer(), "userid changed"
    );
    outcome
}

/// The logout comes first, so that a cluster that cannot erase deletes no user. The erasure comes last, because a password
/// can log in until its user is deleted.
async fn erase(call: &Call, userid: &UserId) -> Result<(), ApiError> {
    call.userids()?.log_out(userid).await?;
    delete_users(call, userid).await?;
    Ok(call.userids()?.erase(userid, &call.spared_by_erasure()).await?)
}

async fn delete_users(call: &Call, userid: &UserId) -> Result<(), ApiError> {
    let directory = &call.app.deps.directory;
    directory.up_to_date().await?;
    let mut query = UserQuery { userid: Some(userid.clone()), limit: LIMIT_MAX, ..UserQuery::default() };
    loop {
        let page = read_page(directory.clone(), query.clone()).await?;
        // A disabled user bans the external logins with its userid, and that ban must outlast the user.
        if page.users.iter().any(|user| user.disabled) {
            let outcome = call.userids()?.set_banned(userid, true).await;
            audit(call, userid, "ban", outcome.map_err(ApiError::from))?;
        }
        for user in &page.users {
            let delete = Command::Delete { username: user.username.clone() };
            match call.change("user_deleted", "erase".into(), delete).await {
                // With 404, a concurrent request has deleted the user.
                Err(error) if error.status != StatusCode::NOT_FOUND => return Err(error),
                _ => {}
            }
        }
        query.after = page.next;
        if query.after.is_none() {
            return Ok(());
        }
    }
}
