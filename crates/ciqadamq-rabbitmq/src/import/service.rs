//! The node's side of an import.

use std::net::SocketAddr;

use async_trait::async_trait;
use ciqadamq_api::import::{BindingsStep, ExchangeStep, PolicyStep, QueueStep, STEP_VALUES_MAX, StatusStep, UsersStep};
use ciqadamq_core::{InternalService, NAMED_TOKEN_PREFIX, Pattern, Profile, QueueError, ServiceError, mqtt_exchange};
use futures::future::try_join_all;

use super::{Entry, Outcome, PolicyOutcome, QueueOutcome, Status, Step};
use crate::accounts::{CONCURRENT_CHANGES, ChangeError, Order};
use crate::exchanges::{BindingEntry, ExistingBindings};
use crate::plugin::App;
use crate::queues::{CONCURRENT_BINDINGS, Merged, QueueEntry, reserved_name};
use crate::userid;

const NAMES_PER_PAGE: usize = 10_000;

#[async_trait]
impl InternalService for App {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        self.take_step(body, "import", None).await
    }

    async fn call_from(&self, body: Vec<u8>, by: &str, peer: &str) -> Result<Vec<u8>, ServiceError> {
        // The audit log knows the management and replication tokens as `import` here.
        if !by.starts_with(NAMED_TOKEN_PREFIX) {
            return self.call(body).await;
        }
        self.take_step(body, by, peer.parse().ok()).await
    }
}

impl App {
    async fn take_step(&self, body: Vec<u8>, by: &str, peer: Option<SocketAddr>) -> Result<Vec<u8>, ServiceError> {
        // Discard serde's error message, because it might quote a password.
        let invalid =
            |_| ServiceError::BadRequest("not a request of `ciqadamq import rabbitmq` in this version".into());
        let too_large = || ServiceError::BadRequest(format!("a request may have {STEP_VALUES_MAX} JSON values"));
        let step = Step::from_json(&body).map_err(invalid)?.ok_or_else(too_large)?;
        self.deps.directory.up_to_date().await.map_err(unavailable)?;
        let response = match step {
            Step::Status(StatusStep { mqtt_exchange: Some(name), .. }) if name != mqtt_exchange() => {
                let own = mqtt_exchange();
                let reason =
                    format!("the node has rabbitmq.mqtt_exchange = {own:?}; give that name to --mqtt-exchange");
                return Err(ServiceError::BadRequest(reason));
            }
            Step::Status(StatusStep { after, .. }) => serde_json::to_vec(&self.status(after).await?),
            Step::Apply(UsersStep { dry_run, vhost, userid_pattern, users }) => {
                self.check_batch(&vhost, &users).await?;
                let pattern = userid_pattern.as_deref().map(Pattern::with_one_group).transpose();
                let pattern = pattern.map_err(ServiceError::BadRequest)?;
                let order = Order { by, peer, vhost: &vhost, userid_pattern: pattern.as_ref(), dry_run };
                serde_json::to_vec(&try_join_all(users.iter().map(|entry| self.import(order, entry))).await?)
            }
            Step::Queue(QueueStep { dry_run, vhost, queue }) => {
                self.check_batch(&vhost, &[]).await?;
                let order = Order { by, peer, vhost: &vhost, userid_pattern: None, dry_run };
                serde_json::to_vec(&self.import_queue(order, &queue).await?)
            }
            Step::Exchange(ExchangeStep { dry_run, vhost, exchange }) => {
                self.check_batch(&vhost, &[]).await?;
                let order = Order { by, peer, vhost: &vhost, userid_pattern: None, dry_run };
                serde_json::to_vec(&outcome(self.merge_exchange(order, &exchange).await)?)
            }
            Step::Policy(PolicyStep { dry_run, vhost, policy, has_more }) => {
                self.check_batch(&vhost, &[]).await?;
                let order = Order { by, peer, vhost: &vhost, userid_pattern: None, dry_run };
                let outcome = match self.merge_policy(order, &policy).await {
                    Ok(effect) => PolicyOutcome::Done(effect),
                    Err(QueueError::Unavailable(reason)) => return Err(unavailable(reason)),
                    Err(error) => PolicyOutcome::Refused(error.to_string()),
                };
                if !has_more {
                    self.await_policies(order).await.map_err(unavailable)?;
                }
                serde_json::to_vec(&outcome)
            }
            Step::Bindings(BindingsStep { dry_run, vhost, bindings }) => {
                self.check_batch(&vhost, &[]).await?;
                check_binding_count(bindings.len())?;
                let order = Order { by, peer, vhost: &vhost, userid_pattern: None, dry_run };
                let mut existing = ExistingBindings::default();
                existing.read(self, &bindings);
                let outcomes = bindings.iter().map(|one| self.import_binding(order, one, &existing));
                serde_json::to_vec(&try_join_all(outcomes).await?)
            }
        };
        response.map_err(unavailable)
    }

