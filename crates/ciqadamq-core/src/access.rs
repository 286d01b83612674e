//! The ACL. A few lines of configuration cover all users, so it needs no rules per user.
//!
//! A user may subscribe to any filter that lies within `+/{userid}/#` or a fan-out prefix, and an admin also within the
//! admin prefixes. A user may publish only to the configured topics. A superuser may do anything that the protocol
//! allows.

mod response_topics;

use std::sync::Arc;

use arc_swap::ArcSwap;
use thiserror::Error;

use crate::User;
use crate::topic::{
    FilterFault, FilterPrefix, TopicNameFault, filter_contains, has_more_levels, is_valid_filter, is_valid_share_name,
    split_prefix, topic_name_fault,
};

/// The most entries in `acl.publish_topics`. Every publish is compared with all of them.
pub(crate) const PUBLISH_TOPICS_MAX: usize = 64;
/// The maximum number of fan-out prefixes, and of admin prefixes.
pub(crate) const PREFIXES_MAX: usize = 64;
/// The maximum number of levels in a topic name or filter, unless [`AccessRules::with_levels_max`] says otherwise.
pub const LEVELS_MAX: usize = 128;

/// The user and session whose action is checked.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// The user name.
    pub username: &'a str,
    /// The userid, which several user names may share.
    pub userid: &'a str,
    /// The session's client id.
    pub client_id: &'a str,
    /// The user is exempt from the ACL.
    pub superuser: bool,
    /// The user may subscribe within the admin prefixes.
    pub admin: bool,
}

impl<'a> Subject<'a> {
    /// The subject for a session of this user, with the user's current flags.
    pub fn of(user: &'a User, client_id: &'a str) -> Self {
        let User { username, userid, superuser, admin, .. } = user;
        Self { username: username.as_str(), userid: userid.as_str(), client_id, superuser: *superuser, admin: *admin }
    }
}

/// The rule that allows an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grant {
    /// A superuser is exempt from the ACL.
    Superuser,
    /// an entry of `acl.publish_topics`
    PublishTopic(Arc<str>),
    /// `+/{userid}/#`
    OwnTopics,
    /// `{prefix}/#` of `acl.fanout_prefixes`
    FanoutPrefix(Arc<str>),
    /// `{prefix}/#` of `acl.admin_prefixes`
    AdminPrefix(Arc<str>),
}

impl Grant {
    /// Stable name for logs and the API.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Superuser => "superuser",
            Self::PublishTopic(_) => "publish_topic",
            Self::OwnTopics => "own_topics",
            Self::FanoutPrefix(_) => "fanout_prefix",
            Self::AdminPrefix(_) => "admin_prefix",
        }
    }
}

impl std::fmt::Display for Grant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Superuser => f.write_str("superuser"),
            Self::PublishTopic(entry) => write!(f, "acl.publish_topics entry `{entry}`"),
            Self::OwnTopics => f.write_str("own topics `+/{userid}/#`"),
            Self::FanoutPrefix(prefix) => write!(f, "fan-out prefix `{prefix}/#`"),
            Self::AdminPrefix(prefix) => write!(f, "admin prefix `{prefix}/#`"),
        }
    }
}

/// Why a publish is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum PublishRefusal {
    /// The topic is not a valid Topic Name.
    #[error(transparent)]
    TopicName(#[from] TopicNameFault),
    /// No rule allows it.
    #[error("no rule allows publishing to this topic")]
    NotGranted,
    /// The message is addressed to a client id instead of subscribers.
    #[error("messages to a single client id are for superusers")]
    Targeted,
    /// The Response Topic is not one that the user may name.
    #[error(
        "the Response Topic must be one that the user may read, also with its dots as slashes, outside the prefixes for fan-out and admins"
    )]
    ResponseTopic,
    /// Only superusers may publish Retained Messages (`acl.retain`).
    #[error("retained messages are for superusers")]
    RetainNotAllowed,
    /// The user has reached its limit of Retained Messages (`limits.retained_per_user`).
    #[error("the user has reached its limit of retained messages")]
    TooManyRetained,
    /// The message has more than [`crate::USER_PROPERTIES_MAX`] User Properties.
    #[error("a message may have at most {} User Properties", crate::USER_PROPERTIES_MAX)]
    TooManyProperties,
    /// A property violates the standard, and would make a strict subscriber close its connection.
    #[error("a string property holds U+0000, or the response topic a wildcard")]
    Malformed,
    /// The payload is marked as UTF-8, but is not.
    #[error("the payload is not UTF-8, as its format indicator says")]
    PayloadFormat,
    /// The login was revoked.
    #[error("the session's login was revoked")]
    Withdrawn,
    /// The client has already sent DISCONNECT.
    #[error("it came after a DISCONNECT")]
    Left,
    /// The session has no principal.
    #[error("the session belongs to no known user")]
    Unknown,
}

