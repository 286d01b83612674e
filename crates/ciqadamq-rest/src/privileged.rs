//! Keeps a token without the scope `admin` away from the users whose rights go beyond their own topics.
//!
//! The user log has no conditional change, so an operator can promote a user between the check and the change. A
//! checked change therefore also clears both flags, and [`Call::undo_takeover`] covers RabbitMQ permissions.

use ciqadamq_core::{
    AUDIT, ApiScope, Command, PasswordHash, Permissions, User, UserId, UserPatch, UserQuery, Username,
};

use crate::app::Call;
use crate::error::ApiError;

/// The number of a userid's users that are read at once.
const PAGE: usize = 1000;

impl Call {
    /// Refuses a command that the token may not make, and returns the one to execute.
    pub(crate) async fn confine(&self, mut command: Command) -> Result<Command, ApiError> {
        if self.bearer.has(ApiScope::Admin) {
            return Ok(command);
        }
        let values = command.new_values();
        if values.superuser == Some(true) || values.admin == Some(true) {
            return Err(self.needs_admin("granting the flags `superuser` and `admin`"));
        }
        self.app.deps.directory.up_to_date().await?;
        let name = command.username().clone();
        match &mut command {
            Command::Create { userid, .. } => {
                self.check_name(&name)?;
                self.check_owners(userid)?;
            }
            Command::Update { patch, .. } => {
                self.check_existing(&name, patch.password.is_some())?;
                if let Some(userid) = &patch.userid {
                    self.check_owners(userid)?;
                }
                patch.superuser = Some(false);
                patch.admin = Some(false);
            }
            Command::Delete { .. } => self.check_existing(&name, false)?,
            Command::Put { .. } | Command::Rehash { .. } => return Err(self.needs_admin("replacing a user")),
        }
        Ok(command)
    }

    /// Refuses a change of this user, as this node knows it, if the token may not make it.
    pub(crate) fn check_user(&self, user: &User, sets_password: bool) -> Result<(), ApiError> {
        if self.bearer.has(ApiScope::Admin) {
            return Ok(());
        }
        let name = &user.username;
        if let Some(kind) = privilege(user, &self.trusted_names()) {
            return Err(self.needs_admin(&format!("changing `{name}`, who is {kind}")));
        }
        if sets_password && user.password.profile_bytes() > 0 {
            return Err(self.needs_admin(&format!("setting the password of `{name}`, who has RabbitMQ permissions")));
        }
        self.check_owners(&user.userid)
    }

    /// Refuses a logout, a ban or an erasure of this userid, if the token may not make it.
    pub(crate) async fn check_userid(&self, userid: &UserId) -> Result<(), ApiError> {
        if self.bearer.has(ApiScope::Admin) {
            return Ok(());
        }
        self.app.deps.directory.up_to_date().await?;
        self.check_owners(userid)
    }

    /// The filters within which an erasure keeps the Retained Messages of other publishers.
    ///
    /// Any second level of a topic can pass for a userid, so only a pattern shows that the topics are a person's.
    pub(crate) fn spared_by_erasure(&self) -> Vec<String> {
        if self.bearer.has(ApiScope::Admin) || self.bearer.userid_pattern().is_some() {
            return self.app.deps.rules.shared_filters();
        }
        vec!["#".into()]
    }

    /// Locks the password that this call has just set, if the user got RabbitMQ permissions after the check.
    pub(crate) async fn undo_takeover(&self, name: &Username, password: &PasswordHash) -> Result<(), ApiError> {
        let is_taken =
            |user: &User| user.password.profile_bytes() > 0 && user.password.verifier() == password.verifier();
        if self.bearer.has(ApiScope::Admin) || !self.user(name.as_str())?.is_some_and(|user| is_taken(&user)) {
            return Ok(());
        }
        let patch = UserPatch { password: Some(PasswordHash(PasswordHash::LOCKED.into())), ..UserPatch::default() };
        let applied = self.app.deps.directory.execute(Command::Update { username: name.clone(), patch }).await?;
        tracing::warn!(
            target: AUDIT, event = "user_changed", username = %name, detail = "password_locked",
            revision = %applied.revision, by = self.by, peer = self.peer(), "user changed"
        );
        let action =
            format!("setting the password of `{name}`, who has just got RabbitMQ permissions and is now locked");
        Err(self.needs_admin(&action))
    }

    fn check_existing(&self, name: &Username, sets_password: bool) -> Result<(), ApiError> {
        // A missing user must end the request here, or the command could meet a superuser that is created meanwhile.
        let user = self.user(name.as_str())?.ok_or_else(ApiError::no_such_user)?;
        self.check_user(&user, sets_password)
    }

    fn check_name(&self, name: &Username) -> Result<(), ApiError> {
        if is_listed(name.as_str(), &self.trusted_names()) {
            return Err(self.needs_admin(&format!("creating `{name}`, who is {TRUSTED}")));
        }
        Ok(())
    }

    /// The logins of one userid read the same topics and can take over each other's sessions.
    fn check_owners(&self, userid: &UserId) -> Result<(), ApiError> {
        self.require_userid(userid)?;
        let refuse = |kind| self.needs_admin(&format!("using the userid `{userid}`, whose owner is {kind}"));
        let trusted = self.trusted_names();
        // An external login has no record, and its userid is usually its name.
        if is_listed(userid.as_str(), &trusted) {
            return Err(refuse(TRUSTED));
        }
        if self.userids().is_ok_and(|userids| userids.userid_status(userid.as_str()).has_trusted_session) {
            return Err(refuse("a superuser or trusted in one of its sessions"));
        }
        let mut query = UserQuery { userid: Some(userid.clone()), limit: PAGE, ..UserQuery::default() };
        loop {
            let page = self.app.deps.directory.list(&query)?;
            if let Some(kind) = page.users.iter().find_map(|user| privilege(user, &trusted)) {
                return Err(refuse(kind));
            }
            if page.next.is_none() {
                return Ok(());
            }
            query.after = page.next;
        }
    }

    fn trusted_names(&self) -> Vec<String> {
        self.app.deps.sessions.operations().map(|operations| operations.trusted_names()).unwrap_or_default()
    }

    fn needs_admin(&self, action: &str) -> ApiError {
        self.forbid(&[ApiScope::Admin], action)
    }
}

const TRUSTED: &str = "in limits.trusted_users";

/// Says what a user is, if it has more rights than an ordinary one.
fn privilege(user: &User, trusted: &[String]) -> Option<&'static str> {
    if user.superuser {
        return Some("a superuser");
    }
    if user.admin {
        return Some("an admin");
    }
    if is_listed(user.username.as_str(), trusted) {
        return Some(TRUSTED);
    }
    let permissions = Permissions::of(user)?;
    if !permissions.profile().tags.is_empty() {
        return Some("a RabbitMQ user with tags");
    }
    permissions.may_declare_queues().then_some("a RabbitMQ user that may declare queues")
}

/// A trusted name may have RabbitMQ's form `VHOST:NAME`, which logs in as the user `NAME`.
fn is_listed(name: &str, trusted: &[String]) -> bool {
    trusted.iter().any(|entry| entry == name || entry.rsplit_once(':').is_some_and(|(_, user)| user == name))
}
