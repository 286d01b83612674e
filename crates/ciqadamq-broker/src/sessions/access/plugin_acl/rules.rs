//! Evaluates the rules of rmqtt-acl. Each is `[ACCESS, WHO, ACTION, TOPICS]`, and the plugin has checked their form.

use std::borrow::Cow;

use rmqtt::session::Session;
use rmqtt::types::{ConnectInfo, Id, Password};
use serde_json::Value;

use super::{Action, applies, applies_exactly};

const USERNAME: &str = "%u";
const CLIENT_ID: &str = "%c";

/// The settings of the plugin.
pub(crate) struct Rules {
    all: Vec<Rule>,
    /// The plugin's setting `disconnect_if_pub_rejected`.
    pub(crate) disconnects: bool,
}

pub(crate) struct Requester<'a> {
    id: &'a Id,
    password: Option<&'a Password>,
    protocol: Option<u8>,
}

struct Rule {
    is_allow: bool,
    who: Who,
    actions: Vec<Action>,
    /// `None` stands for all topics.
    patterns: Option<Vec<Pattern>>,
}

/// The conditions on a client, which must all hold.
struct Who {
    user: Option<String>,
    password: Option<String>,
    client_id: Option<String>,
    address: Option<String>,
    protocol: Option<u64>,
}

struct Pattern {
    text: String,
    /// Whether the pattern was written as `{ eq = TEXT }`.
    is_exact: bool,
}

impl Rules {
    pub(crate) fn new(settings: &Value) -> Self {
        Self {
            all: settings["rules"].as_array().into_iter().flatten().map(Rule::new).collect(),
            disconnects: settings["disconnect_if_pub_rejected"] != false,
        }
    }

    /// The first rule that applies decides. Without one, the request is refused.
    pub(crate) fn allows(&self, client: &Requester<'_>, action: Action, topic: &str) -> bool {
        let mut own = self.all.iter().filter(|rule| rule.actions.contains(&action) && rule.who.includes(client));
        own.find(|rule| rule.applies_to(client.id, topic)).is_some_and(|rule| rule.is_allow)
    }
}

impl<'a> Requester<'a> {
    pub(crate) async fn of(session: &'a Session) -> Self {
        Self { id: &session.id, password: session.password(), protocol: session.protocol().await.ok() }
    }

    /// A client that has no session yet.
    pub(super) fn at_login(info: &'a ConnectInfo) -> Self {
        Self { id: info.id(), password: info.password(), protocol: Some(info.proto_ver()) }
    }

    pub(super) fn id(&self) -> &'a Id {
        self.id
    }
}

impl Rule {
    fn new(rule: &Value) -> Self {
        let is_allow = rule[0].as_str().is_some_and(|access| access.eq_ignore_ascii_case("allow"));
        let actions = match rule[2].as_str().unwrap_or("all").to_lowercase().as_str() {
            "publish" => vec![Action::Publish],
            "subscribe" => vec![Action::Subscribe],
            "pubsub" | "all" => vec![Action::Publish, Action::Subscribe],
            _ => Vec::new(),
        };
        let patterns = rule[3].as_array().map(|patterns| patterns.iter().filter_map(Pattern::new).collect());
        Self { is_allow, who: Who::new(&rule[1], is_allow), actions, patterns }
    }

    fn applies_to(&self, id: &Id, topic: &str) -> bool {
        let Some(patterns) = &self.patterns else { return true };
        patterns.iter().any(|pattern| pattern.applies_to(id, self.is_allow, topic))
    }
}

impl Who {
    /// `who` is `"all"` or a table. Only an allow rule for a user compares the password.
    fn new(who: &Value, is_allow: bool) -> Self {
        let text = |key: &str| who[key].as_str().map(String::from);
        Self {
            user: text("user"),
            password: text("password").filter(|_| is_allow && who["user"].is_string()),
            client_id: text("clientid"),
            address: text("ipaddr"),
            protocol: who["protocol"].as_u64(),
        }
    }

    fn includes(&self, Requester { id, password, protocol }: &Requester<'_>) -> bool {
        let has_password = |wanted: &String| password.is_some_and(|actual| **actual == *wanted.as_bytes());
        let has_address = |wanted: &String| id.remote_addr.is_some_and(|actual| actual.ip().to_string() == *wanted);
        self.user.as_deref().is_none_or(|wanted| Some(wanted) == id.username.as_deref())
            && self.password.as_ref().is_none_or(has_password)
            && self.client_id.as_deref().is_none_or(|wanted| wanted == &*id.client_id)
            && self.address.as_ref().is_none_or(has_address)
            && self.protocol.is_none_or(|wanted| Some(wanted) == protocol.map(u64::from))
    }
}

