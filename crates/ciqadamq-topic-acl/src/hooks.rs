//! Translates between rmqtt's hooks and the ACL.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{
    AccessRules, FilterPrefix, Grant, Principal, Principals, PublishRefusal, Rate, RetainedQuota, ServiceAction,
    ServiceRefusal, Subject, SubscribeRefusal, TopicNameFault, USER_PROPERTIES_MAX, USERIDS_PROPERTY,
    has_malformed_properties,
};
use rmqtt::codec::v5::{PublishAckReason, SubscribeAckReason};
use rmqtt::hook::{Handler, HookResult, Parameter, Priority, Register, ReturnType, Type};
use rmqtt::session::Session;
use rmqtt::types::{
    FromType, Id, Publish, PublishAclResult, PublishResult, Subscribe, SubscribeAclResult, SubscriptionOptions,
};

use crate::metrics::AclMetrics;
use crate::plugin::{Egress, Limits, OnDeny};

/// Before `rmqtt-auth-http` (100), `rmqtt-auth-jwt` (50) and `rmqtt-acl` (10).
pub const PRIORITY: Priority = 200;

/// After topic rewrites, and before egress bridges and webhooks (0).
const EGRESS_PRIORITY: Priority = 1;

/// The lowest limit on repeated subscriptions per second. A burst may be twice as large.
const RENEWED_MIN: usize = 100;

/// The reason in counters and logs if the authentication service has given no verdict.
const SERVICE_UNAVAILABLE: &str = "service_unavailable";

pub(crate) struct Acl {
    pub(crate) rules: Arc<AccessRules>,
    pub(crate) principals: Arc<Principals>,
    pub(crate) on_deny: OnDeny,
    pub(crate) limits: Limits,
    pub(crate) retained: Option<Arc<dyn RetainedQuota>>,
    pub(crate) metrics: AclMetrics,
}

pub(crate) async fn add(register: &dyn Register, acl: &Arc<Acl>, egress: Egress) {
    for hook in [Type::ClientSubscribeCheckAcl, Type::MessagePublishCheckAcl, Type::MessagePublish] {
        register.add_priority(hook, PRIORITY, Box::new(Hooks(acl.clone()))).await;
    }
    if egress == Egress::Possible {
        register.add_priority(Type::MessagePublish, EGRESS_PRIORITY, Box::new(EgressFilter(acl.clone()))).await;
    }
}

/// Plugins forward a message from MessagePublish, which fires before the ACL hook. This hides what the ACL will refuse.
struct EgressFilter(Arc<Acl>);

#[async_trait]
impl Handler for EgressFilter {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        let Parameter::MessagePublish(Some(session), from, publish) = param else { return (true, acc) };
        let publish = if let Some(HookResult::Publish(rewritten)) = &acc { rewritten } else { *publish };
        // Another plugin decides for a session without a principal.
        let principal = self.0.principals.get(&session.id.client_id).filter(|_| matches!(from.typ(), FromType::Custom));
        let Some(principal) = principal else { return (true, acc) };
        let is_allowed = self.0.may_publish(&principal, publish).is_ok()
            && self.0.ask_about_message(Some(&principal), publish).await == Some(Ok(()));
        (is_allowed, acc)
    }
}

/// The ACL's verdict on a message, for a caller that knows of no other handler of MessagePublishCheckAcl.
#[derive(Clone)]
pub struct PublishCheck(pub(crate) Arc<Acl>);

impl PublishCheck {
    /// Whether the hook would allow the message without waiting. It then counts against the publish rate.
    ///
    /// `false` has no effect. The caller fires the hook, which reports a refusal or asks the user's service.
    pub fn admits(&self, principal: &Principal, publish: &Publish) -> bool {
        principal.service().is_none() && !principal.has_left() && self.0.judge_publish(Some(principal), publish).is_ok()
    }
}

struct Hooks(Arc<Acl>);