impl PublishRefusal {
    /// Stable name for counters and logs.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::TopicName(_) => "invalid_topic",
            Self::NotGranted => "not_granted",
            Self::Targeted => "targeted",
            Self::ResponseTopic => "response_topic",
            Self::RetainNotAllowed => "retain_not_allowed",
            Self::TooManyRetained => "too_many_retained",
            Self::TooManyProperties => "too_many_properties",
            Self::Malformed => "malformed_properties",
            Self::PayloadFormat => "payload_format",
            Self::Withdrawn => "withdrawn",
            Self::Left => "after_disconnect",
            Self::Unknown => "unknown_user",
        }
    }

    /// The configuration key of the limit that caused the refusal, if a limit did.
    pub fn limit(&self) -> Option<&'static str> {
        match self {
            Self::TopicName(TopicNameFault::TooManyLevels) => Some("limits.topic_levels"),
            Self::TooManyRetained => Some("limits.retained_per_user"),
            _ => None,
        }
    }
}

/// Why a subscription is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SubscribeRefusal {
    /// The filter is not a valid Topic Filter.
    #[error(transparent)]
    Filter(#[from] FilterFault),
    /// The filter starts with `$`.
    #[error("filters that begin with `$` are reserved")]
    Reserved,
    /// The filter uses `$exclusive` or `$limit`, which are turned off.
    #[error("this subscription prefix is not enabled")]
    PrefixDisabled,
    /// No rule contains the filter.
    #[error("no rule contains this filter")]
    NotGranted,
    /// The session has reached its limit of subscriptions (`limits.subscriptions_per_session`).
    #[error("the session has reached its limit of subscriptions")]
    TooMany,
    /// The login was revoked.
    #[error("the session's login was revoked")]
    Withdrawn,
    /// The client has already sent DISCONNECT.
    #[error("it came after a DISCONNECT")]
    Left,
    /// The session has no principal.
    #[error("the session belongs to no known user")]
    Unknown,
}

impl SubscribeRefusal {
    /// Stable name for counters and logs.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Filter(_) => "invalid_filter",
            Self::Reserved => "reserved",
            Self::PrefixDisabled => "prefix_disabled",
            Self::NotGranted => "not_granted",
            Self::TooMany => "too_many_subscriptions",
            Self::Withdrawn => "withdrawn",
            Self::Left => "after_disconnect",
            Self::Unknown => "unknown_user",
        }
    }

    /// The configuration keys of the limits that may have caused the refusal, if a limit did.
    pub fn limit(&self) -> Option<&'static str> {
        match self {
            Self::Filter(FilterFault::TooManyLevels) => Some("limits.topic_levels"),
            Self::TooMany => Some("limits.subscriptions_per_session, limits.subscription_bytes_per_session"),
            _ => None,
        }
    }
}

