//! `/api/permissions` and `/api/topic-permissions`.

use std::sync::Arc;

use ciqadamq_core::{Profile, ResourcePermissions, TopicPermissions, User, swap_mqtt_exchange};
use serde_json::{Value, json};

use super::Call;
use super::reply::{Reply, Response};
use crate::accounts::ChangeError;
use crate::fields::Fields;

/// A part of the profiles, which RabbitMQ shows as rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    Resources,
    Topics,
    Limits,
}

impl Table {
    pub(super) fn named(segment: &str) -> Result<Self, Reply> {
        match segment {
            "permissions" => Ok(Self::Resources),
            "topic-permissions" => Ok(Self::Topics),
            _ => Err(Reply::unsupported()),
        }
    }

    pub(super) fn rows(self, user: &User) -> Vec<Value> {
        let Profile { vhost, resources, topics, limits, .. } = user.password.profile().unwrap_or_default();
        let user = &user.username;
        let resource_row = |ResourcePermissions { configure, write, read }| {
            json!({
                "user": user, "vhost": vhost, "configure": configure, "write": write, "read": read,
            })
        };
        let topic_row = |TopicPermissions { exchange, write, read }: TopicPermissions| {
            json!({
                "user": user, "vhost": vhost, "exchange": swap_mqtt_exchange(&exchange), "write": write, "read": read,
            })
        };
        match self {
            Self::Resources => resources.into_iter().map(resource_row).collect(),
            Self::Topics => topics.into_iter().map(topic_row).collect(),
            Self::Limits if limits.is_empty() => Vec::new(),
            Self::Limits => vec![json!({"user": user, "value": limits})],
        }
    }
}

impl Call {
    /// All users but the native ones.
    pub(super) async fn rabbitmq_users(&self) -> Result<Vec<Arc<User>>, Reply> {
        Ok(self
            .app
            .accounts
            .select(None, usize::MAX, |user| (user.password.profile_bytes() > 0).then(|| user.clone()))
            .await?)
    }

    pub(super) async fn list_rows(&self, table: Table) -> Response {
        Reply::streamed(self.render(self.rabbitmq_users().await?, move |_, user| table.rows(&user))).await
    }

    pub(super) fn get_rows(&self, table: Table, name: &str) -> Response {
        match &table.rows(&*self.find_user(name)?)[..] {
            [] => Err(Reply::not_found()),
            [row] if table == Table::Resources => Reply::ok(row),
            rows => Reply::ok(&rows.into()),
        }
    }

    pub(super) async fn put_resources(&self, vhost: &str, name: &str) -> Response {
        let row = self.read(|body| body.resources(Fields::regex))?;
        self.put_row(vhost, name, |profile| profile.resources.replace(row.clone()).is_none()).await
    }

    pub(super) async fn put_topics(&self, vhost: &str, name: &str) -> Response {
        let row = self.read(|body| body.topics(Fields::regex))?;
        let edit = |profile: &mut Profile| {
            let is_first = profile.topics.is_empty();
            profile.set_topics(row.clone());
            is_first
        };
        self.put_row(vhost, name, edit).await
    }

    pub(super) async fn delete_resources(&self, name: &str) -> Response {
        let edit = |profile: &mut Profile| profile.resources.take().is_some();
        Reply::deleted(self.app.accounts.change(self.order(), name, None, edit).await?.value)
    }

    /// Deletes topic permissions. Without them, RabbitMQ allows a user every topic, but this broker allows none.
    pub(super) async fn delete_topics(&self, name: &str, exchange: Option<&str>) -> Response {
        let edit = |profile: &mut Profile| {
            profile
                .topics
                .extract_if(.., |row| exchange.is_none_or(|exchange| row.exchange == swap_mqtt_exchange(exchange)))
                .count()
                > 0
        };
        Reply::deleted(self.app.accounts.change(self.order(), name, None, edit).await?.value)
    }

    /// `edit` returns whether the row is new.
    async fn put_row(&self, vhost: &str, name: &str, edit: impl Fn(&mut Profile) -> bool) -> Response {
        let unknown = || Reply::bad_request("vhost_or_user_not_found");
        self.in_vhost(vhost).map_err(|_| unknown())?;
        match self.app.accounts.change(self.order(), name, None, edit).await {
            Err(ChangeError::NotFound) => Err(unknown()),
            changed => Reply::stored(changed?.value),
        }
    }
}
