//! Decides what a user may do with exchanges and queues.
//!
//! A RabbitMQ user has regexes for that, and a service user its service. Any other user who is not a superuser gets what
//! MQTT would give it: exclusive queues of a limited length, with bindings that the ACL allows as subscriptions.

mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ciqadamq_core::ResourceAccess::{self, Configure, Read, Write};
use ciqadamq_core::{
    MQTT_EXCHANGE, Permissions, Principal, Publication, QueueConnection, QueueError, QueueRequest, Ruling,
    ServiceRights, covering_filter,
};
use rmqtt::types::Publish;

use crate::plugin::AmqpConfig;
use crate::protocol::{Content, Exchange};

/// RabbitMQ's name for the default exchange in permissions.
const DEFAULT_EXCHANGE: &str = "amq.default";
/// The limits of one connection of a native user.
const OWN_QUEUES_MAX: usize = 16;
const OWN_BINDINGS_MAX: usize = 1000;

type Session = dyn QueueConnection<Publish>;

enum Rights<'a> {
    All,
    Imported(&'a Principal, Arc<Permissions>),
    Service(&'a dyn ServiceRights),
    Native,
}

/// The rights of one connection.
pub(crate) struct Access {
    config: AmqpConfig,
    /// Starts the names of the queues that only this connection can declare.
    name_prefix: String,
    /// The queues that a native user has declared, with their binding keys.
    own: BTreeMap<String, BTreeSet<Box<str>>>,
}

impl Access {
    pub(crate) fn new(config: AmqpConfig, name_prefix: String) -> Self {
        Self { config, name_prefix, own: BTreeMap::new() }
    }

    /// Returns the name under which the broker knows the queue. It may narrow the request.
    pub(crate) async fn check_request(
        &mut self,
        session: &Session,
        queue: &str,
        request: &mut QueueRequest,
    ) -> Result<String, QueueError> {
        let verdict = match self.rights(session) {
            Rights::Imported(principal, permissions) if !self.own.contains_key(queue) => {
                imported_request(principal, &permissions, queue, request).map(|()| queue.into())
            }
            Rights::Service(rights) => service::request(rights, queue, request).await.map(|()| queue.into()),
            Rights::All if !self.own.contains_key(queue) => Ok(queue.into()),
            _ => self.native_request(session, queue, request).await,
        };
        verdict.inspect_err(|error| report(session, "subscribe", queue, error))
    }

    pub(crate) async fn check_exchange(&self, session: &Session) -> Result<(), QueueError> {
        let verdict = match self.rights(session) {
            Rights::All | Rights::Native => return Ok(()),
            Rights::Imported(_, permissions) => may_use(&permissions, Configure, MQTT_EXCHANGE),
            Rights::Service(rights) => service::use_exchange(rights, Configure, MQTT_EXCHANGE).await,
        };
        verdict.inspect_err(|error| report(session, "subscribe", MQTT_EXCHANGE, error))
    }

    /// The checks that the ACL does not make. It sees only the topics of messages that reach MQTT.
    pub(crate) async fn check_publish(
        &self,
        session: &Session,
        message: &Publication<Publish>,
    ) -> Result<(), QueueError> {
        let key = &message.key;
        let verdict = match self.rights(session) {
            Rights::All => return Ok(()),
            _ if message.reaches_mqtt && !key.contains('/') => return Ok(()),
            Rights::Native if message.reaches_mqtt => return Ok(()),
            Rights::Native => Err(denied("a native user may publish only to valid MQTT topics on amq.topic")),
            Rights::Service(rights) if message.is_direct => {
                service::use_exchange(rights, Write, DEFAULT_EXCHANGE).await
            }
            Rights::Service(rights) => service::use_key(rights, Write, key).await,
            Rights::Imported(_, permissions) if message.is_direct => may_use(&permissions, Write, DEFAULT_EXCHANGE),
            Rights::Imported(principal, permissions) => {
                check_prefix(key).and_then(|()| allowed(permissions.write(&principal.subject(), || key.clone())))
            }
        };
        if let Some(principal) = session.principal().filter(|_| !message.reaches_mqtt) {
            principal.meter.charge(self.config.publish_rate, message.annex.len() + message.message.payload.len());
        }
        verdict.inspect_err(|error| report(session, "publish", key, error))
    }

    /// A dot in a topic, or a slash in a routing key, lets a binding match more than the filter that the ACL has allowed.
    /// The binding `*.u1.#` of a native user would otherwise receive `backend/u1.private`.
    pub(crate) async fn may_receive(&self, session: &Session, topic: &str, content: &Content) -> bool {
        let is_ambiguous =
            content.exchange == Exchange::Topic && (topic.contains('.') || content.key.as_str().contains('/'));
        !is_ambiguous || !matches!(self.rights(session), Rights::Native) || session.may_subscribe(topic).await
    }

    fn rights<'a>(&self, session: &'a Session) -> Rights<'a> {
        if !self.config.has_acl || session.is_superuser() {
            return Rights::All;
        }
        if let Some(rights) = session.principal().and_then(Principal::service) {
            return Rights::Service(rights);
        }
        let imported = session.principal().and_then(|principal| Some((principal, principal.permissions()?)));
        imported.map_or(Rights::Native, |(principal, permissions)| Rights::Imported(principal, permissions))
    }

    async fn native_request(
        &mut self,
        session: &Session,
        queue: &str,
        request: &mut QueueRequest,
    ) -> Result<String, QueueError> {
        let bindings: usize = self.own.values().map(BTreeSet::len).sum();
        let has_room = self.own.len() < OWN_QUEUES_MAX;
        match (request, self.own.get_mut(queue)) {
            (QueueRequest::Declare(settings), known) if settings.is_exclusive => {
                if known.is_none() && !has_room {
                    return Err(denied(format!("a native user may declare {OWN_QUEUES_MAX} queues on a connection")));
                }
                let max = self.config.own_queue_messages_max;
                settings.messages_max = Some(settings.messages_max.map_or(max, |own| own.min(max)));
                // It would make the broker refuse other users' messages.
                settings.rejects_publish = false;
                self.own.entry(queue.into()).or_default();
            }
            (QueueRequest::Cancel, None) => {}
            (QueueRequest::Declare(_), _) | (_, None) => {
                return Err(denied("a native user that is not a superuser may use only its own exclusive queues"));
            }
            (QueueRequest::Bind(key), Some(keys)) => {
                if bindings >= OWN_BINDINGS_MAX && !keys.contains(key) {
                    return Err(denied(format!("a native user may have {OWN_BINDINGS_MAX} bindings on a connection")));
                }
                // The ACL would judge `$share.g.t` as a subscription to `t`.
                check_prefix(key)?;
                if !session.may_subscribe(&covering_filter(key)).await {
                    return Err(denied("the ACL does not allow this binding key"));
                }
                keys.insert(key.clone());
            }
            (QueueRequest::Unbind(key), Some(keys)) => drop(keys.remove(key)),
            (QueueRequest::Delete { if_unused: false, if_empty: false }, Some(_)) => drop(self.own.remove(queue)),
            _ => {}
        }
        // With a private name it can neither block another user's queue, nor reach one that replaces its own.
        let is_private = queue.starts_with(&self.name_prefix);
        Ok(if is_private { queue.into() } else { format!("{}-{queue}", self.name_prefix) })
    }
}