#[async_trait]
impl Handler for Hooks {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        match param {
            Parameter::MessagePublishCheckAcl(session, publish) => self.0.publish(session, publish).await,
            Parameter::ClientSubscribeCheckAcl(session, subscribe) => self.0.subscribe(session, subscribe).await,
            Parameter::MessagePublish(_, from, publish) if matches!(from.typ(), FromType::LastWill) => {
                self.0.will(&from.id, publish, acc)
            }
            _ => (true, acc),
        }
    }
}

impl Acl {
    pub(crate) fn on_deny(&self) -> OnDeny {
        self.rules.disconnects().map_or(self.on_deny, |on| if on { OnDeny::Disconnect } else { OnDeny::Drop })
    }

    async fn publish(&self, session: &Session, publish: &Publish) -> ReturnType {
        let principal = self.principals.get(&session.id.client_id);
        let mut judged = match principal.as_deref() {
            Some(principal) if principal.has_left() => Err(PublishRefusal::Left),
            principal => self.judge_publish(principal, publish),
        };
        // Only a user's own permissions or a service allow a message without a grant.
        if matches!(judged, Ok(None)) {
            match self.ask_about_message(principal.as_deref(), publish).await {
                Some(Ok(())) => {}
                Some(Err(refusal)) => judged = Err(refusal),
                None => return self.publish_without_verdict(session, publish),
            }
        }
        match judged {
            Ok(grant) => {
                (grant != Some(Grant::Superuser), Some(HookResult::PublishAclResult(PublishAclResult::allow())))
            }
            Err(refusal) => {
                self.metrics.publish_refused(&session.id, &publish.topic, refusal.as_str(), refusal.limit());
                // Do not disconnect for a resent message. The client would resend it after every reconnect and never
                // get past it.
                let on_deny = if publish.dup { OnDeny::Drop } else { self.on_deny() };
                let verdict = PublishAclResult(answer(refusal, on_deny));
                (refusal == PublishRefusal::Unknown, Some(HookResult::PublishAclResult(verdict)))
            }
        }
    }

    /// Asks a service user's service about the topic and the Response Topic. `None` if it has given no verdict.
    async fn ask_about_message(
        &self,
        principal: Option<&Principal>,
        publish: &Publish,
    ) -> Option<Result<(), PublishRefusal>> {
        let Some(user) = principal.filter(|user| user.service().is_some()) else { return Some(Ok(())) };
        let mut refusal = PublishRefusal::NotGranted;
        let mut verdict = ask_service(principal, ServiceAction::Publish(&publish.topic)).await;
        if let (Ok(()), Some(topic)) = (verdict, response_topic(publish)) {
            refusal = PublishRefusal::ResponseTopic;
            verdict = self.rules.check_response_topic(user, topic).await;
        }
        (verdict != Err(ServiceRefusal::Unavailable)).then(|| verdict.map_err(|_| refusal))
    }

    /// Closes the connection whatever `on_deny` says, so that the client keeps the message and sends it again.
    fn publish_without_verdict(&self, session: &Session, publish: &Publish) -> ReturnType {
        self.metrics.publish_refused(&session.id, &publish.topic, SERVICE_UNAVAILABLE, None);
        let reason = ServiceRefusal::Unavailable.to_string().into();
        let verdict = PublishResult::reason_code(PublishAckReason::ImplementationSpecificError, Some(reason), true);
        (false, Some(HookResult::PublishAclResult(PublishAclResult(verdict))))
    }

    fn judge_publish(&self, principal: Option<&Principal>, publish: &Publish) -> Result<Option<Grant>, PublishRefusal> {
        let principal = principal.ok_or(PublishRefusal::Unknown)?;
        let grant = self.may_publish(principal, publish)?;
        if grant != Some(Grant::Superuser) {
            principal.meter.charge(self.limits.publish, size_of_message(publish));
        }
        Ok(grant)
    }

