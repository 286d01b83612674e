//! Applies the topic rules of the official plugins to topics that the plugins cannot match.
//!
//! Each hook comes just before its plugin's, and returns for every other topic at once.

use async_trait::async_trait;
use rmqtt::acl::AuthInfo;
use rmqtt::codec::v5::SubscribeAckReason;
use rmqtt::context::ServerContext;
use rmqtt::hook::{Handler, HookResult, Parameter, Priority, ReturnType, Type};
use rmqtt::session::Session;
use rmqtt::types::{Publish, PublishAclResult, Subscribe, SubscribeAclResult};
use serde::Deserialize;

use super::acl_file::{self, Client};
use super::{escape, escape_name, has_dollar_level};
use crate::engine::official::{self, ACL, AUTH_HTTP, AUTH_JWT, HTTP_API};

/// The plugins with topic rules, and their default priorities.
const PLUGINS: [(&str, Priority); 3] = [(AUTH_HTTP, 100), (AUTH_JWT, 50), (ACL, 10)];

#[derive(Deserialize)]
struct Order {
    priority: Option<Priority>,
}

/// Adds a hook for each of these plugins that runs, or that rmqtt-http-api can start.
pub(crate) async fn add_acl_hooks(scx: &ServerContext) {
    let register = scx.extends.hook_mgr().register();
    for (plugin, default) in PLUGINS {
        if !scx.plugins.is_active(plugin) && !scx.plugins.is_active(HTTP_API) {
            continue;
        }
        // A plugin whose settings cannot be read does not start.
        let order = scx.plugins.read_config_with_required::<Order>(plugin, false, &[]).ok();
        let priority = order.and_then(|(order, _)| order.priority).unwrap_or(default).saturating_add(1);
        for hook in [Type::MessagePublishCheckAcl, Type::ClientSubscribeCheckAcl] {
            register.add_priority(hook, priority, Box::new(Rules { scx: scx.clone(), plugin })).await;
        }
    }
    register.start().await;
}

struct Rules {
    scx: ServerContext,
    plugin: &'static str,
}

#[derive(Clone, Copy)]
enum Request<'a> {
    Publish(&'a Publish),
    Subscribe(&'a Subscribe),
}

#[async_trait]
impl Handler for Rules {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        let (session, request) = match param {
            Parameter::MessagePublishCheckAcl(session, publish) => (session, Request::Publish(publish)),
            Parameter::ClientSubscribeCheckAcl(session, subscribe) => (session, Request::Subscribe(subscribe)),
            _ => return (true, acc),
        };
        // Each plugin upholds an earlier refusal.
        if !has_dollar_level(request.topic()) || is_refusal(&acc) {
            return (true, acc);
        }
        match Box::pin(self.decide(session, request)).await {
            Some(verdict) => (false, verdict),
            None => (true, acc),
        }
    }
}

impl Rules {
    /// `None` leaves the request to the plugin.
    async fn decide(&self, session: &Session, request: Request<'_>) -> Option<Option<HookResult>> {
        let settings = official::settings(&self.scx, self.plugin).await?;
        let disconnect = settings["disconnect_if_pub_rejected"] != false;
        if self.plugin == ACL {
            let client =
                Client { id: &session.id, password: session.password(), protocol: session.protocol().await.ok() };
            let is_allowed = acl_file::allows(&settings["rules"], &client, request.action(), request.topic());
            return Some(Some(if is_allowed { request.allow() } else { request.refuse(disconnect) }));
        }
        let rules = session.auth_info.as_ref()?;
        if let Some((_, verdict)) = request.judge_escaped(rules, disconnect).await {
            return Some(verdict);
        }
        // No rule matches, but the plugin would take `a/+` for a match of `a/$b/c`.
        request.judge(rules, disconnect).await.map(|_| Some(request.refuse(disconnect)))
    }
}

impl<'a> Request<'a> {
    fn topic(self) -> &'a str {
        match self {
            Self::Publish(publish) => &publish.topic,
            Self::Subscribe(subscribe) => &subscribe.topic_filter,
        }
    }

    /// As rmqtt-acl calls it.
    fn action(self) -> &'static str {
        match self {
            Self::Publish(_) => "publish",
            Self::Subscribe(_) => "subscribe",
        }
    }

    fn allow(self) -> HookResult {
        match self {
            Self::Publish(_) => HookResult::PublishAclResult(PublishAclResult::allow()),
            Self::Subscribe(subscribe) => {
                HookResult::SubscribeAclResult(SubscribeAclResult::new_success(subscribe.opts.qos(), None))
            }
        }
    }

    fn refuse(self, disconnect: bool) -> HookResult {
        match self {
            Self::Publish(_) => HookResult::PublishAclResult(PublishAclResult::rejected(disconnect, None)),
            Self::Subscribe(_) => {
                HookResult::SubscribeAclResult(SubscribeAclResult::new_failure(SubscribeAckReason::NotAuthorized))
            }
        }
    }

    /// Applies the rules of a token or of a login's response.
    async fn judge(self, rules: &AuthInfo, disconnect: bool) -> Option<ReturnType> {
        match self {
            Self::Publish(publish) => rules.publish_acl(publish, disconnect).await,
            Self::Subscribe(subscribe) => rules.subscribe_acl(subscribe).await,
        }
    }

    async fn judge_escaped(self, rules: &AuthInfo, disconnect: bool) -> Option<ReturnType> {
        let mut rules = rules.clone();
        for exact in rules.rules.iter_mut().filter_map(|rule| rule.topic.eq_topic_filter.as_mut()) {
            *exact = escape(exact).into_owned();
        }
        match self {
            Self::Publish(publish) => {
                let mut publish = publish.clone();
                publish.topic = escape_name(&publish.topic).into_owned();
                Request::Publish(&publish).judge(&rules, disconnect).await
            }
            Self::Subscribe(subscribe) => {
                let topic_filter = escape_name(&subscribe.topic_filter).into_owned();
                Request::Subscribe(&Subscribe { topic_filter, opts: subscribe.opts.clone() })
                    .judge(&rules, disconnect)
                    .await
            }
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
