//! `/api/v1/users`: making, reading, changing and deleting users.

use ciqadamq_api::{ChangeUser, CreateUser, UserDetails, UserList, UserView};
use ciqadamq_core::{Command, PASSWORD_BYTES_MAX, PasswordHash, Secret, User, UserId, UserPatch, Username};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;

use super::listing;
use crate::app::Call;
use crate::body::read_object;
use crate::error::ApiError;
use crate::json::Object;
use crate::reply::{Answer, Reply};

/// Everything but the unreserved characters of RFC 3986: the result is one path segment.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// How often a password is compared with a hash that other requests keep replacing. After that, it counts as new.
const COMPARISONS_MAX: usize = 3;

fn read_new_user(mut object: Object) -> Result<CreateUser, ApiError> {
    let user = CreateUser {
        username: required_username(&mut object)?.into(),
        userid: required_userid(&mut object)?.into(),
        password: password(&mut object)?.ok_or_else(|| ApiError::field("password", "`password` is missing"))?,
        superuser: object.boolean("superuser")?.unwrap_or_default(),
        admin: object.boolean("admin")?.unwrap_or_default(),
    };
    object.finish()?;
    Ok(user)
}

fn read_change(mut object: Object) -> Result<ChangeUser, ApiError> {
    let change = ChangeUser {
        password: password(&mut object)?,
        userid: object.string("userid")?.map(|id| userid("userid", &id)).transpose()?.map(Into::into),
        superuser: object.boolean("superuser")?,
        admin: object.boolean("admin")?,
        disabled: object.boolean("disabled")?,
        keep_sessions: object.boolean("keep_sessions")?,
    };
    object.finish()?;
    if keeps_sessions(&change) && change.password.is_none() {
        return Err(ApiError::field("keep_sessions", "`keep_sessions` needs a new `password`"));
    }
    if given_fields(&change, "password").is_empty() {
        return Err(ApiError::bad_request(
            "nothing to change; give at least one of password, userid, superuser, admin, disabled",
        ));
    }
    Ok(change)
}

fn keeps_sessions(change: &ChangeUser) -> bool {
    change.keep_sessions == Some(true)
}

/// Whether a change ends the sessions, whatever becomes of the password.
fn revokes(change: &ChangeUser, user: &User) -> bool {
    change.userid.as_ref().is_some_and(|new| new != user.userid.as_str())
        || (user.superuser && change.superuser == Some(false))
        || (user.admin && change.admin == Some(false))
        || change.disabled == Some(true)
}

/// Whether a new password keeps the sessions unasked. The messages of an input queue have no other copy, and only the
/// new password can resume it.
async fn keeps_by_default(change: &ChangeUser, call: &Call, user: &User) -> Result<bool, ApiError> {
    let is_open = change.keep_sessions.is_none() && change.password.is_some() && !revokes(change, user);
    match call.app.deps.sessions.operations().filter(|_| is_open) {
        Some(operations) => Ok(operations.has_input_queue(user.username.as_str()).await?),
        None => Ok(false),
    }
}

/// Refuses `keep_sessions` where the sessions would end all the same.
fn check_keeping(change: &ChangeUser, call: &Call, user: &User) -> Result<(), ApiError> {
    if revokes(change, user) {
        let error = "`keep_sessions` cannot be combined with another userid, a removed flag or `disabled`, which end the sessions";
        return Err(ApiError::field("keep_sessions", error));
    }
    let unknown = |_| ApiError::unavailable("this node has not caught up with the cluster yet; try again");
    if !call.app.deps.cluster.has_version(2).map_err(unknown)? {
        let error = "`keep_sessions` needs cluster version 2 or later; upgrade all nodes first. Nothing was changed";
        return Err(ApiError::new(StatusCode::CONFLICT, error));
    }
    Ok(())
}

/// Makes the change. Only a password that differs from the stored one is set, because that ends the sessions.
async fn apply(change: &ChangeUser, call: &Call, username: &Username) -> Result<(), ApiError> {
    let Some(password) = &change.password else { return write(change, call, username, None).await };
    let mut user = call.latest(username.as_str()).await?.ok_or_else(ApiError::no_such_user)?;
    for _ in 0..COMPARISONS_MAX {
        if !call.app.deps.passwords.is_hash_of(&user.password, password).await? {
            break;
        }
        // The write has a place in the log even if it changes no field. The comparison holds only if the user
        // still has the same hash there.
        write(change, call, username, None).await?;
        let written = call.user(username.as_str())?.ok_or_else(ApiError::no_such_user)?;
        if written.password.verifier() == user.password.verifier() {
            upgrade_hash(call, &written, password).await;
            return Ok(());
        }
        user = written;
    }
    let hashed = hash(call, password.clone()).await?;
    write(change, call, username, Some(hashed.clone())).await?;
    remember(call, username.as_str(), &hashed, password);
    Ok(())
}

