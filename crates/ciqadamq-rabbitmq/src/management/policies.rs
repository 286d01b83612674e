//! `/api/policies` and `/api/operator-policies`.

use std::collections::BTreeSet;

use ciqadamq_core::{ExchangeName, PolicyName, PolicyValue, QueuePolicy};
use hyper::StatusCode;
use serde_json::Value;
use tracing::warn;

use super::reply::{Reply, Response};
use super::{Call, Role};
use crate::policies::{Reading, policy_body, policy_fields, read_policy};

impl Call {
    /// `path` holds the segments after the kind of policy.
    pub(super) async fn route_policies(&self, method: &str, is_operator: bool, path: &[&str]) -> Response {
        let id = |name: &str| PolicyName { is_operator, name: name.into() };
        match (method, path) {
            ("GET", []) => self.list_policies(is_operator).await,
            ("GET", [vhost]) => self.viewing(vhost)?.list_policies(is_operator).await,
            ("GET", [vhost, name]) => {
                let policy = self.viewing(vhost)?.app.policy(&id(name)).ok_or_else(Reply::not_found)?;
                self.show(self.describe_policy(name, &policy))
            }
            ("PUT", [vhost, name]) => self.making_policies(vhost, is_operator)?.put_policy(id(name)).await,
            ("DELETE", [vhost, name]) => {
                self.making_policies(vhost, is_operator)?.app.policy(&id(name)).ok_or_else(Reply::not_found)?;
                Reply::deleted(self.change_policy(id(name), None).await?)
            }
            _ => Err(Reply::empty(StatusCode::METHOD_NOT_ALLOWED)),
        }
    }

    async fn list_policies(&self, is_operator: bool) -> Response {
        let visible = self.app.policies(is_operator).into_iter().filter(|_| self.sees_queues());
        let named = visible.map(|(name, policy)| (name.into(), policy)).collect();
        self.list(named, |call, name, policy| Some(call.describe_policy(name, policy))).await
    }

    async fn put_policy(&self, id: PolicyName) -> Response {
        let reading: Reading = self.read(|body| read_policy(&id, body, &policy_fields(body)?))?;
        let unsupported = reading.unsupported_keys();
        if !unsupported.is_empty() {
            return Err(Reply::bad_request(format!(
                "definition: {unsupported:?}: the key or its value is not supported"
            )));
        }
        if reading.policy.definition.is_empty() {
            return Err(Reply::bad_request("definition: is empty"));
        }
        // Administrators are exempt, because they could give themselves any permission.
        if !self.is_administrator() {
            self.check_targets(&reading.policy)?;
        }
        for note in reading.notes(&id.name, &BTreeSet::new()) {
            warn!(note, by = self.by, "a part of a policy has no effect");
        }
        Reply::stored(!self.change_policy(id, Some(reading.policy)).await?)
    }

    /// Returns whether the policy existed, once the change is in effect.
    async fn change_policy(&self, id: PolicyName, policy: Option<QueuePolicy>) -> Result<bool, Reply> {
        let existed = self.app.change_policy(self.order(), id, policy).await?;
        self.app.await_policies(self.order()).await?;
        Ok(existed)
    }

    /// A policy that sends messages elsewhere needs the right to read them, and to write to their target.
    ///
    /// Dead letters enter the MQTT exchange with the rights of their queue's creator. A caller who sets their exchange
    /// or routing key therefore needs the right to write to every topic.
    fn check_targets(&self, policy: &QueuePolicy) -> Result<(), Reply> {
        let may_write =
            |target: &ExchangeName| self.require(target.resource(), |own| Some(own.write_every_key(target)));
        let may_read = || self.require(&policy.pattern, |own| Some(own.read_everything_in(&policy.pattern)));
        for (key, value) in &policy.definition {
            if let PolicyValue::Exchange(target) = value {
                may_write(target)?;
                may_read()?;
            }
            if matches!(&**key, "dead-letter-exchange" | "dead-letter-routing-key") {
                may_write(&ExchangeName::Mqtt)?;
                may_read()?;
            }
        }
        Ok(())
    }

    /// Like [`Self::in_vhost`], for a caller who may change this kind of policy.
    fn making_policies(&self, vhost: &str, is_operator: bool) -> Result<&Self, Reply> {
        let is_policymaker =
            self.profile.resources.is_some() && self.profile.tags.iter().any(|tag| tag == "policymaker");
        if self.is_administrator() || is_policymaker && !is_operator {
            return self.in_vhost(vhost);
        }
        Err(Reply::refused("User not authorised to access object"))
    }

    fn is_administrator(&self) -> bool {
        Role::of(&self.profile) == Some(Role::Administrator)
    }

    fn describe_policy(&self, name: &str, policy: &QueuePolicy) -> Value {
        let mut row = policy_body(policy);
        row["name"] = name.into();
        row["vhost"] = self.profile.vhost.as_str().into();
        row
    }
}
