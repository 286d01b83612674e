//! Decides what a user may do with exchanges and queues.
//!
//! A RabbitMQ user has regexes for that, and a service user its service. Any other user who is not a superuser gets what
//! MQTT would give it: exclusive queues of a limited length, with bindings that the ACL allows as subscriptions.

mod imported;
mod reply_addresses;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ciqadamq_core::{
    AccessRules, Binding, ExchangeName, ExchangeRequest, Permissions, Principal, Provenance, Publication,
    QueueConnection, QueueError, QueueRequest, Queues, ResourceAccess, Routing, ServiceRights, covering_filter,
    names_event,
};
use rmqtt::types::Publish;

use self::service::Service;
use crate::mapping::KeptHeaders;
use crate::plugin::{AmqpConfig, AmqpDeps};
use crate::protocol::{Content, DIRECT_REPLY_TO, mask};

/// The most queues of one connection of a native user. This also limits the reply consumers of any user who may not
/// read the pseudo-queue of direct reply-to.
const OWN_QUEUES_MAX: usize = 16;
/// The start of the queue names that the broker generates.
pub(crate) const GENERATED_PREFIX: &str = "amq.gen-";
const OWN_BINDINGS_MAX: usize = 1000;
const ONLY_MQTT_EXCHANGE: &str = "a native user that is not a superuser may use only the MQTT exchange";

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
    queues: Arc<dyn Queues>,
    rules: Arc<AccessRules>,
    /// The prefix of the queue names that only this connection can declare.
    name_prefix: String,
    /// The queues that a native user has declared, with their bindings.
    own: BTreeMap<String, BTreeSet<Binding>>,
    /// The queues of the connection's reply consumers.
    replies: BTreeSet<String>,
}

/// What becomes of a message that a queue has assigned to the connection.
pub(crate) enum DeliveryVerdict {
    Deliver,
    /// Drop the message. The queue is the user's own, and its binding should never have matched the message.
    Discard,
    /// Close the channel. The message stays in its queue for another consumer.
    Refuse(QueueError),
}

impl Access {
    pub(crate) fn new(config: AmqpConfig, deps: &AmqpDeps, name_prefix: String) -> Self {
        let (queues, rules) = (deps.queues.clone(), deps.rules.clone());
        Self { config, queues, rules, name_prefix, own: BTreeMap::new(), replies: BTreeSet::new() }
    }

    /// Checks a request about a queue, and returns the name under which the broker knows the queue. The check may
    /// change the request, for example to limit the queue's length.
    pub(crate) async fn check_request(
        &mut self,
        session: &Session,
        queue: &str,
        request: &mut QueueRequest,
    ) -> Result<String, QueueError> {
        let verdict = match self.rights(session) {
            Rights::Imported(principal, permissions) if !self.own.contains_key(queue) => {
                imported::request(principal, &permissions, queue, request).map(|()| queue.into())
            }
            Rights::Service(rights) => self.service(rights).request(queue, request).await.map(|()| queue.into()),
            Rights::All if !self.own.contains_key(queue) => Ok(queue.into()),
            _ => self.native_request(session, queue, request).await,
        };
        verdict.inspect_err(|error| report(session, "subscribe", queue, error))
    }

    /// Like [`Self::check_request`], for a queue behind direct reply-to. Only replies to the connection's own requests
    /// reach such a queue.
    pub(crate) async fn check_reply_request(
        &mut self,
        session: &Session,
        queue: &str,
        request: &mut QueueRequest,
    ) -> Result<String, QueueError> {
        let is_trusted = matches!(request, QueueRequest::Declare(_)) && self.may_read_replies(session).await;
        let verdict = match request {
            QueueRequest::Declare(_) if !is_trusted && self.replies.len() >= OWN_QUEUES_MAX => {
                Err(denied(format!("this user may have {OWN_QUEUES_MAX} reply consumers on a connection")))
            }
            QueueRequest::Declare(settings) => {
                settings.messages_max = (!is_trusted).then_some(self.config.own_queue_messages_max);
                self.replies.insert(queue.into());
                Ok(())
            }
            QueueRequest::Cancel => {
                self.replies.remove(queue);
                Ok(())
            }
            QueueRequest::Inspect | QueueRequest::Consume { .. } => Ok(()),
            _ => Err(denied("the queue of a reply consumer cannot be changed")),
        };
        verdict.map(|()| queue.into()).inspect_err(|error| report(session, "subscribe", DIRECT_REPLY_TO, error))
    }