/// Writes the given fields. Without `password`, the stored hash stays.
async fn write(
    change: &ChangeUser,
    call: &Call,
    username: &Username,
    password: Option<PasswordHash>,
) -> Result<(), ApiError> {
    let fields = given_fields(change, if password.is_some() { "password" } else { "same_password" });
    let patch = UserPatch {
        password,
        userid: change.userid.as_deref().map(|id| userid("userid", id)).transpose()?,
        superuser: change.superuser,
        admin: change.admin,
        disabled: change.disabled,
    };
    let command = Command::Update { username: username.clone(), patch };
    let command = if keeps_sessions(change) { command.keeping_sessions() } else { command };
    call.change("user_changed", fields, command).await.map(drop)
}

/// The names of the given fields, for the audit line.
fn given_fields(change: &ChangeUser, password_name: &str) -> String {
    let given = [
        (password_name, change.password.is_some()),
        ("userid", change.userid.is_some()),
        ("superuser", change.superuser.is_some()),
        ("admin", change.admin.is_some()),
        ("disabled", change.disabled.is_some()),
        ("keep_sessions", keeps_sessions(change)),
    ];
    given.iter().filter(|(_, given)| *given).map(|(name, _)| *name).collect::<Vec<_>>().join(",")
}

/// A user as the API shows it.
pub(super) fn view(call: &Call, user: &User) -> UserView {
    UserView::new(user, is_banned(call, user.userid.as_str()))
}

pub(super) fn is_banned(call: &Call, userid: &str) -> bool {
    call.userids().is_ok_and(|userids| userids.is_banned(userid))
}

pub(crate) fn required_username(object: &mut Object) -> Result<Username, ApiError> {
    username(&object.path_of("username"), &object.required_string("username")?)
}

pub(crate) fn required_userid(object: &mut Object) -> Result<UserId, ApiError> {
    userid(&object.path_of("userid"), &object.required_string("userid")?)
}

fn username(field: &str, name: &str) -> Result<Username, ApiError> {
    Username::new(name).map_err(|fault| ApiError::invalid(field.into(), &fault.to_string()))
}

fn userid(field: &str, id: &str) -> Result<UserId, ApiError> {
    UserId::new(id).map_err(|fault| ApiError::invalid(field.into(), &fault.to_string()))
}

fn password(object: &mut Object) -> Result<Option<Secret>, ApiError> {
    let Some(password) = object.string("password")?.map(Secret::new) else { return Ok(None) };
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        let error = format!("`password` must have 1 to {PASSWORD_BYTES_MAX} bytes, has {}", password.len());
        return Err(ApiError::field("password", error));
    }
    Ok(Some(password))
}

async fn hash(call: &Call, password: Secret) -> Result<PasswordHash, ApiError> {
    Ok(call.app.deps.passwords.hash(password).await?)
}

/// Replaces a weak hash of a password that was set again. That ends no session.
async fn upgrade_hash(call: &Call, user: &User, password: &Secret) {
    let Ok(Some(hash)) = call.app.deps.passwords.upgraded(&user.password, password).await else { return };
    let rehash = Command::Rehash { username: user.username.clone(), expected: user.revision, password: hash.clone() };
    // After a failure, the user's next login upgrades the hash.
    if call.app.deps.directory.execute(rehash).await.is_ok() {
        remember(call, user.username.as_str(), &hash, password);
    }
}

/// Spares the user's first login its hash, unless another change has replaced the password already.
fn remember(call: &Call, username: &str, hash: &PasswordHash, password: &Secret) {
    if let Ok(Some(user)) = call.user(username)
        && user.password.verifier() == hash.verifier()
    {
        call.app.deps.passwords.remember(&user, password);
    }
}