impl Pattern {
    fn new(pattern: &Value) -> Option<Self> {
        let text = pattern.as_str().or(pattern["eq"].as_str())?;
        Some(Self { text: text.into(), is_exact: !pattern.is_string() })
    }

    fn applies_to(&self, id: &Id, is_allow: bool, topic: &str) -> bool {
        let username = id.username.as_deref().unwrap_or_default();
        if is_allow && (self.is_widened_by(USERNAME, username) || self.is_widened_by(CLIENT_ID, &id.client_id)) {
            return false;
        }
        let text = self.fill(username, &id.client_id);
        if self.is_exact { applies_exactly(&text, is_allow, topic) } else { applies(&text, is_allow, topic) }
    }

    /// Whether filling in `value` would widen the pattern. That is so if the value is not exactly one plain level, or
    /// if it would start the topic with `$`.
    fn is_widened_by(&self, placeholder: &str, value: &str) -> bool {
        let is_one_level = !value.is_empty() && !value.contains(['/', '+', '#']);
        let is_reserved = self.text.starts_with(placeholder) && value.starts_with('$');
        is_reserved || !is_one_level && self.text.contains(placeholder)
    }

    /// Replaces `%u` and `%c`. A placeholder inside a user name or client id is not replaced.
    fn fill(&self, username: &str, client_id: &str) -> Cow<'_, str> {
        if !self.text.contains('%') {
            return self.text.as_str().into();
        }
        let parts: Vec<_> = self.text.split(USERNAME).map(|part| part.replace(CLIENT_ID, client_id)).collect();
        parts.join(username).into()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn allows(rules: Value, client_id: &str, action: Action, topic: &str) -> bool {
        let id = Id::new(1, 0, None, Some(([192, 0, 2, 1], 1).into()), client_id.into(), Some("ann".into()));
        let password = Password::from("secret");
        let client = Requester { id: &id, password: Some(&password), protocol: Some(5) };
        Rules::new(&json!({"rules": rules})).allows(&client, action, topic)
    }

    fn may_publish(rules: Value, topic: &str) -> bool {
        allows(rules, "lamp", Action::Publish, topic)
    }

    #[test]
    fn an_allow_rule_must_cover_a_filter_and_a_deny_rule_need_only_overlap_it() {
        for (pattern, filter, is_covered, is_met) in [
            (json!("a/+/+"), "a/+/#", false, true),
            (json!("a/+/+"), "a/b/+", true, true),
            (json!("a/#"), "a", true, true),
            (json!("a/b"), "a/+", false, true),
            (json!("a/b"), "a/b/#", false, true),
            (json!("a/b"), "a/+/c", false, false),
            (json!("a/+"), "+/b", false, true),
            (json!("$SYS/#"), "#", false, false),
            (json!("#"), "$SYS/#", false, false),
            (json!({"eq": "a/b"}), "a/+", false, true),
            (json!({"eq": "#"}), "#", true, true),
            (json!({"eq": "#"}), "a/#", false, false),
        ] {
            let allow = json!([["allow", "all", "subscribe", [pattern]]]);
            assert_eq!(allows(allow, "lamp", Action::Subscribe, filter), is_covered, "allow {pattern}, {filter}");
            let deny = json!([["deny", "all", "subscribe", [pattern]], ["allow", "all"]]);
            assert_eq!(allows(deny, "lamp", Action::Subscribe, filter), !is_met, "deny {pattern}, {filter}");
        }
    }

    #[test]
    fn a_client_id_cannot_widen_a_rule() {
        let rules = || json!([["allow", "all", "pubsub", ["%c/state", "d/%c/#"]]]);
        assert!(allows(rules(), "lamp", Action::Subscribe, "d/lamp/#"));
        for (client_id, filter) in
            [("+", "d/lamp/#"), ("#", "d/#"), ("lamp/a", "d/lamp/a"), ("%u", "d/ann"), ("$SYS", "$SYS/state")]
        {
            assert!(!allows(rules(), client_id, Action::Subscribe, filter), "{client_id}");
        }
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
