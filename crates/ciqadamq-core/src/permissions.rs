//! ACL decisions for users with a [`Profile`], made as RabbitMQ's MQTT plugin makes them.

mod backends;
mod exchanges;

use std::fmt;
use std::sync::{Arc, OnceLock};

use crate::pattern::{ANYTHING, allows};
use crate::{
    AccessRules, FilterPrefix, Grant, Pattern, Profile, PublishRefusal, Subject, SubscribeRefusal, User, mqtt_exchange,
};

/// A session remembers its first few allowed topics, so a device rarely runs a regex.
const REMEMBERED_TOPICS: usize = 4;
const REMEMBERED_TOPIC_BYTES_MAX: usize = 96;

/// A profile as one session uses it. It remembers verdicts, so every call must pass the same [`Subject`].
#[derive(Debug)]
pub struct Permissions {
    profile: Arc<Profile>,
    may_write_exchange: OnceLock<bool>,
    allowed_topics: [OnceLock<Box<str>>; REMEMBERED_TOPICS],
}

/// A verdict and the permission that decided it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ruling<'a> {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The stable name of the permission, such as `topic_read`.
    pub rule: &'static str,
    /// Its regex. `None` if a missing row decided.
    pub regex: Option<&'a str>,
}

/// What a user does to a queue or an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceAccess {
    /// Declares or deletes it.
    Configure,
    /// Publishes to an exchange, or binds a queue.
    Write,
    /// Binds to an exchange, or takes messages from a queue.
    Read,
}

const NO_PERMISSIONS: Ruling<'static> = Ruling { allowed: false, rule: "no_permissions", regex: None };

impl fmt::Display for Ruling<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = self.rule.replace('_', " ");
        match (self.regex, self.allowed) {
            (Some(regex), true) => write!(f, "the RabbitMQ {rule} regex `{regex}` matches"),
            (Some(regex), false) => write!(f, "the RabbitMQ {rule} regex `{regex}` does not match"),
            (None, true) => f.write_str("the RabbitMQ user was imported with --unrestricted"),
            (None, false) => write!(f, "the RabbitMQ user has {rule}"),
        }
    }
}

impl Permissions {
    /// `None` for a native user. Each call parses the profile, which [`crate::Account::permissions`] avoids.
    pub fn of(user: &User) -> Option<Self> {
        user.password.profile().map(Profile::into_shared).map(Self::new)
    }

    pub(crate) fn new(profile: Arc<Profile>) -> Self {
        Self { profile, may_write_exchange: OnceLock::new(), allowed_topics: Default::default() }
    }

