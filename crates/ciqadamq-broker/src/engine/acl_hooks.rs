//! The hooks that apply the topic rules of the official plugins. Each runs just before the hook of the plugin
//! whose rules it applies.

use std::sync::Arc;

use async_trait::async_trait;
use rmqtt::acl::AuthInfo;
use rmqtt::codec::v5::SubscribeAckReason;
use rmqtt::context::ServerContext;
use rmqtt::hook::{Handler, HookResult, Parameter, Priority, ReturnType, Type};
use rmqtt::session::Session;
use rmqtt::types::{Publish, PublishAclResult, Subscribe, SubscribeAclResult};
use serde::Deserialize;

use crate::base::dollar_levels::has_dollar_level;
use crate::base::official::{self, ACL, AUTH_HTTP, AUTH_JWT, HTTP_API};
use crate::sessions::access::plugin_acl::rules::Requester;
use crate::sessions::access::plugin_acl::{Action, Attempt, FileAcl, Source, lists, report};

/// The plugins with topic rules, and their default priorities.
const PLUGINS: [(&str, Priority); 3] = [(AUTH_HTTP, 100), (AUTH_JWT, 50), (ACL, 10)];

#[derive(Deserialize)]
struct HookPriority {
    priority: Option<Priority>,
}

/// Adds a hook for each of these plugins that runs, or that rmqtt-http-api can start. Returns the rules of
/// rmqtt-acl if it is among them.
pub(crate) async fn add_hooks(scx: &ServerContext) -> Option<Arc<FileAcl>> {
    let mut file_acl = None;
    let register = scx.extends.hook_mgr().register();
    for (plugin, default) in PLUGINS {
        if !scx.plugins.is_active(plugin) && !scx.plugins.is_active(HTTP_API) {
            continue;
        }
        // A plugin whose settings cannot be read does not start.
        let order = scx.plugins.read_config_with_required::<HookPriority>(plugin, false, &[]).ok();
        let priority = order.and_then(|(order, _)| order.priority).unwrap_or(default).saturating_add(1);
        let rules = if plugin == ACL {
            let acl = Arc::new(FileAcl::new(scx.clone()).await);
            file_acl = Some(acl.clone());
            RuleSource::File(acl)
        } else {
            RuleSource::List { scx: scx.clone(), plugin }
        };
        for hook in [Type::MessagePublishCheckAcl, Type::ClientSubscribeCheckAcl] {
            register.add_priority(hook, priority, Box::new(rules.clone())).await;
        }
    }
    register.start().await;
    file_acl
}

/// Where a plugin has its rules.
#[derive(Clone)]
enum RuleSource {
    File(Arc<FileAcl>),
    /// The rules are a list in the credential of each login.
    List {
        scx: ServerContext,
        plugin: &'static str,
    },
}

#[derive(Clone, Copy)]
enum Request<'a> {
    Publish(&'a Publish),
    Subscribe(&'a Subscribe),
}

#[async_trait]
impl Handler for RuleSource {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        let (session, request) = match param {
            Parameter::MessagePublishCheckAcl(session, publish) => (session, Request::Publish(publish)),
            Parameter::ClientSubscribeCheckAcl(session, subscribe) => (session, Request::Subscribe(subscribe)),
            _ => return (true, acc),
        };
        // The official plugins never overturn an earlier refusal, so this hook does not either.
        if is_refusal(&acc) {
            return (true, acc);
        }
        let verdict = match self {
            Self::File(acl) => decide_by_file(acl, session, request).await,
            Self::List { scx, plugin } => decide_by_list(scx, plugin, session, request).await,
        };
        // Without a verdict, the request goes on to the plugin.
        (verdict.is_none(), verdict.or(acc))
    }
}

async fn decide_by_file(acl: &FileAcl, session: &Session, request: Request<'_>) -> Option<HookResult> {
    let rules = acl.rules().await?;
    let is_allowed = rules.allows(&Requester::of(session).await, request.action(), request.topic());
    if is_allowed {
        return Some(request.allow());
    }
    let event = match request.action() {
        Action::Publish => "publish_refused",
        Action::Subscribe => "subscribe_refused",
    };
    report(&acl.refusal_lines, event, &session.id, request.topic(), Source::File);
    // Keep the Reason Codes that clients already see: the plugin refuses with Unspecified Error, and a filter that it
    // cannot parse has always been refused with Not Authorized.
    let code = match has_dollar_level(request.topic()) {
        false => SubscribeAckReason::UnspecifiedError,
        true => SubscribeAckReason::NotAuthorized,
    };
    Some(request.refuse(rules.disconnects, code))
}

async fn decide_by_list(
    scx: &ServerContext,
    plugin: &str,
    session: &Session,
    request: Request<'_>,
) -> Option<HookResult> {
    let login = session.auth_info.as_ref()?;
    let plugin_is_right = request.action() == Action::Publish
        && !has_dollar_level(request.topic())
        && lists::wild_names(&session.id).next().is_none();
    if plugin_is_right || !scx.plugins.is_active(plugin) {
        return None;
    }
    let is_allowed = match lists::decide(login, &session.id, request.attempt()) {
        Some(is_allowed) => is_allowed,
        // No rule applies, but the plugin would wrongly find a match, so the request must not reach it.
        None if request.matches_in_plugin(login).await => false,
        None => return None,
    };
    if is_allowed {
        return Some(request.allow());
    }
    let settings = official::settings(scx, plugin).await.unwrap_or_default();
    Some(request.refuse(settings["disconnect_if_pub_rejected"] != false, SubscribeAckReason::NotAuthorized))
}

impl<'a> Request<'a> {
    fn attempt(self) -> Attempt<'a> {
        match self {
            Self::Publish(publish) => Attempt::publish(publish),
            Self::Subscribe(subscribe) => Attempt::read(&subscribe.topic_filter, subscribe.opts.qos()),
        }
    }

    fn topic(self) -> &'a str {
        self.attempt().topic
    }

    fn action(self) -> Action {
        self.attempt().action
    }

    fn allow(self) -> HookResult {
        match self {
            Self::Publish(_) => HookResult::PublishAclResult(PublishAclResult::allow()),
            Self::Subscribe(subscribe) => {
                HookResult::SubscribeAclResult(SubscribeAclResult::new_success(subscribe.opts.qos(), None))
            }
        }
    }

    /// `disconnect` applies to a message, and `code` to a subscription.
    fn refuse(self, disconnect: bool, code: SubscribeAckReason) -> HookResult {
        match self {
            Self::Publish(_) => HookResult::PublishAclResult(PublishAclResult::rejected(disconnect, None)),
            Self::Subscribe(_) => HookResult::SubscribeAclResult(SubscribeAclResult::new_failure(code)),
        }
    }

    async fn matches_in_plugin(self, login: &AuthInfo) -> bool {
        match self {
            Self::Publish(publish) => login.publish_acl(publish, false).await.is_some(),
            Self::Subscribe(subscribe) => login.subscribe_acl(subscribe).await.is_some(),
        }
    }
}

fn is_refusal(verdict: &Option<HookResult>) -> bool {
    match verdict {
        Some(HookResult::PublishAclResult(verdict)) => verdict.is_rejected(),
        Some(HookResult::SubscribeAclResult(verdict)) => verdict.failure(),
        _ => false,
    }
}