fn imported_request(
    principal: &Principal,
    permissions: &Permissions,
    queue: &str,
    request: &QueueRequest,
) -> Result<(), QueueError> {
    match request {
        QueueRequest::Inspect | QueueRequest::Cancel => Ok(()),
        QueueRequest::Declare(_) | QueueRequest::Delete { .. } => may_use(permissions, Configure, queue),
        QueueRequest::Bind(key) | QueueRequest::Unbind(key) => {
            may_use(permissions, Write, queue)?;
            check_prefix(key)?;
            allowed(permissions.read(&principal.subject(), key))
        }
        QueueRequest::Purge | QueueRequest::Consume { .. } | QueueRequest::Get => may_use(permissions, Read, queue),
        _ => Err(denied("this request is not known")),
    }
}

/// `$SYS` and `$events` describe other users. RabbitMQ has nothing there, so no regex was written with them in mind.
fn check_prefix(key: &str) -> Result<(), QueueError> {
    if key.starts_with('$') { Err(denied("only a superuser may use a key that starts with $")) } else { Ok(()) }
}

fn may_use(permissions: &Permissions, right: ResourceAccess, name: &str) -> Result<(), QueueError> {
    allowed(permissions.resource(right, name)).map_err(|error| denied(format!("{error} on '{name}'")))
}

fn allowed(ruling: Ruling<'_>) -> Result<(), QueueError> {
    // The regex is for the operator, who finds it with `ciqadamq users show`.
    let rule = ruling.rule.replace('_', " ");
    if ruling.allowed { Ok(()) } else { Err(denied(format!("access refused by the user's permissions: {rule}"))) }
}

fn denied(reason: impl Into<String>) -> QueueError {
    QueueError::Denied(reason.into())
}

fn report(session: &Session, action: &'static str, subject: &str, error: &QueueError) {
    session.report_denial(action, subject, &error.to_string());
}