/// Create a user
///
/// The user can log in on every reachable node by the time the answer is sent. 409 if the username exists, 503 with
/// Retry-After if this node takes no changes now; in both cases nothing was changed.
///
/// The flags `superuser` and `admin`, and the name or userid of a privileged user, need the scope `admin`.
#[endpoint(
    operation_id = "create_user", tags("users"),
    request_body = CreateUser,
    responses((status_code = 201, description = "created; `Location` has the user's path", body = UserView))
)]
pub(crate) async fn create_user(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let config = &call.app.config;
    let new = read_new_user(read_object(req, config.body_bytes_max, config.request_timeout).await?.object()?)?;
    let exists = || ApiError::from(ciqadamq_core::ExecuteError::Rejected(ciqadamq_core::Rejection::Exists));
    // Check early, so that a repeated creation costs no hash. The directory checks again when it executes the command.
    if call.user(&new.username)?.is_some() && call.latest(&new.username).await?.is_some() {
        return Err(exists());
    }
    let view = UserView {
        username: new.username.clone(),
        userid: new.userid.clone(),
        superuser: new.superuser,
        admin: new.admin,
        disabled: false,
        banned: is_banned(call, &new.userid),
    };
    let hashed = hash(call, new.password.clone()).await?;
    let command = Command::Create {
        username: username("username", &new.username)?,
        userid: userid("userid", &new.userid)?,
        password: hashed.clone(),
        superuser: new.superuser,
        admin: new.admin,
    };
    call.change("user_created", String::new(), command).await?;
    remember(call, &view.username, &hashed, &new.password);
    let location = format!("/api/v1/users/{}", utf8_percent_encode(&view.username, SEGMENT));
    Ok(Reply::json(&view)?.with_status(StatusCode::CREATED).with_location(location))
}

/// List users
///
/// Sorted by username, bytewise. Without `limit` all users are sent, page by page, so a user that is made or deleted
/// meanwhile may or may not be among them; a body that breaks off is an error. With `limit` there is `next` while
/// there are more: give it as `after`, percent-encoded.
#[endpoint(
    operation_id = "list_users", tags("users"),
    parameters(
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size, 1-1000"),
        ("after" = Option<String>, Query, description = "only usernames that sort after this one"),
        ("prefix" = Option<String>, Query, description = "only usernames that start with this; `limit` then defaults to 500"),
        ("userid" = Option<String>, Query, description = "only users with this userid"),
    ),
    responses((status_code = 200, description = "users", body = UserList))
)]
pub(crate) async fn list_users(req: &mut Request, depot: &mut Depot) -> Answer {
    listing::users(Call::of(depot)?, req).await
}

/// Read a user
#[endpoint(
    operation_id = "read_user", tags("users"),
    parameters(("username" = String, Path, description = "percent-encoded")),
    responses((status_code = 200, description = "the user", body = UserDetails))
)]
pub(crate) async fn read_user(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let user = call.user(&call.parameter)?.ok_or_else(ApiError::no_such_user)?;
    Reply::json(&UserDetails { user: view(call, &user), permissions: user.password.profile().map(Into::into) })
}

/// Change a user
///
/// A new password, another userid, a flag taken away or `disabled` ends all sessions of the user, offline ones with
/// their queues. A flag that is granted reaches open connections. A value that the user already has ends nothing, and
/// neither does its current password. To end the sessions, disable the user and enable it again.
///
/// With `keep_sessions`, a new password closes the connections and keeps the persistent sessions. That is refused with
/// 409 while the cluster is at cluster version 1. A node that does not know the version yet responds with 503.
/// It is the default if one of the user's sessions is the backend's input queue.
///
/// A privileged user or its userid, a granted flag and the password of a RabbitMQ user need the scope `admin`.
#[endpoint(
    operation_id = "change_user", tags("users"),
    parameters(("username" = String, Path, description = "percent-encoded")),
    request_body = ChangeUser,
    responses((status_code = 200, description = "changed", body = UserView))
)]
pub(crate) async fn change_user(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let config = &call.app.config;
    let mut change = read_change(read_object(req, config.body_bytes_max, config.request_timeout).await?.object()?)?;
    let user = match call.user(&call.parameter)? {
        None => call.latest(&call.parameter).await?,
        known => known,
    };
    let user = user.ok_or_else(ApiError::no_such_user)?;
    // The change is checked again. This check keeps a refused token from comparing passwords.
    call.check_user(&user, change.password.is_some())?;
    if keeps_sessions(&change) {
        check_keeping(&change, call, &user)?;
    } else if keeps_by_default(&change, call, &user).await? {
        change.keep_sessions = Some(true);
    }
    apply(&change, call, &user.username).await?;
    // If the user was deleted in between, report that.
    let user = call.user(user.username.as_str())?.ok_or_else(ApiError::no_such_user)?;
    Reply::json(&view(call, &user))
}

/// Delete a user
///
/// Ends all sessions of the user on all nodes, offline ones with their queues; no Will is sent.
///
/// A privileged user, or one that shares its userid, needs the scope `admin`.
#[endpoint(
    operation_id = "delete_user", tags("users"),
    parameters(("username" = String, Path, description = "percent-encoded")),
    responses((status_code = 204, description = "deleted"))
)]
pub(crate) async fn delete_user(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    // An invalid name cannot belong to a user.
    let username = Username::new(&call.parameter).map_err(|_| ApiError::no_such_user())?;
    call.change("user_deleted", String::new(), Command::Delete { username }).await?;
    Ok(Reply::no_content())
}
