//! Users, their permissions and their failed logins.

use ciqadamq_core::{PasswordHash, Profile, Secret, User, UserId, Username};
use salvo::oapi::ToSchema;
use serde::ser::Error as _;
use serde::{Deserialize, Serialize, Serializer};

/// A user as the API shows it: everything but the password.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = UserView))]
pub struct UserView {
    /// login name
    pub username: String,
    /// the person
    pub userid: String,
    /// the ACL does not apply
    pub superuser: bool,
    /// may also subscribe the admin prefixes
    pub admin: bool,
    /// kept, but may not log in
    pub disabled: bool,
    /// its userid is banned, so it may not log in; left out if false
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub banned: bool,
}

/// A user with its own permissions.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = UserDetails))]
pub struct UserDetails {
    #[serde(flatten)]
    pub user: UserView,
    /// only for a user that was imported from RabbitMQ
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = ImportedPermissions, required = false))]
    pub permissions: Option<ImportedPermissions>,
}

/// The regexes of a user that was imported from RabbitMQ. They replace the configured ACL.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportedPermissions))]
pub struct ImportedPermissions {
    pub vhost: String,
    /// queues that it may create; null if it may not connect
    #[salvo(schema(required))]
    pub configure: Option<String>,
    /// exchanges and queues that it may write to
    #[salvo(schema(required))]
    pub write: Option<String>,
    /// exchanges and queues that it may read from
    #[salvo(schema(required))]
    pub read: Option<String>,
    /// topics that it may publish to; null if it has no topic permissions
    #[salvo(schema(required))]
    pub topic_write: Option<String>,
    /// filters that it may subscribe to
    #[salvo(schema(required))]
    pub topic_read: Option<String>,
    /// whether it may use every topic while it has no topic permissions
    pub unrestricted: bool,
}

/// Users.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = UserList))]
pub struct UserList {
    /// sorted by username
    pub users: Vec<UserView>,
    /// give this as `after` for the rest; only with `limit`, and only if there is more
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

/// A user to make.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = CreateUser))]
pub struct CreateUser {
    /// login name: 1-128 printable ASCII characters, no spaces, none of `/ \ % ? #`, not `.` or `..`
    #[salvo(schema(min_length = 1, max_length = 128))]
    pub username: String,
    /// the application's user id: 1-64 of `A-Za-z0-9_-`
    #[salvo(schema(min_length = 1, max_length = 64))]
    pub userid: String,
    /// 1-512 bytes of UTF-8
    #[serde(serialize_with = "reveal")]
    #[salvo(schema(value_type = String, format = Password, min_length = 1, max_length = 512))]
    pub password: Secret,
    /// the ACL does not apply; false when left out
    #[salvo(schema(required = false))]
    pub superuser: bool,
    /// may also subscribe the admin prefixes; false when left out
    #[salvo(schema(required = false))]
    pub admin: bool,
}

/// What to change of a user; what is left out stays.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ChangeUser))]
pub struct ChangeUser {
    /// 1-512 bytes of UTF-8
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "reveal_given")]
    #[salvo(schema(value_type = String, format = Password, min_length = 1, max_length = 512))]
    pub password: Option<Secret>,
    /// the application's user id: 1-64 of `A-Za-z0-9_-`
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, min_length = 1, max_length = 64))]
    pub userid: Option<String>,
    /// the ACL does not apply
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = bool))]
    pub superuser: Option<bool>,
    /// may also subscribe the admin prefixes
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = bool))]
    pub admin: Option<bool>,
    /// kept, but may not log in
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = bool))]
    pub disabled: Option<bool>,
    /// with `password`: persistent sessions keep their subscriptions and queues for a login with the new password;
    /// by default only if one of them is the backend's input queue
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = bool))]
    pub keep_sessions: Option<bool>,
}

/// A user with its password hash.
#[derive(Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = FullUser))]
pub struct FullUser {
    /// login name
    #[salvo(schema(value_type = String))]
    pub username: Username,
    /// the person
    #[salvo(schema(value_type = String))]
    pub userid: UserId,
    /// PHC string
    #[salvo(schema(value_type = String))]
    pub password_hash: PasswordHash,
    /// the ACL does not apply; false when left out
    #[salvo(schema(required = false))]
    pub superuser: bool,
    /// may also subscribe the admin prefixes; false when left out
    #[salvo(schema(required = false))]
    pub admin: bool,
    /// kept, but may not log in; false when left out
    #[salvo(schema(required = false))]
    pub disabled: bool,
}

/// All users with their password hashes.
#[derive(Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = FullUserList))]
pub struct FullUserList {
    /// sorted by username
    pub users: Vec<FullUser>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = FailedLogin))]
pub struct FailedLogin {
    /// Unix time of the latest attempt, in milliseconds
    pub at: i64,
    /// the first 128 bytes of the client id
    pub clientid: String,
    /// the IP address of the latest attempt
    #[salvo(schema(required))]
    pub address: Option<String>,
    pub reason: String,
    /// attempts with this client id and reason
    pub count: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = FailedLoginList))]
pub struct FailedLoginList {
    /// the last 10 different ones, newest first
    pub failed_logins: Vec<FailedLogin>,
    /// nodes whose records are missing from this response
    pub unreachable_nodes: Vec<u64>,
}

impl UserView {
    pub fn new(user: &User, is_banned: bool) -> Self {
        Self {
            username: user.username.to_string(),
            userid: user.userid.to_string(),
            superuser: user.superuser,
            admin: user.admin,
            disabled: user.disabled,
            banned: is_banned,
        }
    }
}

impl From<&User> for FullUser {
    fn from(user: &User) -> Self {
        Self {
            username: user.username.clone(),
            userid: user.userid.clone(),
            password_hash: user.password.portable(),
            superuser: user.superuser,
            admin: user.admin,
            disabled: user.disabled,
        }
    }
}

impl From<Profile> for ImportedPermissions {
    fn from(profile: Profile) -> Self {
        let resources = profile.resources.as_ref();
        let topics = profile.mqtt_topics();
        Self {
            vhost: profile.vhost.clone(),
            configure: resources.map(|resources| resources.configure.clone()),
            write: resources.map(|resources| resources.write.clone()),
            read: resources.map(|resources| resources.read.clone()),
            topic_write: topics.map(|topics| topics.write.clone()),
            topic_read: topics.map(|topics| topics.read.clone()),
            unrestricted: profile.unrestricted,
        }
    }
}

impl From<ciqadamq_core::FailedLogin> for FailedLogin {
    fn from(login: ciqadamq_core::FailedLogin) -> Self {
        let ciqadamq_core::FailedLogin { at, client_id, address, reason, count, .. } = login;
        Self { at, clientid: client_id, address, reason, count }
    }
}

fn reveal<S: Serializer>(password: &Secret, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(str::from_utf8(password.expose()).map_err(S::Error::custom)?)
}

fn reveal_given<S: Serializer>(password: &Option<Secret>, serializer: S) -> Result<S::Ok, S::Error> {
    match password {
        Some(password) => reveal(password, serializer),
        None => serializer.serialize_none(),
    }
}