    /// The user's profile.
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// Judges a publish to a Topic Name.
    pub fn publish(&self, subject: &Subject<'_>, topic: &str) -> Ruling<'_> {
        self.write(subject, || routing_key(topic))
    }

    /// Judges a publish with an AMQP routing key.
    pub fn write(&self, subject: &Subject<'_>, key: impl FnOnce() -> String) -> Ruling<'_> {
        let Some(resources) = &self.profile.resources else { return NO_PERMISSIONS };
        if !self.may_write_exchange.get_or_init(|| allows(&resources.write, mqtt_exchange())) {
            return Ruling { allowed: false, rule: "exchange_write", regex: Some(&resources.write) };
        }
        self.topic(subject, "topic_write", self.profile.mqtt_topics().map(|row| &*row.write), key)
    }

    /// Judges a binding to the MQTT exchange with this binding key.
    pub fn read(&self, subject: &Subject<'_>, key: &str) -> Ruling<'_> {
        let exchange = self.resource(ResourceAccess::Read, mqtt_exchange());
        if !exchange.allowed {
            return exchange;
        }
        self.topic(subject, "topic_read", self.profile.mqtt_topics().map(|row| &*row.read), || key.into())
    }

    /// Judges the use of a queue or an exchange by its name.
    pub fn resource(&self, access: ResourceAccess, name: &str) -> Ruling<'_> {
        let Some(resources) = &self.profile.resources else { return NO_PERMISSIONS };
        let (rule, regex) = match access {
            ResourceAccess::Configure => ("configure", &resources.configure),
            ResourceAccess::Write => ("write", &resources.write),
            ResourceAccess::Read => ("read", &resources.read),
        };
        Ruling { allowed: allows(regex, name), rule, regex: Some(regex) }
    }

    /// Judges a subscription. RabbitMQ has one queue for QoS 0 and one for the rest; without `qos`, either will do.
    pub fn subscribe(
        &self,
        subject: &Subject<'_>,
        prefix: Option<FilterPrefix<'_>>,
        filter: &str,
        qos: Option<u8>,
    ) -> Ruling<'_> {
        let Some(resources) = &self.profile.resources else { return NO_PERMISSIONS };
        let Some(qos) = qos else {
            let ruling = self.subscribe(subject, prefix, filter, Some(1));
            return if ruling.allowed { ruling } else { self.subscribe(subject, prefix, filter, Some(0)) };
        };
        let queue = format!("mqtt-subscription-{}qos{}", subject.client_id, qos.min(1));
        let needed = [
            ("queue_configure", &resources.configure, queue.as_str()),
            ("queue_write", &resources.write, &queue),
            ("queue_read", &resources.read, &queue),
            ("exchange_read", &resources.read, mqtt_exchange()),
        ];
        if let Some((rule, regex, _)) = needed.into_iter().find(|(_, regex, name)| !allows(regex, name)) {
            return Ruling { allowed: false, rule, regex: Some(regex) };
        }
        let regex = self.profile.mqtt_topics().map(|row| &*row.read);
        let read = |filter: &str| self.topic(subject, "topic_read", regex, || routing_key(filter));
        // RabbitMQ judges a prefix as part of the filter, but here the bare filter selects the messages. Both must pass.
        let bare = read(filter);
        match prefix.filter(|_| bare.allowed) {
            None => bare,
            Some(FilterPrefix::Share(name)) => read(&format!("$share/{name}/{filter}")),
            Some(FilterPrefix::Exclusive) => read(&format!("$exclusive/{filter}")),
            Some(FilterPrefix::Limit(count)) => read(&format!("$limit/{count}/{filter}")),
        }
    }

    /// Whether the user may delete the queue of its client id, as a login must to replace a stored session.
    pub fn may_delete_queue(&self, subject: &Subject<'_>) -> bool {
        let queue = format!("mqtt-subscription-{}qos1", subject.client_id);
        subject.superuser || self.profile.resources.as_ref().is_some_and(|own| allows(&own.configure, &queue))
    }

    fn may_publish(&self, subject: &Subject<'_>, topic: &str) -> bool {
        if self.allowed_topics.iter().filter_map(OnceLock::get).any(|known| **known == *topic) {
            return true;
        }
        let allowed = self.publish(subject, topic).allowed;
        if allowed
            && topic.len() <= REMEMBERED_TOPIC_BYTES_MAX
            && let Some(slot) = self.allowed_topics.iter().find(|slot| slot.get().is_none())
        {
            slot.get_or_init(|| topic.into());
        }
        allowed
    }

    fn topic<'a>(
        &self,
        subject: &Subject<'_>,
        rule: &'static str,
        regex: Option<&'a str>,
        key: impl FnOnce() -> String,
    ) -> Ruling<'a> {
        let variables =
            [("{username}", subject.username), ("{client_id}", subject.client_id), ("{vhost}", &self.profile.vhost)];
        match regex {
            Some(ANYTHING) => Ruling { allowed: true, rule, regex },
            Some(text) => Ruling { allowed: allows(&Pattern::fill(text, &variables), &key()), rule, regex },
            None if self.profile.unrestricted => Ruling { allowed: true, rule: "unrestricted", regex },
            None => Ruling { allowed: false, rule: "no_topic_permissions", regex },
        }
    }
}

impl AccessRules {
    /// Like [`Self::may_publish`], but a user's own permissions replace the configured rules. They yield no [`Grant`].
    pub fn may_publish_with(
        &self,
        subject: &Subject<'_>,
        permissions: Option<&Permissions>,
        topic: &str,
    ) -> Result<Option<Grant>, PublishRefusal> {
        let Some(permissions) = permissions.filter(|_| !subject.superuser) else {
            return self.may_publish(subject, topic).map(Some);
        };
        self.screen_topic(subject, topic)?;
        permissions.may_publish(subject, topic).then_some(None).ok_or(PublishRefusal::NotGranted)
    }

    /// Like [`Self::may_subscribe_split`], but a user's own permissions replace the configured rules. They yield no [`Grant`].
    pub fn may_subscribe_with(
        &self,
        subject: &Subject<'_>,
        permissions: Option<&Permissions>,
        prefix: Option<FilterPrefix<'_>>,
        filter: &str,
        qos: Option<u8>,
    ) -> Result<Option<Grant>, SubscribeRefusal> {
        let Some(permissions) = permissions.filter(|_| !subject.superuser) else {
            return self.may_subscribe_split(subject, prefix, filter).map(Some);
        };
        self.screen_filter(subject, prefix, filter)?;
        let allowed = permissions.subscribe(subject, prefix, filter, qos).allowed;
        allowed.then_some(None).ok_or(SubscribeRefusal::NotGranted)
    }
}

/// `$SYS` describes other clients. RabbitMQ has nothing there, so no regex was written with it in mind.
pub(crate) fn is_system(topic: &str) -> bool {
    topic == "$SYS" || topic.starts_with("$SYS/")
}

fn routing_key(topic: &str) -> String {
    let key = topic.replace('/', ".");
    if key.contains('+') { key.replace('+', "*") } else { key }
}

#[cfg(test)]
mod tests;
