//! Evaluates the `acl` list of a token, or of the response of rmqtt-auth-http to a login.

use rmqtt::acl::{Action as RuleAction, AuthInfo, Permission, Rule};
use rmqtt::types::Id;

use super::{Action, Attempt, applies, applies_exactly, has_wildcard};

/// Whether the first rule that applies allows the attempt. `None` if no rule applies.
pub(crate) fn decide(login: &AuthInfo, id: &Id, attempt: Attempt<'_>) -> Option<bool> {
    if login.superuser {
        return Some(true);
    }
    login.rules.iter().find(|rule| fits(rule, attempt) && covers(rule, id, attempt.topic)).map(is_allow)
}

/// The user name and the client id, if they have a wildcard.
pub(crate) fn wild_names(id: &Id) -> impl Iterator<Item = &str> {
    [id.username.as_deref().unwrap_or_default(), &id.client_id].into_iter().filter(|name| has_wildcard(name))
}

fn is_allow(rule: &Rule) -> bool {
    matches!(rule.permission, Permission::Allow)
}

/// Compares the action, the QoS and the RETAIN flag as rmqtt does.
fn fits(rule: &Rule, attempt: Attempt<'_>) -> bool {
    let has_qos = rule.qos.as_ref().is_none_or(|listed| listed.contains(&attempt.qos));
    match attempt.action {
        Action::Subscribe => !matches!(rule.action, RuleAction::Publish) && has_qos,
        Action::Publish => {
            let has_flag = rule.retain.is_none_or(|retain| retain == attempt.retain || retain && is_allow(rule));
            !matches!(rule.action, RuleAction::Subscribe) && has_qos && has_flag
        }
    }
}

fn covers(rule: &Rule, id: &Id, topic: &str) -> bool {
    // The plugin has already filled in its placeholders, so a wildcard in the rule may come from the client's own name
    // or id.
    let is_widened = |text: &str| is_allow(rule) && wild_names(id).any(|name| text.contains(name));
    match (&rule.topic.eq_topic_filter, rule.topic.topic_filter.as_ref().map(ToString::to_string)) {
        (Some(exact), _) => !is_widened(exact) && applies_exactly(exact, is_allow(rule), topic),
        (None, Some(filter)) => !is_widened(&filter) && applies(&filter, is_allow(rule), topic),
        (None, None) => false,
    }
}
