//! Questions to the ACL, and its verdicts.

use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

/// What is to be done to the topic.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[salvo(schema(name = Action))]
pub enum Action {
    /// `topic` is a topic name
    Publish,
    /// `topic` is a topic filter as it stands in a SUBSCRIBE, with its `$share` or other prefix
    Subscribe,
}

/// A question to the access rule.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = AccessQuestion))]
pub struct AccessQuestion {
    /// login name of a built-in user, or of an external user who has a session
    pub username: String,
    /// client id, for rules that hold `{clientid}`; empty when left out
    #[serde(skip_serializing_if = "String::is_empty")]
    pub clientid: String,
    /// what is to be done
    pub action: Action,
    /// topic name or topic filter
    pub topic: String,
}

/// The answer of the access rule.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = AccessVerdict))]
pub struct AccessVerdict {
    /// whether the built-in ACL allows it now
    pub allowed: bool,
    /// stable name of the rule that allows or of the reason to refuse
    pub rule: String,
    /// the same for people
    pub reason: String,
    /// running plugins that were not asked and may change the result
    pub also_decided_by: Vec<String>,
    /// what the user may do instead; only if it is refused
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = Permitted, required = false))]
    pub permitted: Option<Permitted>,
}

/// The topics that the built-in ACL allows a user.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Permitted))]
pub struct Permitted {
    /// `mqtt` for topics and filters; `regex` for an imported user's regexes, in which `.` separates the levels
    pub syntax: String,
    /// a message's topic must match one of these
    pub publish: Vec<String>,
    /// a filter must lie within one of these
    pub subscribe: Vec<String>,
}