    /// Checks a request about an exchange. A `request` of `None` only asks whether the exchange exists.
    pub(crate) async fn check_exchange(
        &self,
        session: &Session,
        name: &ExchangeName,
        request: Option<&ExchangeRequest>,
    ) -> Result<(), QueueError> {
        let verdict = match (self.rights(session), request) {
            (Rights::All, _) | (Rights::Imported(..) | Rights::Service(_), None) => Ok(()),
            (Rights::Imported(principal, permissions), Some(request)) => {
                imported::exchange_request(principal, &permissions, name, request)
            }
            (Rights::Service(rights), Some(request)) => self.service(rights).exchange_request(name, request).await,
            // Declaring the MQTT exchange is allowed, because it changes nothing.
            (Rights::Native, None | Some(ExchangeRequest::Declare(_))) if *name == ExchangeName::Mqtt => Ok(()),
            (Rights::Native, _) => Err(denied(ONLY_MQTT_EXCHANGE)),
        };
        verdict.inspect_err(|error| report(session, "subscribe", name.resource(), error))
    }

    /// Makes the checks on a published message that the ACL does not make. The ACL sees only the topics of messages
    /// that reach MQTT.
    pub(crate) async fn check_publish(
        &self,
        session: &Session,
        message: &Publication<Publish>,
        routing: &Routing,
    ) -> Result<(), QueueError> {
        let key = &message.key;
        let exchange = &routing.address.exchange;
        let verdict = match self.rights(session) {
            Rights::All => return Ok(()),
            Rights::Native if *exchange != ExchangeName::Mqtt => Err(denied(ONLY_MQTT_EXCHANGE)),
            Rights::Native if message.reaches_mqtt => return Ok(()),
            Rights::Native => Err(denied("a native user may publish only to valid MQTT topics")),
            Rights::Imported(principal, permissions) => imported::publish(principal, &permissions, message, routing),
            Rights::Service(rights) => self.service(rights).publish(message, routing).await,
        };
        if let Some(principal) = session.principal().filter(|_| !message.reaches_mqtt) {
            principal.meter.charge(self.config.publish_rate, message.annex.len() + message.message.payload.len());
        }
        verdict.inspect_err(|error| report(session, "publish", key, error))
    }

    /// Which of the broker's own headers the user may publish on this route.
    ///
    /// A user who may publish on the route with every key may keep the history headers, because that user could also
    /// send real dead letters there.
    pub(crate) fn kept_headers(&self, session: &Session, routing: &Routing) -> KeptHeaders {
        if session.is_superuser() {
            return KeptHeaders::All;
        }
        let may_forward = match self.rights(session) {
            Rights::All => true,
            Rights::Imported(_, permissions) => imported::may_forward(&permissions, routing),
            Rights::Service(_) => !routing.may_enter_mqtt,
            Rights::Native => false,
        };
        if may_forward { KeptHeaders::History } else { KeptHeaders::None }
    }

    /// Checks that the user may receive a message, by the key with which it was published or last entered the MQTT
    /// exchange. Two kinds of message need this check:
    ///
    /// - A message that was relayed beyond the MQTT exchange. No ACL has seen the bindings that relayed it, so its
    ///   consumer needs the right to read its key.
    /// - A message with a dot in its topic or a slash in its routing key. A binding can then match more than the filter
    ///   that the ACL has allowed: a native user's binding `*.u1.#` would otherwise receive `backend/u1.private`.
    pub(crate) async fn check_delivery(
        &self,
        session: &Session,
        topic: &str,
        content: &Content,
        provenance: &Provenance,
    ) -> DeliveryVerdict {
        let mqtt_key = provenance.mqtt_key.as_deref();
        let is_ambiguous = match mqtt_key {
            Some(key) => key.contains('/'),
            // The default exchange is exempt, because replies come through it.
            None => content.exchange != ExchangeName::Default && (topic.contains('.') || content.key.contains(&b'/')),
        };
        if !is_ambiguous && !provenance.is_relayed {
            return DeliveryVerdict::Deliver;
        }
        let key = || mqtt_key.map_or_else(|| whole_key(topic, content), Into::into);
        let topic: &str = &mqtt_key.map_or_else(|| topic.into(), |key| key.replace('.', "/"));
        let verdict = match self.rights(session) {
            Rights::Native if !session.may_subscribe(topic).await => return DeliveryVerdict::Discard,
            Rights::Imported(principal, permissions) if provenance.is_relayed => {
                imported::read_key(principal, &permissions, &key())
            }
            Rights::Service(rights) if provenance.is_relayed => {
                self.service(rights).use_key(ResourceAccess::Read, &ExchangeName::Mqtt, &key()).await
            }
            Rights::All if provenance.is_relayed && names_event(topic) => check_event_reader(session, topic).await,
            _ => Ok(()),
        };
        verdict
            .inspect_err(|error| report(session, "subscribe", &key(), error))
            .map_or_else(DeliveryVerdict::Refuse, |()| DeliveryVerdict::Deliver)
    }

    async fn may_read_replies(&self, session: &Session) -> bool {
        match self.rights(session) {
            Rights::All => true,
            Rights::Imported(_, permissions) => permissions.resource(ResourceAccess::Read, DIRECT_REPLY_TO).allowed,
            Rights::Service(rights) => self.service(rights).request(DIRECT_REPLY_TO, &QueueRequest::Get).await.is_ok(),
            Rights::Native => false,
        }
    }

