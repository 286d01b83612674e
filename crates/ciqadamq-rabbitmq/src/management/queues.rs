//! `/api/queues`, under the caller's permissions. MQTT sessions are not listed as queues.

use ciqadamq_core::{
    Permissions, QUEUE_NAME_BYTES_MAX, QueueError, QueueRequest, QueueStatus, ResourceAccess, Ruling, Subject, excerpt,
};
use serde_json::{Value, json};

use super::publish::UNFILLED_CLIENT_ID;
use super::reply::{Reply, Response};
use super::{Call, Role, node};
use crate::fields::Fields;
use crate::policies::definition_json;
use crate::queues::{arguments, read_declaration, reserved_name};

impl Call {
    /// Whether the caller may see queues, bindings and exchanges.
    pub(super) fn sees_queues(&self) -> bool {
        self.profile.resources.is_some() || Role::of(&self.profile) >= Some(Role::Monitoring)
    }

    /// Like [`Self::in_vhost`], for a caller who [sees queues](Self::sees_queues).
    pub(super) fn viewing(&self, vhost: &str) -> Result<&Self, Reply> {
        self.in_vhost(vhost)?;
        if self.sees_queues() { Ok(self) } else { Err(Reply::refused("User not authorised to access virtual host")) }
    }

    /// The results of `select` for the queues that the caller may see.
    pub(super) async fn visible_queues<T>(&self, select: impl FnMut(QueueStatus) -> Option<T>) -> Vec<T> {
        if self.sees_queues() { self.app.select_queues(select).await } else { Vec::new() }
    }

    pub(super) fn find_queue(&self, name: &str) -> Result<QueueStatus, Reply> {
        self.app.queue(name).ok_or_else(Reply::not_found)
    }

    /// Refuses a caller whose permissions an authentication service has replaced. This API does not ask the service.
    pub(super) fn require_stored_permissions(&self) -> Result<(), Reply> {
        if self.app.listener.node.auth_backends.is_some_and(|backends| backends.delegates_permissions(&self.user)) {
            return Err(Reply::refused(
                "Access refused: the HTTP service decides this user's permissions; use a superuser",
            ));
        }
        Ok(())
    }

    /// Checks the caller's permission to use `resource`. A superuser always passes. Another caller is refused if
    /// `judge` returns a ruling that does not allow the use.
    pub(super) fn require(
        &self,
        resource: &str,
        judge: impl Fn(&Permissions) -> Option<Ruling<'_>>,
    ) -> Result<(), Reply> {
        if self.user.superuser {
            return Ok(());
        }
        self.require_stored_permissions()?;
        let permissions = self.user.permissions().ok_or_else(|| Reply::refused("Access refused"))?;
        let Some(ruling) = judge(&permissions).filter(|ruling| !ruling.allowed) else { return Ok(()) };
        Err(Reply::refused(format!("Access refused to '{}': {ruling}", excerpt(resource))))
    }

    pub(super) async fn list_queues(&self) -> Response {
        let names = self.visible_queues(|queue| Some((queue.name, ()))).await;
        self.list(names, |call, name, ()| Some(call.describe_queue(&call.app.queue(name)?))).await
    }

    pub(super) fn get_queue(&self, name: &str) -> Response {
        self.show(self.describe_queue(&self.find_queue(name)?))
    }

    pub(super) async fn put_queue(&self, name: &str) -> Response {
        self.require(name, |own| Some(own.resource(ResourceAccess::Configure, name)))?;
        if name.is_empty() || name.len() > QUEUE_NAME_BYTES_MAX {
            return Err(Reply::bad_request(format!("a queue's name has 1 to {QUEUE_NAME_BYTES_MAX} bytes")));
        }
        if let Some(prefix) = reserved_name(name) {
            return Err(Reply::bad_request(format!("queue names that start with '{prefix}' are reserved")));
        }
        let text = self.text()?;
        let body = Fields::parse(&text)?;
        let mut declaration = read_declaration(body)?.map_err(QueueError::Unsupported)?;
        if declaration.event_key().is_some() && !self.user.superuser {
            return Err(Reply::refused("Access refused: only superusers may use the keys of events"));
        }
        let existing = self.app.queue(name).map(|queue| queue.settings);
        let has_type = !body.get("type").is_null() || !body.get("arguments").get("x-queue-type").is_null();
        if self.app.listener.node.has_quorum_default && !has_type {
            declaration.settings.default_to_quorum(existing.as_ref());
        }
        self.change_queue(name, declaration.into_request()).await?;
        Reply::stored(existing.is_none())
    }

    pub(super) async fn delete_queue(&self, name: &str) -> Response {
        self.require(name, |own| Some(own.resource(ResourceAccess::Configure, name)))?;
        self.find_queue(name)?;
        let request = QueueRequest::Delete { if_unused: self.is_set("if-unused"), if_empty: self.is_set("if-empty") };
        self.app.change_queue(self.order(), name, request).await?;
        Reply::done()
    }

    pub(super) async fn purge_queue(&self, name: &str) -> Response {
        self.change_queue(name, QueueRequest::Purge).await?;
        Reply::done()
    }

    pub(super) async fn change_queue(&self, name: &str, request: QueueRequest) -> Result<(), Reply> {
        let subject = Subject::of(&self.user, UNFILLED_CLIENT_ID);
        self.require(name, |own| own.queue_request(&subject, name, &request))?;
        Ok(self.app.change_queue_for(Some(self.user.username.to_string()), self.order(), name, request).await?)
    }

    /// Every node has every queue, so `node` is the one that answers.
    fn describe_queue(&self, queue: &QueueStatus) -> Value {
        let settings = &queue.settings;
        let mut row = json!({
            "name": queue.name,
            "vhost": self.profile.vhost,
            "type": settings.kind(),
            "durable": settings.is_durable,
            "auto_delete": settings.is_auto_delete,
            "exclusive": settings.is_exclusive,
            "arguments": arguments(&queue.declaration()),
            "node": node::name(self.app.scx.node.id()),
            "state": "running",
            "policy": queue.policies.policy,
            "operator_policy": queue.policies.operator_policy,
            "effective_policy_definition": definition_json(&queue.policies.definition),
            "consumers": queue.consumers,
            "messages_dlx": queue.held,
            "message_bytes_ready": queue.ready_bytes,
        });
        self.app.rates.describe(queue, &mut row);
        row
    }
}
