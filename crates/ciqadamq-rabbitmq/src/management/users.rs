//! `/api/users` and `/api/user-limits`.

use ciqadamq_api::json::Json;
use ciqadamq_core::{PasswordHash, Profile, ResourcePermissions, User};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::Call;
use super::reply::{Reply, Response};
use crate::accounts::{CONCURRENT_CHANGES, Effect};
use crate::fields::Fields;
use crate::password::{SHA256, WITHHELD, WITHHELD_HASH, read_password};

/// As in RabbitMQ, `password_hash` is empty for a user without a password.
pub(super) fn describe(user: &User) -> Value {
    let Profile { tags, limits, .. } = user.password.profile().unwrap_or_default();
    let hash = if user.password.verifier() == PasswordHash::LOCKED { "" } else { WITHHELD_HASH };
    json!({"name": user.username, "password_hash": hash, "hashing_algorithm": WITHHELD, "tags": tags, "limits": limits})
}

pub(super) fn required_tags(user: Fields<'_>) -> Result<Vec<String>, Reply> {
    user.tags()?.ok_or_else(|| Reply::bad_request("tags_not_present"))
}

impl Call {
    pub(super) async fn list_users(&self, is_wanted: fn(&User) -> bool) -> Response {
        let users = self
            .app
            .accounts
            .select(None, usize::MAX, |user| is_wanted(user).then(|| (user.username.to_string(), user.clone())));
        self.list(users.await?, |_, _, user| Some(describe(user))).await
    }

    /// As in RabbitMQ, a body without a password erases the password.
    pub(super) async fn put_user(&self, name: &str) -> Response {
        let text = self.text()?;
        let user = Fields::parse(&text)?;
        let (tags, limits, password) = (required_tags(user)?, user.limits()?, read_password(user, SHA256)?);
        let is_new = self.app.deps.directory.get(name)?.is_none();
        let resources = if is_new { self.inline_permissions(user.get("permissions"))? } else { None };
        let edit = |profile: &mut Profile| {
            profile.resources = profile.resources.take().or_else(|| resources.clone());
            profile.tags.clone_from(&tags);
            profile.limits.extend(limits.clone().unwrap_or_default());
        };
        let changed = self.app.accounts.change(self.order(), name, Some(&password), edit).await?;
        Reply::stored(changed.effect == Effect::Created)
    }

    /// Reads `{"VHOST": {"configure": ...}}`. RabbitMQ applies it only to a new user.
    fn inline_permissions(&self, permissions: Json<'_>) -> Result<Option<ResourcePermissions>, Reply> {
        if permissions.is_null() {
            return Ok(None);
        }
        let no_object = || Reply::bad_request("permissions: must be an object with one entry for each vhost");
        if permissions.fields().ok_or_else(no_object)?.any(|(vhost, _)| vhost != self.profile.vhost) {
            return Err(Reply::bad_request("vhost_or_user_not_found"));
        }
        Ok(permissions.find(&self.profile.vhost).map(|row| Fields::new(row).resources(Fields::regex)).transpose()?)
    }

    pub(super) async fn delete_user(&self, name: &str) -> Response {
        Reply::deleted(self.app.accounts.delete(self.order(), name).await?)
    }

    pub(super) async fn delete_users(&self) -> Response {
        let text = self.text()?;
        let mut all = Fields::parse(&text)?.texts("users")?;
        while let names = Vec::from_iter(all.by_ref().take(CONCURRENT_CHANGES))
            && !names.is_empty()
        {
            try_join_all(names.iter().map(|name| self.app.accounts.delete(self.order(), name))).await?;
        }
        Reply::done()
    }

    pub(super) async fn put_limit(&self, name: &str, limit: &str) -> Response {
        if !matches!(limit, "max-connections" | "max-channels") {
            return Err(Reply::bad_request("the limit must be max-connections or max-channels"));
        }
        let value = self.read(|body| {
            let number = body.get("value").as_number().and_then(|number| number.as_i64());
            number.ok_or_else(|| body.error("value", "must be a whole number"))
        })?;
        self.app
            .accounts
            .change(self.order(), name, None, |profile| profile.limits.insert(limit.into(), value))
            .await?;
        Reply::done()
    }

    pub(super) async fn delete_limit(&self, name: &str, limit: &str) -> Response {
        self.app.accounts.change(self.order(), name, None, |profile| profile.limits.remove(limit)).await?;
        Reply::done()
    }
}