/// What is wrong with a configured entry.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AccessRulesError {
    /// An entry of `acl.publish_topics` is invalid.
    #[error("acl.publish_topics: `{entry}`: {reason}")]
    PublishTopic {
        /// The invalid entry.
        entry: String,
        /// The problem.
        reason: String,
    },
    /// An entry of `acl.fanout_prefixes` or `acl.admin_prefixes` is invalid.
    #[error("{key}: `{entry}`: {reason}")]
    Prefix {
        /// The configuration key.
        key: &'static str,
        /// The invalid entry.
        entry: String,
        /// The problem.
        reason: String,
    },
    /// A list has too many entries.
    #[error("{key}: at most {max} entries")]
    TooMany {
        /// The configuration key.
        key: &'static str,
        /// The limit.
        max: usize,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum TemplateLevel {
    Literal(Box<str>),
    UserId,
    Username,
    ClientId,
}

/// A topic name in which a whole level may be `{userid}`, `{username}` or `{clientid}`.
///
/// The value is compared as one literal level: a client id with `/` or `+` in it reaches no other topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopicTemplate {
    text: Arc<str>,
    levels: Vec<TemplateLevel>,
}

impl TopicTemplate {
    /// Reads an entry.
    pub fn new(text: &str) -> Result<Self, String> {
        if let Some(fault) = topic_name_fault(text) {
            return Err(fault.to_string());
        }
        let levels = text.split('/').map(|level| match level {
            "{userid}" => Ok(TemplateLevel::UserId),
            "{username}" => Ok(TemplateLevel::Username),
            "{clientid}" => Ok(TemplateLevel::ClientId),
            level if level.contains(['{', '}']) => {
                Err(format!("`{level}`: a placeholder is a whole level, one of {{userid}}, {{username}}, {{clientid}}"))
            }
            level => Ok(TemplateLevel::Literal(level.into())),
        });
        Ok(Self { text: text.into(), levels: levels.collect::<Result<_, _>>()? })
    }

    /// Whether `topic` is this template filled in for `subject`.
    pub fn matches(&self, subject: &Subject<'_>, topic: &str) -> bool {
        let mut actual = topic.split('/');
        self.levels.iter().all(|level| {
            actual.next().is_some_and(|actual| match level {
                TemplateLevel::Literal(text) => actual == &**text,
                TemplateLevel::UserId => actual == subject.userid,
                TemplateLevel::Username => actual == subject.username,
                TemplateLevel::ClientId => actual == subject.client_id,
            })
        }) && actual.next().is_none()
    }

    fn fill(&self, subject: &Subject<'_>) -> String {
        let levels = self.levels.iter().zip(self.text.split('/')).map(|(level, written)| {
            let name = match level {
                TemplateLevel::Literal(_) => written,
                TemplateLevel::UserId => subject.userid,
                TemplateLevel::Username => subject.username,
                TemplateLevel::ClientId => subject.client_id,
            };
            if name.is_empty() { written } else { name }
        });
        levels.collect::<Vec<_>>().join("/")
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Prefix {
    name: Arc<str>,
    filter: String,
}

/// The ACL as configured. Reading it takes no lock, also while it is being replaced.
#[derive(Debug)]
pub struct AccessRules {
    settings: ArcSwap<Settings>,
    levels_max: usize,
}

impl Clone for AccessRules {
    fn clone(&self) -> Self {
        Self { settings: self.settings.load_full().into(), levels_max: self.levels_max }
    }
}

/// The part that can be reloaded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Settings {
    publish_topics: Vec<TopicTemplate>,
    fanout: Vec<Prefix>,
    admin: Vec<Prefix>,
    limit_prefixes: bool,
    retain_for_superusers: bool,
    has_p2p_topics: bool,
    disconnects: Option<bool>,
}

impl AccessRules {
    /// Parses the configured lists, and reports all their problems at once.
    pub fn new(
        publish_topics: &[String],
        fanout_prefixes: &[String],
        admin_prefixes: &[String],
    ) -> Result<Self, Vec<AccessRulesError>> {
        let mut errors = Vec::new();
        if publish_topics.len() > PUBLISH_TOPICS_MAX {
            errors.push(AccessRulesError::TooMany { key: "acl.publish_topics", max: PUBLISH_TOPICS_MAX });
        }
        let mut templates = Vec::new();
        for entry in publish_topics {
            match TopicTemplate::new(entry) {
                Ok(template) => templates.push(template),
                Err(reason) => errors.push(AccessRulesError::PublishTopic { entry: entry.clone(), reason }),
            }
        }
        let fanout = prefixes("acl.fanout_prefixes", fanout_prefixes, &mut errors);
        let admin = prefixes("acl.admin_prefixes", admin_prefixes, &mut errors);
        if errors.is_empty() {
            let settings = Settings { publish_topics: templates, fanout, admin, ..Settings::default() };
            Ok(Self { settings: ArcSwap::from_pointee(settings), levels_max: LEVELS_MAX })
        } else {
            Err(errors)
        }
    }

