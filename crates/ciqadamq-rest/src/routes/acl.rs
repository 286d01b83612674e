//! `/api/v1/acl/check`: reports what the ACL would decide, and why.

use ciqadamq_api::{AccessQuestion, AccessVerdict, Action};
use ciqadamq_core::{AccessRules, FilterPrefix, Grant, Permissions, Subject, names_event, split_prefix};
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use super::permissions::Actor;
use crate::app::Call;
use crate::body::read_object;
use crate::error::ApiError;
use crate::json::Object;
use crate::reply::{Answer, Reply};
use crate::state::PluginView;

fn read_question(mut object: Object) -> Result<AccessQuestion, ApiError> {
    let question = AccessQuestion {
        username: object.required_string("username")?,
        clientid: object.string("clientid")?.unwrap_or_default(),
        action: match object.required_string("action")?.as_str() {
            "publish" => Action::Publish,
            "subscribe" => Action::Subscribe,
            _ => return Err(ApiError::field("action", "`action` must be `publish` or `subscribe`")),
        },
        topic: object.required_string("topic")?,
    };
    object.finish()?;
    Ok(question)
}

fn new_verdict(allowed: bool, rule: &str, reason: impl Into<String>) -> AccessVerdict {
    AccessVerdict { allowed, rule: rule.into(), reason: reason.into(), also_decided_by: Vec::new(), permitted: None }
}

/// Names the plugins that also decide. They cannot be asked, because their rules depend on a live connection.
fn mention_plugins(verdict: &mut AccessVerdict, plugins: Option<Vec<PluginView>>, topic: &str) {
    let Some(plugins) = plugins else {
        verdict.reason += "; a plugin is being started or stopped and may also decide";
        return;
    };
    let decides = |plugin: &PluginView| match plugin.name.as_str() {
        "rmqtt-acl" | "rmqtt-auth-http" => verdict.allowed && verdict.rule != Grant::Superuser.as_str(),
        // These change the topic before the ACL sees it.
        "rmqtt-topic-rewrite" => true,
        "rmqtt-delayed" => topic.starts_with("$delayed/"),
        "rmqtt-p2p-messaging" => topic.contains("p2p/"),
        _ => false,
    };
    verdict.also_decided_by = plugins.into_iter().filter(|p| p.active && decides(p)).map(|p| p.name).collect();
    if !verdict.also_decided_by.is_empty() {
        verdict.reason += &format!("; {} may decide otherwise", verdict.also_decided_by.join(" and "));
    }
}

fn by_rules(rules: &AccessRules, subject: &Subject<'_>, action: Action, topic: &str) -> AccessVerdict {
    let verdict = match action {
        Action::Publish => rules.may_publish(subject, topic).map_err(|refusal| (refusal.as_str(), refusal.to_string())),
        Action::Subscribe => {
            rules.may_subscribe(subject, topic).map_err(|refusal| (refusal.as_str(), refusal.to_string()))
        }
    };
    match verdict {
        Ok(grant) => new_verdict(true, grant.as_str(), grant.to_string()),
        Err((rule, reason)) => new_verdict(false, rule, reason),
    }
}

/// The verdict for a RabbitMQ user. It names the regex that decided, unless a general rule refuses the topic.
fn by_permissions(
    rules: &AccessRules,
    subject: &Subject<'_>,
    own: &Permissions,
    action: Action,
    topic: &str,
) -> AccessVerdict {
    let (ruling, refusal) = match (action, split_prefix(topic)) {
        (Action::Publish, _) => {
            let refusal = rules.may_publish_with(subject, Some(own), topic).err();
            (own.publish(subject, topic), refusal.map(|refusal| (refusal.as_str(), refusal.to_string())))
        }
        (Action::Subscribe, Ok((prefix, filter))) => {
            let refusal = rules.may_subscribe_with(subject, Some(own), prefix, filter, None).err();
            (
                own.subscribe(subject, prefix, filter, None),
                refusal.map(|refusal| (refusal.as_str(), refusal.to_string())),
            )
        }
        (Action::Subscribe, Err(_)) => return by_rules(rules, subject, action, topic),
    };
    match refusal {
        Some((rule, reason)) if ruling.allowed => new_verdict(false, rule, reason),
        _ => new_verdict(ruling.allowed, ruling.rule, ruling.to_string()),
    }
}

/// Whether a topic or filter can match an event about users. The connection plugin refuses those, whatever the ACL allows.
fn names_events(action: Action, topic: &str) -> bool {
    let topic = match (action, split_prefix(topic)) {
        (Action::Subscribe, Ok((_, filter))) => filter,
        _ => topic,
    };
    names_event(topic)
}

/// Whether a subscription names a declared group. A node that cannot tell says no.
async fn names_declared_group(call: &Call, question: &AccessQuestion) -> bool {
    let (Action::Subscribe, Ok((Some(FilterPrefix::Share(name)), filter)), Ok(operations)) =
        (question.action, split_prefix(&question.topic), call.operations())
    else {
        return false;
    };
    matches!(operations.group_details(name, filter).await, Ok(Some(group)) if group.declaration.is_some())
}

/// Check a topic against the ACL
///
/// Whether this user would be allowed this action on this topic, and by which rule. 404 if the name has neither a built-in
/// user nor a session of an external user.
#[endpoint(
    operation_id = "check_access", tags("acl"),
    request_body = AccessQuestion,
    responses((status_code = 200, description = "the ACL decision", body = AccessVerdict))
)]
pub(crate) async fn check_access(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let config = &call.app.config;
    let question = read_question(read_object(req, config.body_bytes_max, config.request_timeout).await?.object()?)?;
    let actor = Actor::find(call, &question.username, &question.clientid)?.ok_or_else(ApiError::no_such_user)?;
    let subject = actor.subject(&question.clientid);
    let mut verdict = if actor.is_banned {
        new_verdict(false, "userid_banned", "the userid is banned")
    } else if !actor.may_log_in() {
        new_verdict(false, "user_disabled", "the user may not log in")
    } else if actor.is_service_user() {
        new_verdict(
            false,
            "service_decides",
            "only the HTTP service can allow it, and a check does not ask the service",
        )
    } else if !config.acl_enabled {
        new_verdict(true, "acl_disabled", "the ACL is off on this node")
    } else if let Some(own) = actor.permissions().filter(|_| !subject.superuser) {
        by_permissions(&call.app.deps.rules, &subject, &own, question.action, &question.topic)
    } else {
        by_rules(&call.app.deps.rules, &subject, question.action, &question.topic)
    };
    if actor.may_log_in() && !subject.superuser && names_events(question.action, &question.topic) {
        verdict = new_verdict(false, "reserved", "only superusers may use the topics of events");
    }
    if verdict.allowed && !subject.superuser && names_declared_group(call, &question).await {
        verdict.reason += "; but the group is declared, so the user can join it only if it is in limits.trusted_users";
    }
    if actor.may_log_in() {
        mention_plugins(&mut verdict, call.app.this.view.plugins().await, &question.topic);
    }
    verdict.permitted = actor.permitted(&call.app, &question.clientid).filter(|_| !verdict.allowed);
    Reply::json(&verdict)
}