    async fn status(&self, after: Option<String>) -> Result<Status, ServiceError> {
        let names = self.accounts.select(after, NAMES_PER_PAGE, |user| {
            (user.password.profile_bytes() > 0).then(|| user.username.to_string())
        });
        let users = names.await.map_err(unavailable)?;
        let service_note = self.listener.node.auth_backends.map(|backends| super::notes::on_service(backends).into());
        Ok(Status {
            compatible: self.config.compatible,
            default_vhost: self.config.default_vhost.clone(),
            service_note,
            lacks_for_version_3: Some(super::notes::lacks_for_version_3(&self.listener.node)),
            users,
        })
    }

    async fn check_batch(&self, vhost: &str, users: &[Entry]) -> Result<(), ServiceError> {
        let served = self.accounts.select(None, 1, |user| user.password.profile()).await.map_err(unavailable)?;
        Err(ServiceError::BadRequest(match served.first() {
            Some(profile) if profile.vhost != vhost => format!(
                "the broker has users of vhost {:?}, who would share their topics with those of {vhost:?}; use one broker per vhost",
                profile.vhost
            ),
            _ if !self.config.has_acl => "the ACL is off on this node, so no permission would apply; enable it".into(),
            _ if users.len() > CONCURRENT_CHANGES => format!("a batch may have {CONCURRENT_CHANGES} users"),
            _ => return Ok(()),
        }))
    }

    async fn import(&self, order: Order<'_>, entry: &Entry) -> Result<Outcome, ServiceError> {
        let replace = |profile: &mut Profile| {
            *profile =
                Profile { vhost: order.vhost.into(), hash_digest: profile.hash_digest.take(), ..entry.profile.clone() };
        };
        match self.accounts.change(order, &entry.name, Some(&entry.password), replace).await {
            Ok(changed) => Ok(Outcome::Done {
                effect: changed.effect,
                has_own_userid: userid::own(&entry.name) == Ok(changed.userid),
            }),
            Err(error) if error.is_temporary() => Err(unavailable(error)),
            Err(ChangeError::Native) => Ok(Outcome::Native),
            Err(error) => Ok(Outcome::Invalid(error.to_string())),
        }
    }

    async fn import_queue(&self, order: Order<'_>, entry: &QueueEntry) -> Result<QueueOutcome, ServiceError> {
        check_binding_count(entry.bindings.len())?;
        if let Some(prefix) = reserved_name(&entry.name) {
            return Ok(QueueOutcome::Refused(format!("names that start with {prefix} are reserved")));
        }
        outcome(self.merge_queue(order, entry).await)
    }

    async fn import_binding(
        &self,
        order: Order<'_>,
        entry: &BindingEntry,
        existing: &ExistingBindings,
    ) -> Result<QueueOutcome, ServiceError> {
        let is_new = self.merge_binding(order, entry, existing).await;
        outcome(is_new.map(|is_new| Merged { new_bindings: is_new.into(), ..Merged::default() }))
    }
}

fn check_binding_count(count: usize) -> Result<(), ServiceError> {
    let too_many = || ServiceError::BadRequest(format!("a request may have {CONCURRENT_BINDINGS} bindings"));
    if count > CONCURRENT_BINDINGS { Err(too_many()) } else { Ok(()) }
}

fn outcome(result: Result<Merged, QueueError>) -> Result<QueueOutcome, ServiceError> {
    match result {
        Ok(merged) => Ok(QueueOutcome::Done(merged)),
        Err(QueueError::NotFound) => Ok(QueueOutcome::Missing),
        Err(QueueError::Unavailable(reason)) => Err(unavailable(format!("cannot import the queues: {reason}"))),
        Err(error) => Ok(QueueOutcome::Refused(error.to_string())),
    }
}

fn unavailable(error: impl ToString) -> ServiceError {
    ServiceError::Unavailable(error.to_string())
}