    /// Allows the subscription prefixes `$exclusive/` and `$limit/{n}/`, which are off by default.
    #[must_use]
    pub fn with_limit_prefixes(self, on: bool) -> Self {
        self.with(|settings| settings.limit_prefixes = on)
    }

    /// Limits the levels of topic names and filters, also for superusers, because rmqtt walks them recursively.
    #[must_use]
    pub fn with_levels_max(mut self, levels: usize) -> Self {
        self.levels_max = levels.max(1);
        self
    }

    /// Allows only superusers to set the RETAIN flag.
    #[must_use]
    pub fn with_retain_for_superusers(self, on: bool) -> Self {
        self.with(|settings| settings.retain_for_superusers = on)
    }

    /// Says that rmqtt-p2p-messaging runs. A Response Topic may then not have the form that addresses a client id.
    #[must_use]
    pub fn with_p2p_topics(self, on: bool) -> Self {
        self.with(|settings| settings.has_p2p_topics = on)
    }

    /// Decides whether a refused publish closes the connection, in place of the ACL plugin's fixed setting.
    #[must_use]
    pub fn with_disconnect(self, on: bool) -> Self {
        self.with(|settings| settings.disconnects = Some(on))
    }

    fn with(self, change: impl FnOnce(&mut Settings)) -> Self {
        let mut settings = self.settings.into_inner();
        change(Arc::make_mut(&mut settings));
        Self { settings: settings.into(), levels_max: self.levels_max }
    }

    /// Adopts all settings of `new` except the limit on levels, and returns whether any differed.
    pub fn replace(&self, new: &Self) -> bool {
        let new = new.settings.load_full();
        self.settings.swap(new.clone()) != new
    }

    /// The value of [`Self::with_disconnect`].
    pub fn disconnects(&self) -> Option<bool> {
        self.settings.load().disconnects
    }

    /// Whether `subject` may set the retain flag of a message or Will that it may publish.
    pub fn may_retain(&self, subject: &Subject<'_>) -> Result<(), PublishRefusal> {
        if !subject.superuser && self.settings.load().retain_for_superusers {
            return Err(PublishRefusal::RetainNotAllowed);
        }
        Ok(())
    }

    /// Whether `subject` may publish to `topic`, and have a Will there.
    pub fn may_publish(&self, subject: &Subject<'_>, topic: &str) -> Result<Grant, PublishRefusal> {
        if let Some(fault) = topic_name_fault(topic) {
            return Err(fault.into());
        }
        if has_more_levels(topic, self.levels_max) {
            return Err(TopicNameFault::TooManyLevels.into());
        }
        if subject.superuser {
            return Ok(Grant::Superuser);
        }
        self.settings
            .load()
            .publish_topics
            .iter()
            .find(|template| template.matches(subject, topic))
            .map(|template| Grant::PublishTopic(template.text.clone()))
            .ok_or(PublishRefusal::NotGranted)
    }

    /// Whether `subject` may subscribe to `raw_filter`, which still has its prefix, such as `$share/g/`.
    pub fn may_subscribe(&self, subject: &Subject<'_>, raw_filter: &str) -> Result<Grant, SubscribeRefusal> {
        let (prefix, filter) = split_prefix(raw_filter)?;
        self.may_subscribe_split(subject, prefix, filter)
    }

