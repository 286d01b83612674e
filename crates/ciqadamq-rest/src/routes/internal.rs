//! `/internal/*`: users with their password hashes, for migration and backup, in the shapes of ciqadamq 1.0.

use std::sync::Arc;

use ciqadamq_api::{FullUser, FullUserList};
use ciqadamq_core::{AUDIT, Command, PasswordHash, User, UserPatch, UserQuery, Username};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::{ToSchema, endpoint};

use super::listing;
use super::users::{is_banned, required_userid, required_username};
use crate::app::Call;
use crate::body::read_object;
use crate::error::ApiError;
use crate::json::Object;
use crate::query::Query;
use crate::reply::{Answer, Reply};

/// Users read at once.
const PAGE: usize = 500;

/// What to do.
#[derive(ToSchema)]
#[salvo(schema(name = ReplicateOp, rename_all = "snake_case"))]
#[allow(dead_code)] // describes the body in the OpenAPI document; `Replication` is what it is read into
pub(crate) enum ReplicateOp {
    /// make the user, or replace it; needs `user`
    Upsert,
    /// delete the user, if there is one; needs `username`
    Delete,
}

/// `{"op":"upsert","user":{...}}` or `{"op":"delete","username":"..."}`
#[derive(ToSchema)]
#[allow(dead_code)] // the same
#[salvo(schema(name = ReplicateRequest))]
pub(crate) struct ReplicateRequest {
    /// what to do
    op: ReplicateOp,
    /// the user to make or replace
    #[salvo(schema(value_type = FullUser, required = false))]
    user: Option<FullUser>,
    /// the user to delete
    #[salvo(schema(value_type = String, required = false))]
    username: Option<String>,
}

enum Replication {
    Upsert(FullUser),
    Delete(Username),
}

impl Replication {
    fn read(mut object: Object) -> Result<Self, ApiError> {
        let order = match object.required_string("op")?.as_str() {
            "upsert" => {
                let mut user = object.required_object("user")?;
                let full = FullUser {
                    username: required_username(&mut user)?,
                    userid: required_userid(&mut user)?,
                    password_hash: PasswordHash(user.required_string("password_hash")?),
                    superuser: user.boolean("superuser")?.unwrap_or_default(),
                    admin: user.boolean("admin")?.unwrap_or_default(),
                    disabled: user.boolean("disabled")?.unwrap_or_default(),
                };
                user.finish()?;
                Self::Upsert(full)
            }
            "delete" => Self::Delete(required_username(&mut object)?),
            _ => return Err(ApiError::field("op", "`op` must be `upsert` or `delete`")),
        };
        object.finish()?;
        Ok(order)
    }
}

/// All users with their password hashes
///
/// Streamed, sorted by username. Each record can be given to `POST /internal/replicate` as `user`. A user whose userid
/// is banned is listed as `disabled`, so that an import does not let it log in again.
#[endpoint(
    operation_id = "export_users", tags("internal"),
    parameters(("as_stored" = Option<bool>, Query, description = "export even if this node has not caught up with its cluster")),
    responses((status_code = 200, description = "all users", body = FullUserList))
)]
pub(crate) async fn export_users(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let as_stored = match query.take("as_stored").as_deref() {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(ApiError::field("as_stored", "`as_stored` must be true or false")),
    };
    if !as_stored {
        call.require_data()?;
    }
    let (by, peer) = (call.by, call.peer());
    tracing::info!(target: AUDIT, event = "users_exported", by, peer, "users with password hashes are being read");
    let query = UserQuery { limit: PAGE, as_stored, ..UserQuery::default() };
    listing::stream_all(call, query, exported).await
}

fn exported(call: &Call, user: &User) -> serde_json::Result<Vec<u8>> {
    let disabled = user.disabled || is_banned(call, user.userid.as_str());
    serde_json::to_vec(&FullUser { disabled, ..FullUser::from(user) })
}

/// Create, replace or delete a user with its password hash
///
/// A replaced user's sessions end. If it has this hash already, only another userid, a removed flag or `disabled`
/// ends them. Deleting a user that does not exist is a success: afterwards there is none.
#[endpoint(
    operation_id = "replicate", tags("internal"),
    request_body = ReplicateRequest,
    responses((status_code = 204, description = "done"))
)]
pub(crate) async fn replicate(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let config = &call.app.config;
    let order = Replication::read(read_object(req, config.body_bytes_max, config.request_timeout).await?.object()?)?;
    match order {
        Replication::Upsert(user) => {
            call.app.deps.passwords.check_phc(&user.password_hash.0).map_err(|reason| {
                ApiError::field("user.password_hash", format!("`user.password_hash` cannot be used: {reason}"))
            })?;
            upsert(call, user).await?;
        }
        Replication::Delete(username) => {
            match call.change("user_deleted", String::new(), Command::Delete { username }).await {
                Err(e) if e.status == StatusCode::NOT_FOUND => {}
                outcome => {
                    outcome?;
                }
            }
        }
    }
    Ok(Reply::no_content())
}

async fn upsert(call: &Call, user: FullUser) -> Result<(), ApiError> {
    let FullUser { username, userid, password_hash: password, superuser, admin, disabled } = user;
    let has_hash = |user: Option<Arc<User>>| {
        let Some(user) = user else { return false };
        user.password.profile() == password.profile() && call.app.deps.passwords.is_same_hash(&user.password, &password)
    };
    if has_hash(call.latest(username.as_str()).await?) {
        let patch = UserPatch {
            password: None,
            userid: Some(userid.clone()),
            superuser: Some(superuser),
            admin: Some(admin),
            disabled: Some(disabled),
        };
        match call.change("user_put", String::new(), Command::Update { username: username.clone(), patch }).await {
            Ok(_) if has_hash(call.user(username.as_str())?) => return Ok(()),
            Err(error) if error.status != StatusCode::NOT_FOUND => return Err(error),
            // Another request has replaced the hash or deleted the user meanwhile.
            _ => {}
        }
    }
    let command = Command::Put { username, userid, password, superuser, admin, disabled };
    call.change("user_put", String::new(), command).await.map(drop)
}
