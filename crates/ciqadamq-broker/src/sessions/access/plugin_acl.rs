//! Applies the topic rules of the official plugins, instead of letting the plugins apply them.
//!
//! The plugins compare a Topic Filter as if it were a topic, so their rule `a/+` grants `a/#`. They cannot match a `$`
//! in a later level, and they treat a wildcard in a client id as part of the rule. rmqtt-acl also fills in `%u` and
//! `%c` only some time after CONNACK. None of them sees Wills or stored subscriptions.

pub(crate) mod lists;
pub(crate) mod rules;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{AUDIT, LineBudgets, Principal, excerpt, filter_contains, filters_overlap};
use parking_lot::RwLock;
use rmqtt::acl::AuthInfo;
use rmqtt::context::ServerContext;
use rmqtt::session::Session as EngineSession;
use rmqtt::types::{ConnectInfo, Id, Publish, QoS, Subscribe};
use tracing::warn;

use self::rules::{Requester, Rules};
use crate::base::caller::Caller;
use crate::base::official::{self, ACL};
use crate::sessions::access::owners::Owners;
use crate::sessions::session::Session;

/// How long the rules of rmqtt-acl are cached. rmqtt-http-api can start that plugin or reload its file, and no hook
/// reports that.
const RULES_LIFETIME: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Publish,
    Subscribe,
}

/// What a client wants to do.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) action: Action,
    /// A Topic Name or a Topic Filter.
    pub(crate) topic: &'a str,
    qos: QoS,
    retain: bool,
}

/// The rules that have refused an attempt.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    File,
    List,
    Service,
}

impl<'a> Attempt<'a> {
    pub(crate) fn publish(publish: &'a Publish) -> Self {
        Self { action: Action::Publish, topic: &publish.topic, qos: publish.qos, retain: publish.retain }
    }

    pub(crate) fn read(topic: &'a str, qos: QoS) -> Self {
        Self { action: Action::Subscribe, topic, qos, retain: false }
    }
}

/// The current rules of rmqtt-acl.
pub(crate) struct FileAcl {
    scx: ServerContext,
    /// The cached rules, with the time at which they were read.
    rules: RwLock<Option<(Arc<Rules>, Instant)>>,
    pub(crate) refusal_lines: LineBudgets,
}

impl FileAcl {
    pub(crate) async fn new(scx: ServerContext) -> Self {
        let acl = Self { scx, rules: RwLock::default(), refusal_lines: LineBudgets::default() };
        acl.rules().await;
        acl
    }

    /// Whether rmqtt-acl has been seen to run. This never becomes `false` again, because that plugin cannot be stopped.
    fn is_in_force(&self) -> bool {
        self.rules.read().is_some()
    }

    /// Returns the rules, or `None` if rmqtt-acl does not run.
    pub(crate) async fn rules(&self) -> Option<Arc<Rules>> {
        let known = self.rules.read().clone();
        if let Some((rules, _)) = known.filter(|(_, read_at)| read_at.elapsed() < RULES_LIFETIME) {
            return Some(rules);
        }
        let read_at = Instant::now();
        let rules = Arc::new(Rules::new(&official::settings(&self.scx, ACL).await?));
        *self.rules.write() = Some((rules.clone(), read_at));
        Some(rules)
    }
}

/// Whether a plugin's rules may restrict what a session reads.
pub(crate) fn has_rules(owners: &Owners, session: &Session) -> bool {
    session.engine.auth_info.as_ref().is_some_and(|list| !list.rules.is_empty())
        || owners.file_acl().is_some_and(FileAcl::is_in_force)
}

/// Whether the plugins' rules still allow a stored subscription.
pub(crate) async fn may_keep(owners: &Owners, session: &Session, subscription: &Subscribe) -> bool {
    let filter = &subscription.topic_filter;
    let Err(source) = check_reading(owners, session, filter, subscription.opts.qos()).await else { return true };
    report(owners.env().log_budget(), "subscription_withdrawn", &session.engine.id, filter, source);
    false
}

/// Whether the plugins' rules would allow a subscription to this topic.
pub(crate) async fn may_read(owners: &Owners, session: &Session, topic: &str, qos: QoS) -> bool {
    check_reading(owners, session, topic, qos).await.is_ok()
}

/// Whether a login that another plugin has accepted may have its Will.
///
/// The login's list is not stored, and another node may publish the Will, so this check cannot wait until it is due.
pub(crate) async fn may_leave_will(
    owners: &Owners,
    info: &ConnectInfo,
    list: Option<&AuthInfo>,
    caller: &Caller,
) -> bool {
    let will = info.last_will().filter(|_| is_of_plugin(caller.principal()) && !is_exempt(owners, caller));
    let Some(will) = will.and_then(|will| Publish::try_from(will).ok()) else { return true };
    let Err(source) = check(owners, &Requester::at_login(info), list, Attempt::publish(&will)).await else {
        return true;
    };
    report(owners.env().log_budget(), "will_refused", info.id(), &will.topic, source);
    false
}

