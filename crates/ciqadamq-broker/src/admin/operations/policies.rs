//! The policies of queues and exchanges, as administrators see and change them.

use async_trait::async_trait;
use ciqadamq_core::{ExchangeName, POLICIES_MAX, PolicyName, QueueError, QueuePolicies, QueuePolicy};
use ciqadamq_session_state::{Operation, Refusal, Reply};

use crate::admin::connections::Connections;
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::front::topology::queue_changes::unavailable;
use crate::replica::Replica;

#[async_trait]
impl QueuePolicies for Connections {
    fn list_policies(&self) -> Vec<(PolicyName, QueuePolicy)> {
        let replica = self.sessions().replica();
        replica.read(|state| state.queue_policies().map(|(name, policy)| (name.clone(), policy.clone())).collect())
    }

    fn policy(&self, name: &PolicyName) -> Option<QueuePolicy> {
        let replica = self.sessions().replica();
        replica.read(|state| state.queue_policies().find(|(own, _)| *own == name).map(|(_, policy)| policy.clone()))
    }

    fn policy_of_exchange(&self, name: &ExchangeName) -> Option<Box<str>> {
        self.sessions().replica().read(|state| state.policy_of_exchange(name).map(Into::into))
    }

    async fn change_policy(&self, name: PolicyName, policy: Option<QueuePolicy>) -> Result<bool, QueueError> {
        let replica = self.started().map_err(unavailable)?.replica();
        change(replica, Operation::SetPolicy(name, policy.map(Box::new))).await.map_err(|failure| match failure {
            Failure::Refused(Refusal::TooManyPolicies) => {
                QueueError::Invalid(format!("a cluster may have {POLICIES_MAX} policies"))
            }
            // Report this as invalid and not as unavailable, because a retry does not help.
            Failure::OldVersion(_) => QueueError::Invalid(failure.to_string()),
            _ => unavailable(failure),
        })
    }

    async fn await_policies(&self) -> Result<(), QueueError> {
        let replica = self.started().map_err(unavailable)?.replica();
        if !replica.until(COMMIT_WAIT, || !replica.read(|state| state.is_applying_policies())).await {
            return Err(unavailable(Failure::TimedOut));
        }
        replica.reach_everywhere(replica.read(|state| state.applied())).await.map_err(unavailable)
    }
}

async fn change(replica: &Replica, operation: Operation) -> Result<bool, Failure> {
    replica.hold().await;

    let committed = replica.operate(operation).await?.done().await?;
    committed.durable()?;
    Ok(committed.reply == Reply::Existed(true))
}
