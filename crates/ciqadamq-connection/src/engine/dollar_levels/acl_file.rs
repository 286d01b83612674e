//! Evaluates the rules of rmqtt-acl. Each is `[ACCESS, WHO, ACTION, TOPICS]`, and the plugin has checked their form.

use ciqadamq_core::filter_matches;
use rmqtt::types::{Id, Password};
use serde_json::Value;

pub(super) struct Client<'a> {
    pub(super) id: &'a Id,
    pub(super) password: Option<&'a Password>,
    pub(super) protocol: Option<u8>,
}

/// The first rule that matches decides. Without one, the request is refused.
pub(super) fn allows(rules: &Value, client: &Client<'_>, action: &str, topic: &str) -> bool {
    let is_word = |value: &Value, word: &str| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(word));
    for rule in rules.as_array().into_iter().flatten() {
        let is_allow = is_word(&rule[0], "allow");
        let covers_action = rule[2].is_null() || [action, "pubsub", "all"].iter().any(|word| is_word(&rule[2], word));
        let covers_topic = rule[3].as_array().is_none_or(|topics| topics.iter().any(|one| client.matches(one, topic)));
        if covers_action && covers_topic && client.is(&rule[1], is_allow) {
            return is_allow;
        }
    }
    false
}

impl Client<'_> {
    /// `who` is `"all"`, or a table of conditions that must all hold. Only an allow rule compares the password.
    fn is(&self, who: &Value, is_allow: bool) -> bool {
        let holds = |key: &str, actual: Option<&str>| who[key].as_str().is_none_or(|wanted| Some(wanted) == actual);
        let password = who["password"].as_str().filter(|_| is_allow && who["user"].is_string());
        holds("user", self.id.username.as_deref())
            && password.is_none_or(|wanted| self.password.is_some_and(|actual| **actual == *wanted.as_bytes()))
            && holds("clientid", Some(&self.id.client_id))
            && holds("ipaddr", self.id.remote_addr.map(|address| address.ip().to_string()).as_deref())
            && who["protocol"].as_u64().is_none_or(|wanted| Some(wanted) == self.protocol.map(u64::from))
    }

    /// `pattern` is a filter, or `{ eq = TOPIC }`. As in the plugin, a subscription's wildcards count as plain levels.
    fn matches(&self, pattern: &Value, topic: &str) -> bool {
        let username = self.id.username.as_deref().unwrap_or_default();
        let expand = |text: &str| text.replace("%c", &self.id.client_id).replace("%u", username);
        match pattern.as_str() {
            Some(filter) => filter_matches(&expand(filter), topic),
            None => pattern["eq"].as_str().is_some_and(|exact| expand(exact) == topic),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn may_publish(rules: Value, topic: &str) -> bool {
        let id = Id::new(1, 0, None, Some(([192, 0, 2, 1], 1).into()), "lamp".into(), Some("ann".into()));
        let password = Password::from("secret");
        allows(&rules, &Client { id: &id, password: Some(&password), protocol: Some(5) }, "publish", topic)
    }

    #[test]
    fn the_first_matching_rule_decides() {
        for (pattern, is_match) in [
            (json!("homie/#"), true),
            (json!("+/+/+"), true),
            (json!("homie/%c/$state"), true),
            (json!({"eq": "homie/lamp/$state"}), true),
            (json!("homie/+"), false),
            (json!("homie/%u/#"), false),
            (json!({"eq": "homie/#"}), false),
        ] {
            let deny = json!([["deny", "all", "publish", [pattern]], ["allow", "all"]]);
            assert_eq!(may_publish(deny, "homie/lamp/$state"), !is_match, "{pattern}");
            let allow = json!([["deny", "all", "subscribe"], ["ALLOW", "all", "PubSub", [pattern]]]);
            assert_eq!(may_publish(allow, "homie/lamp/$state"), is_match, "{pattern}");
        }
        assert!(!may_publish(Value::Null, "a/$b"));
    }

    #[test]
    fn every_condition_on_the_client_must_hold() {
        let who =
            json!({"user": "ann", "password": "secret", "clientid": "lamp", "ipaddr": "192.0.2.1", "protocol": 5});
        assert!(may_publish(json!([["allow", who]]), "a/$b"));
        for key in ["user", "password", "clientid", "ipaddr", "protocol"] {
            let mut other = who.clone();
            other[key] = if key == "protocol" { json!(4) } else { json!("other") };
            assert!(!may_publish(json!([["allow", other]]), "a/$b"), "{key}");
            assert_eq!(may_publish(json!([["deny", other], ["allow", "all"]]), "a/$b"), key != "password", "{key}");
        }
    }
}