    /// A service user's message also needs [`Self::ask_about_message`]. Its Will has had that check at the login.
    fn may_publish(&self, principal: &Principal, publish: &Publish) -> Result<Option<Grant>, PublishRefusal> {
        if principal.is_withdrawn() {
            return Err(PublishRefusal::Withdrawn);
        }
        let subject = principal.subject();
        let grant = match principal.service() {
            Some(_) => self.rules.screen_topic(&subject, &publish.topic).map(|()| None)?,
            None => self.rules.may_publish_with(&subject, principal.permissions().as_deref(), &publish.topic)?,
        };
        // A message addressed to a client id bypasses subscriptions, and therefore the rules for subscribing.
        if publish.target_clientid.is_some() && grant != Some(Grant::Superuser) {
            return Err(PublishRefusal::Targeted);
        }
        if publish.retain {
            self.judge_retain(principal, publish)?;
        }
        judge_properties(publish, grant == Some(Grant::Superuser))?;
        if let Some(topic) = response_topic(publish) {
            self.rules.screen_response_topic(principal, topic)?;
        }
        Ok(grant)
    }

    fn judge_retain(&self, principal: &Principal, publish: &Publish) -> Result<(), PublishRefusal> {
        let subject = principal.subject();
        self.rules.may_retain(&subject)?;
        match &self.retained {
            // An empty payload deletes the Retained Message, so it needs no quota.
            Some(quota) if !subject.superuser && !publish.payload.is_empty() => {
                let has_place = quota.has_place(subject.username, &publish.topic);
                has_place.then_some(()).ok_or(PublishRefusal::TooManyRetained)
            }
            _ => Ok(()),
        }
    }

    async fn subscribe(&self, session: &Session, subscribe: &Subscribe) -> ReturnType {
        let principal = self.principals.get(&session.id.client_id);
        let mut verdict = match self.judge_subscribe(principal.as_deref(), subscribe) {
            Ok(grant)
                if grant != Some(Grant::Superuser)
                    && self.is_one_too_many(session, subscribe, principal.as_deref()).await =>
            {
                Err(SubscribeRefusal::TooMany)
            }
            verdict => verdict,
        };
        if matches!(verdict, Ok(None)) {
            let Subscribe { topic_filter: filter, opts } = subscribe;
            let action = ServiceAction::Subscribe { prefix: prefix_of(opts), filter, qos: opts.qos().value() };
            match ask_service(principal.as_deref(), action).await {
                Ok(()) => {}
                Err(ServiceRefusal::Denied) => verdict = Err(SubscribeRefusal::NotGranted),
                Err(ServiceRefusal::Unavailable) => return self.subscribe_without_verdict(session, subscribe),
            }
        }
        match verdict {
            Ok(grant) => {
                let verdict = SubscribeAclResult::new_success(subscribe.opts.qos(), None);
                (grant != Some(Grant::Superuser), Some(HookResult::SubscribeAclResult(verdict)))
            }
            Err(refusal) => {
                self.metrics.subscribe_refused(&session.id, &subscribe.topic_filter, refusal.as_str(), refusal.limit());
                let reason = match refusal {
                    SubscribeRefusal::Filter(_) => SubscribeAckReason::TopicFilterInvalid,
                    SubscribeRefusal::TooMany => SubscribeAckReason::QuotaExceeded,
                    _ => SubscribeAckReason::NotAuthorized,
                };
                let verdict = SubscribeAclResult::new_failure(reason);
                (refusal == SubscribeRefusal::Unknown, Some(HookResult::SubscribeAclResult(verdict)))
            }
        }
    }

    /// `ciqadamq-connection` closes the connection at this Reason Code.
    fn subscribe_without_verdict(&self, session: &Session, subscribe: &Subscribe) -> ReturnType {
        self.metrics.subscribe_refused(&session.id, &subscribe.topic_filter, SERVICE_UNAVAILABLE, None);
        let verdict = SubscribeAclResult::new_failure(SubscribeAckReason::ImplementationSpecificError);
        (false, Some(HookResult::SubscribeAclResult(verdict)))
    }