    fn service<'a>(&'a self, rights: &'a dyn ServiceRights) -> Service<'a> {
        Service { rights, queues: &*self.queues }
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
        if request.declaration().is_some() {
            self.forget_ended_queues();
        }
        let bindings: usize = self.own.values().map(BTreeSet::len).sum();
        let has_room = self.own.len() < OWN_QUEUES_MAX;
        let binding = request.binding();
        let is_bind = matches!(request, QueueRequest::Bind(_) | QueueRequest::BindTo(_));
        match (request, self.own.get_mut(queue)) {
            (QueueRequest::DeclareWith(_) | QueueRequest::DeclareFully(_, Some(_), _), _) => {
                return Err(denied("a native user may not use dead-lettering"));
            }
            (QueueRequest::Declare(settings) | QueueRequest::DeclareFully(settings, ..), known)
                if settings.is_exclusive =>
            {
                if known.is_none() && !has_room {
                    return Err(denied(format!("a native user may declare {OWN_QUEUES_MAX} queues on a connection")));
                }
                let max = self.config.own_queue_messages_max;
                settings.messages_max = Some(settings.messages_max.map_or(max, |own| own.min(max)));
                // Otherwise a full queue of this user would make the broker refuse other users' messages.
                settings.rejects_publish = false;
                self.own.entry(queue.into()).or_default();
            }
            (QueueRequest::Cancel, None) => {}
            (QueueRequest::Declare(_) | QueueRequest::DeclareFully(..), _) | (_, None) => {
                return Err(denied("a native user that is not a superuser may use only its own exclusive queues"));
            }
            (QueueRequest::Delete { if_unused: false, if_empty: false }, Some(_)) => drop(self.own.remove(queue)),
            (_, Some(own)) => match binding {
                Some(binding) if is_bind => {
                    if bindings >= OWN_BINDINGS_MAX && !own.contains(&binding) {
                        return Err(denied(format!(
                            "a native user may have {OWN_BINDINGS_MAX} bindings on a connection"
                        )));
                    }
                    check_native_binding(session, &binding).await?;
                    own.insert(binding);
                }
                Some(binding) => drop(own.remove(&binding)),
                None => {}
            },
        }
        Ok(private_name(&self.name_prefix, queue))
    }

    /// Forgets the queues that have ended without a request from this connection: with their last consumer, by expiry,
    /// or through an administrator.
    fn forget_ended_queues(&mut self) {
        self.own.retain(|name, _| self.queues.queue(&private_name(&self.name_prefix, name)).is_some());
    }
}

/// The name of a native user's queue in the broker. The connection's prefix keeps the user from blocking another user's
/// queue name, and from reaching another queue that later takes the same name.
fn private_name(prefix: &str, queue: &str) -> String {
    if queue.starts_with(prefix) { queue.into() } else { format!("{prefix}-{queue}") }
}

/// Whether the ACL has not seen the key of a message that enters the MQTT exchange.
fn needs_key_check(message: &Publication<Publish>, routing: &Routing) -> bool {
    routing.may_enter_mqtt && (!message.reaches_mqtt || message.key.contains('/'))
}

async fn check_native_binding(session: &Session, binding: &Binding) -> Result<(), QueueError> {
    if binding.source != ExchangeName::Mqtt {
        return Err(denied(ONLY_MQTT_EXCHANGE));
    }
    binding.validate()?;
    // Refuse a key that starts with `$`, because the ACL would treat `$share.g.t` as a subscription to `t`.
    check_prefix(&binding.key)?;
    let is_allowed = session.may_subscribe(&covering_filter(&binding.key)).await;
    if is_allowed { Ok(()) } else { Err(denied("the ACL does not allow this binding key")) }
}

/// Checks that the user may read an event. Events are only for superusers, even without the ACL.
async fn check_event_reader(session: &Session, topic: &str) -> Result<(), QueueError> {
    let is_allowed = session.is_superuser() || session.may_subscribe(topic).await;
    if is_allowed { Ok(()) } else { Err(denied("only superusers may read events")) }
}

/// The full routing key of a message. [`Content::key`] may be truncated.
fn whole_key(topic: &str, content: &Content) -> String {
    if topic.len() > content.key.len() {
        return topic.replace('/', ".");
    }
    let mut key = content.key.clone();
    mask(&mut key);
    String::from_utf8_lossy(&key).into_owned()
}

/// Refuses a key that starts with `$`. `$SYS` and `$events` describe other users, and RabbitMQ has no such keys, so no
/// permission regex was written with them in mind.
fn check_prefix(key: &str) -> Result<(), QueueError> {
    if key.starts_with('$') { Err(denied("only a superuser may use a key that starts with $")) } else { Ok(()) }
}

fn denied(reason: impl Into<String>) -> QueueError {
    QueueError::Denied(reason.into())
}

fn report(session: &Session, action: &'static str, subject: &str, error: &QueueError) {
    session.report_denial(action, subject, &error.to_string());
}