/// Whether the plugins allow a connection's Will when it is due. A hook may have rewritten its `topic`.
pub(crate) async fn may_publish_will(
    owners: &Owners,
    engine: &EngineSession,
    principal: Option<&Principal>,
    topic: &str,
) -> bool {
    let info = engine.connect_info().await.ok();
    let Some(mut will) = info.and_then(|info| Publish::try_from(info.last_will()?).ok()) else { return false };
    will.topic = topic.into();
    let scx = owners.env().scx();
    let is_superuser = principal.is_some_and(|principal| principal.subject().superuser);
    let verdict = if is_superuser && (owners.env().settings().has_acl || is_of_plugin(principal)) {
        Ok(())
    } else if official::asks_http_about_topics(scx).await {
        // Only the plugin's hook can ask its service.
        let verdict = scx.extends.hook_mgr().hook(engine.clone()).message_publish_check_acl(&will).await;
        if verdict.is_rejected() { Err(Source::Service) } else { Ok(()) }
    } else if is_of_plugin(principal) {
        // `may_leave_will` has decided.
        Ok(())
    } else {
        check(owners, &Requester::of(engine).await, None, Attempt::publish(&will)).await
    };
    let Err(source) = verdict else { return true };
    report(owners.env().log_budget(), "will_refused", &engine.id, topic, source);
    false
}

/// Whether one of rmqtt's plugins has accepted the login, which can therefore have a list.
pub(crate) fn is_of_plugin(principal: Option<&Principal>) -> bool {
    principal
        .is_none_or(|known| known.login.is_external() && known.service().is_none() && known.token_expiry().is_none())
}

/// Whether a login's requests never reach the plugins' hooks.
fn is_exempt(owners: &Owners, caller: &Caller) -> bool {
    caller.has_engine_flag() || caller.is_superuser() && owners.env().settings().has_acl
}

async fn check_reading(owners: &Owners, session: &Session, topic: &str, qos: QoS) -> Result<(), Source> {
    if is_exempt(owners, &session.caller) {
        return Ok(());
    }
    let engine = &session.engine;
    check(owners, &Requester::of(engine).await, engine.auth_info.as_ref(), Attempt::read(topic, qos)).await
}

/// Applies the rules in the order of the hooks: the login's list, the service of rmqtt-auth-http, and rmqtt-acl.
///
/// Whatever the service would decide passes. Its plugin reports an outage as a denial, which must not remove a
/// subscription.
async fn check(
    owners: &Owners,
    client: &Requester<'_>,
    list: Option<&AuthInfo>,
    attempt: Attempt<'_>,
) -> Result<(), Source> {
    if let Some(is_allowed) = list.and_then(|list| lists::decide(list, client.id(), attempt)) {
        return if is_allowed { Ok(()) } else { Err(Source::List) };
    }
    let Some(acl) = owners.file_acl() else { return Ok(()) };
    let is_allowed = acl.rules().await.is_none_or(|rules| rules.allows(client, attempt.action, attempt.topic))
        || official::asks_http_about_topics(owners.env().scx()).await;
    if is_allowed { Ok(()) } else { Err(Source::File) }
}

/// Whether the filter of a rule applies to a topic or a Topic Filter.
///
/// An allow rule must cover every topic that the request can reach. A deny rule needs only one of them.
pub(crate) fn applies(rule_filter: &str, is_allow: bool, request: &str) -> bool {
    if is_allow { filter_contains(rule_filter, request) } else { filters_overlap(rule_filter, request) }
}

/// Like [`applies`], for a rule that names one exact topic or Topic Filter.
pub(crate) fn applies_exactly(rule_text: &str, is_allow: bool, request: &str) -> bool {
    rule_text == request || !has_wildcard(rule_text) && applies(rule_text, is_allow, request)
}

pub(crate) fn has_wildcard(text: &str) -> bool {
    text.contains(['+', '#'])
}

pub(crate) fn report(lines: &LineBudgets, event: &'static str, id: &Id, topic: &str, source: Source) {
    let check = match source {
        Source::File => "the rules of rmqtt-acl",
        Source::List => "the login's acl list",
        Source::Service => "http_acl_req of rmqtt-auth-http",
    };
    if let Some(suppressed) = lines.spend_for(event) {
        warn!(
            target: AUDIT,
            event,
            reason = "not_granted",
            username = id.username_ref(),
            client_id = &*id.client_id,
            address = id.remote_addr.map(tracing::field::display),
            topic = excerpt(topic),
            check,
            suppressed,
            "refused"
        );
    }
}