    /// Whether this subscription exceeds the session's limits. The check cannot race, because the session's own task
    /// subscribes to one filter at a time.
    async fn is_one_too_many(&self, session: &Session, subscribe: &Subscribe, principal: Option<&Principal>) -> bool {
        let Limits { subscriptions_per_session: max, subscription_bytes_per_session: bytes_max, .. } = self.limits;
        if max == 0 && bytes_max == 0 {
            return false;
        }
        // Deny if the subscriptions cannot be read.
        let Ok(subscriptions) = session.subscriptions().await else { return true };
        let subscriptions = subscriptions.read().await;
        // rmqtt lists a Shared Subscription under its bare filter, ciqadamq-connection under its full name.
        let (filter, group) = (&subscribe.topic_filter, subscribe.opts.shared_group());
        let name = group.map_or_else(|| filter.clone(), |group| format!("$share/{group}/{filter}").into());
        if [filter, &name].iter().any(|key| subscriptions.get(*key).is_some_and(|known| known.shared_group() == group))
        {
            // Repeating a subscription resends its Retained Messages, so the rate is limited. The burst lets a client
            // repeat all its subscriptions after a reconnect.
            let rate = Rate { messages: (max / 2).max(RENEWED_MIN) as u32, bytes: 0 };
            return max != 0 && principal.is_some_and(|principal| principal.renewals.charge(rate, 0));
        }
        let Some(principal) = principal else { return true };
        let mut totals = principal.filter_totals.lock();
        // Each new filter passes this check, so any other change to the subscriptions shows in their number. Adding up
        // the lengths each time would make the cost of many subscriptions grow with the square.
        if totals.0 != subscriptions.len() {
            *totals = (subscriptions.len(), subscriptions.keys().map(|filter| filter.len()).sum());
        }
        let (count, bytes) = (totals.0 + 1, totals.1 + name.len());
        let is_too_many = max != 0 && count > max || bytes_max != 0 && bytes > bytes_max;
        if !is_too_many {
            *totals = (count, bytes);
        }
        is_too_many
    }

    fn judge_subscribe(
        &self,
        principal: Option<&Principal>,
        subscribe: &Subscribe,
    ) -> Result<Option<Grant>, SubscribeRefusal> {
        let principal = principal.ok_or(SubscribeRefusal::Unknown)?;
        if principal.is_withdrawn() {
            return Err(SubscribeRefusal::Withdrawn);
        }
        if principal.has_left() {
            return Err(SubscribeRefusal::Left);
        }
        let (Subscribe { topic_filter, opts }, permissions) = (subscribe, principal.permissions());
        let (prefix, qos) = (prefix_of(opts), Some(opts.qos().value()));
        if principal.service().is_some() {
            return self.rules.screen_filter(&principal.subject(), prefix, topic_filter).map(|()| None);
        }
        self.rules.may_subscribe_with(&principal.subject(), permissions.as_deref(), prefix, topic_filter, qos)
    }

    /// Checks a Will when it fires. This ignores `has_left`, because a DISCONNECT can ask for the Will (0x04).
    fn will(&self, id: &Id, publish: &Publish, acc: Option<HookResult>) -> ReturnType {
        let principal = self.principals.get(&id.client_id);
        let rewritten = if let Some(HookResult::Publish(publish)) = &acc { publish } else { publish };
        match self.judge_publish(principal.as_deref(), rewritten) {
            Ok(_) => (true, acc),
            Err(refusal) => {
                self.metrics.will_refused(id, &rewritten.topic, refusal.as_str(), refusal.limit());
                (false, Some(HookResult::Publish(unheard(rewritten))))
            }
        }
    }
}

/// Whether `subject` may have a subscription. rmqtt has already moved the filter's prefix, such as `$share`, into
/// `options`.
///
/// # Errors
/// The reason for the refusal.
pub fn may_subscribe(
    rules: &AccessRules,
    subject: &Subject<'_>,
    filter: &str,
    options: &SubscriptionOptions,
) -> Result<Grant, SubscribeRefusal> {
    rules.may_subscribe_split(subject, prefix_of(options), filter)
}

/// Allows everything to a user who is not a service user.
async fn ask_service(principal: Option<&Principal>, action: ServiceAction<'_>) -> Result<(), ServiceRefusal> {
    match principal.and_then(Principal::service) {
        Some(service) => service.check(action).await,
        None => Ok(()),
    }
}