    /// Like [`Self::may_subscribe`], for a filter whose prefix was already split off.
    pub fn may_subscribe_split(
        &self,
        subject: &Subject<'_>,
        prefix: Option<FilterPrefix<'_>>,
        filter: &str,
    ) -> Result<Grant, SubscribeRefusal> {
        is_valid_filter(filter)?;
        if has_more_levels(filter, self.levels_max) {
            return Err(FilterFault::TooManyLevels.into());
        }
        let settings = self.settings.load();
        match prefix {
            Some(FilterPrefix::Share(name)) if !is_valid_share_name(name) => return Err(FilterFault::Prefix.into()),
            Some(FilterPrefix::Exclusive | FilterPrefix::Limit(_)) if !settings.limit_prefixes => {
                return Err(SubscribeRefusal::PrefixDisabled);
            }
            _ => {}
        }
        if !matches!(split_prefix(filter), Ok((None, _))) {
            return Err(FilterFault::NestedPrefix.into());
        }
        if subject.superuser {
            return Ok(Grant::Superuser);
        }
        if filter.starts_with('$') {
            return Err(SubscribeRefusal::Reserved);
        }
        if own_topics_contain(subject.userid, filter) {
            return Ok(Grant::OwnTopics);
        }
        if let Some(prefix) = containing(&settings.fanout, filter) {
            return Ok(Grant::FanoutPrefix(prefix));
        }
        if let Some(prefix) = containing(&settings.admin, filter).filter(|_| subject.admin) {
            return Ok(Grant::AdminPrefix(prefix));
        }
        Err(SubscribeRefusal::NotGranted)
    }

    /// The entries of `acl.publish_topics` with the names of `subject`. A placeholder is not replaced if its value is
    /// empty.
    pub fn publish_topics(&self, subject: &Subject<'_>) -> Vec<String> {
        self.settings.load().publish_topics.iter().map(|template| template.fill(subject)).collect()
    }

    /// The filters of the fan-out prefixes and the admin prefixes. Their topics belong to no single user.
    pub fn shared_filters(&self) -> Vec<String> {
        let settings = self.settings.load();
        settings.fanout.iter().chain(&settings.admin).map(|prefix| prefix.filter.clone()).collect()
    }

    /// The filters a client of `subject` is subscribed to by the server, if automatic subscription is on.
    pub fn automatic_filters(&self, subject: &Subject<'_>) -> Vec<String> {
        let settings = self.settings.load();
        let own = format!("+/{}/#", subject.userid);
        let admin = if subject.admin { &settings.admin[..] } else { &[] };
        std::iter::once(own).chain(settings.fanout.iter().chain(admin).map(|p| p.filter.clone())).collect()
    }
}

/// `filter_contains("+/{userid}/#", filter)` without building the grant.
fn own_topics_contain(userid: &str, filter: &str) -> bool {
    let mut levels = filter.split('/');
    let first = levels.next().unwrap_or_default();
    first != "#" && !first.starts_with('$') && levels.next() == Some(userid)
}

fn containing(prefixes: &[Prefix], filter: &str) -> Option<Arc<str>> {
    prefixes.iter().find(|p| filter_contains(&p.filter, filter)).map(|p| p.name.clone())
}

fn prefixes(key: &'static str, entries: &[String], errors: &mut Vec<AccessRulesError>) -> Vec<Prefix> {
    if entries.len() > PREFIXES_MAX {
        errors.push(AccessRulesError::TooMany { key, max: PREFIXES_MAX });
    }
    let mut prefixes = Vec::new();
    for entry in entries {
        let reason = match topic_name_fault(entry) {
            Some(fault) => Some(fault.to_string()),
            None if entry.starts_with('$') => Some("prefixes that begin with `$` are reserved".into()),
            None if entry.ends_with('/') => Some("leave out the `/` at the end; `/#` is added".into()),
            None => None,
        };
        match reason {
            Some(reason) => errors.push(AccessRulesError::Prefix { key, entry: entry.clone(), reason }),
            None => prefixes.push(Prefix { name: entry.as_str().into(), filter: format!("{entry}/#") }),
        }
    }
    prefixes
}

#[cfg(test)]
mod tests;
