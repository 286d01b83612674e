//! Finds the mistakes in the rules of rmqtt-acl that the plugin does not report, or reports without naming the rule.
//!
//! The plugin ignores a condition that it does not understand, and the rule then applies to more clients than it names.

use std::net::IpAddr;

use serde_json::Value;

use super::validate::Findings;

const ACCESSES: [&str; 2] = ["allow", "deny"];
const ACTIONS: [&str; 5] = ["connect", "publish", "subscribe", "pubsub", "all"];
const TEXT_CONDITIONS: [&str; 3] = ["user", "clientid", "ipaddr"];
const NO_RULES_REMEDY: &str = "write your rules as in configs/plugins/rmqtt-acl.toml. To allow every topic, write \
    rules = [[\"allow\", \"all\", \"pubsub\"]]. To allow only what another plugin grants, write \
    rules = [[\"deny\", \"all\"]]";

/// The findings never quote a rule, because it may hold a password. `has_acl` tells whether the built-in ACL is on.
pub(super) fn inspect(settings: &Value, has_acl: bool, findings: &mut Findings) {
    match effect_of_no_rules(&settings["rules"]) {
        None => {}
        Some(effect) if has_acl => findings.warnings.push(effect.into()),
        Some(effect) => {
            // Warnings are not shown beside an error, and an unknown key is probably the cause.
            let causes: String = findings.warnings.iter().map(|warning| format!(" ({warning})")).collect();
            findings.errors.push(format!("the built-in ACL is off, and {effect}{causes}; {NO_RULES_REMEDY}"));
        }
    }
    for (index, rule) in settings["rules"].as_array().into_iter().flatten().enumerate() {
        findings.errors.extend(error_of(rule).map(|error| format!("rules[{index}] {error}")));
        if has_unmatchable_address(&rule[1]) && is_one_of(&rule[0], &["allow"]) {
            findings.warnings.push(format!("rules[{index}] allows nobody, because its ipaddr is not one IP address"));
        }
    }
}

fn effect_of_no_rules(rules: &Value) -> Option<&'static str> {
    match rules {
        Value::Null => Some("the file has no `rules`, so the plugin's own rules would allow nearly everything"),
        Value::Array(rules) if rules.is_empty() => Some("`rules` is empty, so the plugin would refuse everything"),
        _ => None,
    }
}

fn error_of(rule: &Value) -> Option<&'static str> {
    let is_allow = is_one_of(&rule[0], &["allow"]);
    if !is_one_of(&rule[0], &ACCESSES) {
        Some("must start with \"allow\" or \"deny\"")
    } else if !rule[2].is_null() && !is_one_of(&rule[2], &ACTIONS) {
        Some(
            "needs the action \"subscribe\" (read), \"publish\" (write), \"pubsub\" (readwrite), \"connect\" or \"all\"",
        )
    } else if is_allow && has_only_ignored_conditions(&rule[1]) {
        Some("would allow every client; name the clients with user, clientid or ipaddr in quotes, or write \"all\"")
    } else if !is_allow && has_unmatchable_address(&rule[1]) {
        Some("would deny nobody, because its ipaddr is not one IP address; write a rule for each address")
    } else {
        None
    }
}

fn is_one_of(value: &Value, words: &[&str]) -> bool {
    value.as_str().is_some_and(|text| words.iter().any(|word| text.eq_ignore_ascii_case(word)))
}

fn has_only_ignored_conditions(who: &Value) -> bool {
    let has_condition = TEXT_CONDITIONS.iter().any(|key| who[key].is_string()) || who["protocol"].is_u64();
    who.as_object().is_some_and(|conditions| !conditions.is_empty()) && !has_condition
}

/// The plugin compares the text with the client's address in its canonical form.
fn has_unmatchable_address(who: &Value) -> bool {
    let is_canonical = |text: &str| text.parse::<IpAddr>().is_ok_and(|address| address.to_string() == text);
    who["ipaddr"].as_str().is_some_and(|text| !is_canonical(text))
}