fn response_topic(publish: &Publish) -> Option<&str> {
    publish.properties.as_ref()?.response_topic.as_deref()
}

fn prefix_of(options: &SubscriptionOptions) -> Option<FilterPrefix<'_>> {
    FilterPrefix::of(options.shared_group().map(|name| &**name), options.limit_subs())
}

/// The size in bytes of the topic, the payload and the user properties.
fn size_of_message(publish: &Publish) -> usize {
    let pairs = publish.properties.iter().flat_map(|properties| properties.user_properties.iter());
    let properties: usize = pairs.map(|(name, value)| name.len() + value.len()).sum();
    publish.topic.len() + publish.payload.len() + properties
}

/// Refuses properties that would make a strict subscriber close its connection.
fn judge_properties(publish: &Publish, may_have_list: bool) -> Result<(), PublishRefusal> {
    let Some(properties) = &publish.properties else { return Ok(()) };
    // A list of users does not count, because no subscriber gets it.
    let has_list = may_have_list && properties.user_properties.iter().any(|(name, _)| &**name == USERIDS_PROPERTY);
    if properties.user_properties.len() > USER_PROPERTIES_MAX + usize::from(has_list) {
        return Err(PublishRefusal::TooManyProperties);
    }
    // Only a server may send Subscription Identifiers (MQTT-3.3.4-6). rmqtt would forward them and mislead subscribers
    // that dispatch by them.
    if !properties.subscription_ids.is_empty() {
        return Err(PublishRefusal::Malformed);
    }
    let pairs = properties.user_properties.iter().flat_map(|(name, value)| [&**name, &**value]);
    let texts = pairs.chain(properties.content_type.as_deref());
    if has_malformed_properties(texts, properties.response_topic.as_deref()) {
        return Err(PublishRefusal::Malformed);
    }
    if properties.is_utf8_payload && std::str::from_utf8(&publish.payload).is_err() {
        return Err(PublishRefusal::PayloadFormat);
    }
    Ok(())
}

/// The response to a refused message. A malformed packet, or one that follows a DISCONNECT, closes the connection
/// regardless of `on_deny` (MQTT-4.13.1-1, MQTT-3.14.4-3).
fn answer(refusal: PublishRefusal, on_deny: OnDeny) -> PublishResult {
    let disconnect = matches!(on_deny, OnDeny::Disconnect);
    match refusal {
        PublishRefusal::Malformed | PublishRefusal::TopicName(TopicNameFault::Nul) => {
            PublishResult::reason_code(PublishAckReason::UnspecifiedError, Some("malformed packet".into()), true)
        }
        PublishRefusal::Left => PublishResult::reason_code(PublishAckReason::UnspecifiedError, None, true),
        PublishRefusal::TopicName(_) => {
            PublishResult::reason_code(PublishAckReason::TopicNameInvalid, None, disconnect)
        }
        PublishRefusal::TooManyRetained | PublishRefusal::TooManyProperties => {
            PublishResult::reason_code(PublishAckReason::QuotaExceeded, None, disconnect)
        }
        PublishRefusal::PayloadFormat => {
            PublishResult::reason_code(PublishAckReason::PayloadFormatInvalid, None, disconnect)
        }
        // The topic itself is allowed, so the client's history needs the reason.
        PublishRefusal::ResponseTopic => {
            PublishResult::reason_code(PublishAckReason::NotAuthorized, Some(refusal.to_string().into()), disconnect)
        }
        _ => PublishResult::reason_code(PublishAckReason::NotAuthorized, None, disconnect),
    }
}

/// A hook cannot make rmqtt drop a Will, so this returns one that has no effect: it is empty, not retained, and
/// addressed to the empty client id, which no client has.
fn unheard(will: &Publish) -> Publish {
    let mut nothing = will.clone().target_clientid(Default::default());
    nothing.retain = false;
    nothing.payload = Default::default();
    nothing
}
