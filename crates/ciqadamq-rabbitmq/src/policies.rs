//! The one path by which the import and the management API change policies.

mod adaptation;
mod entries;
mod keys;

use ciqadamq_api::json::Json;
use ciqadamq_core::{AUDIT, ExchangeName, PolicyName, QueueError, QueuePolicies, QueuePolicy, SessionControl};
use tracing::info;

pub(crate) use self::entries::{
    OPERATOR_COMPONENT, PolicyEntry, Reading, policy_body, policy_fields, read_policies, read_policy,
};
pub(crate) use self::keys::definition_json;
use crate::accounts::{Effect, Order};
use crate::fields::Fields;
use crate::plugin::App;

fn policies_of(sessions: &dyn SessionControl) -> Option<&dyn QueuePolicies> {
    Some(sessions.operations()?.queues().policies())
}

impl App {
    /// The policies of one kind, sorted by name.
    pub(crate) fn policies(&self, is_operator: bool) -> Vec<(Box<str>, QueuePolicy)> {
        let all = policies_of(&*self.deps.sessions).map(|all| all.list_policies()).unwrap_or_default();
        all.into_iter().filter(|(id, _)| id.is_operator == is_operator).map(|(id, policy)| (id.name, policy)).collect()
    }

    pub(crate) fn policy(&self, id: &PolicyName) -> Option<QueuePolicy> {
        policies_of(&*self.deps.sessions)?.policy(id)
    }

    pub(crate) fn policy_of_exchange(&self, name: &ExchangeName) -> Option<Box<str>> {
        policies_of(&*self.deps.sessions)?.policy_of_exchange(name)
    }

    /// Stores an imported policy. As in RabbitMQ, it replaces an existing policy of the same name.
    pub(crate) async fn merge_policy(&self, order: Order<'_>, entry: &PolicyEntry) -> Result<Effect, QueueError> {
        let id = PolicyName { is_operator: entry.is_operator, name: entry.name.as_str().into() };
        let reading = read_policy(&id, Fields::new(Json::NULL), &entry.body);
        let policy = reading.map_err(|error| QueueError::Invalid(error.to_string()))?.policy;
        let effect = match self.policy(&id) {
            Some(existing) if existing == policy => return Ok(Effect::Unchanged),
            Some(_) => Effect::Updated,
            None => Effect::Created,
        };
        if !order.dry_run {
            self.change_policy(order, id, Some(policy)).await?;
        }
        Ok(effect)
    }

    /// Waits until the changed policies apply to all queues on all nodes.
    pub(crate) async fn await_policies(&self, order: Order<'_>) -> Result<(), QueueError> {
        match policies_of(&*self.deps.sessions) {
            Some(policies) if !order.dry_run => policies.await_policies().await,
            _ => Ok(()),
        }
    }

    /// Sets or deletes a policy, and returns whether it existed. [`Self::await_policies`] waits for its effect.
    ///
    /// Runs as a task, so that a caller who disconnects cannot separate a change from its audit event.
    pub(crate) async fn change_policy(
        &self,
        order: Order<'_>,
        id: PolicyName,
        policy: Option<QueuePolicy>,
    ) -> Result<bool, QueueError> {
        let action = if policy.is_some() { "set" } else { "delete" };
        let sessions = self.deps.sessions.clone();
        let by = order.by.to_owned();
        let peer = order.peer.map(tracing::field::display);
        let task = tokio::spawn(async move {
            let policies = policies_of(&*sessions).ok_or(QueueError::Unsupported("policies"))?;
            let outcome = policies.change_policy(id.clone(), policy).await;
            // Log a change with an unknown result too, because it may still take effect.
            if matches!(outcome, Ok(_) | Err(QueueError::Unavailable(_))) {
                let PolicyName { is_operator: operator, name } = id;
                info!(target: AUDIT, event = "policy_changed", policy = &*name, operator, action, by, peer, "policy changed");
            }
            outcome
        });
        task.await.map_err(|error| QueueError::Unavailable(error.to_string()))?
    }
}
