//! A RabbitMQ user's rights to exchanges, bindings and dead-lettering.

use super::{NO_PERMISSIONS, Permissions, ResourceAccess, Ruling};
use crate::pattern::ANYTHING;
use crate::{
    Binding, Destination, ExchangeName, ExchangeRequest, QueueRequest, Subject, TopicPermissions, swap_mqtt_exchange,
};

/// The usual ways to write a regex that allows every key or name. `.+` is not one, because a key may be empty.
const UNLIMITED: [&str; 7] = [ANYTHING, "^.*", ".*$", "^.*$", "(.*)", "^(.*)$", "^"];

impl Permissions {
    /// Whether the user is known to have the configure permission on every queue and exchange.
    pub fn may_configure_all(&self) -> bool {
        self.profile.resources.as_ref().is_some_and(|own| UNLIMITED.contains(&&*own.configure))
    }

    /// Judges reading all messages of all queues and exchanges whose names match a policy's pattern.
    ///
    /// A user needs that to send those messages elsewhere. If its read permission is limited, the pattern must equal
    /// its read regex, because no other pattern is known to stay within that.
    pub fn read_everything_in(&self, pattern: &str) -> Ruling<'_> {
        let Some(resources) = &self.profile.resources else { return NO_PERMISSIONS };
        let is_unlimited = |regex: &str| UNLIMITED.contains(&regex);
        if let Some(row) = self.profile.topics.iter().find(|row| !is_unlimited(&row.read)) {
            return Ruling { allowed: false, rule: "all_topics_read", regex: Some(&row.read) };
        }
        if self.row(&ExchangeName::Mqtt).is_none() && !self.profile.unrestricted {
            return Ruling { allowed: false, rule: "no_topic_permissions", regex: None };
        }
        let allowed = is_unlimited(&resources.read) || !pattern.is_empty() && *resources.read == *pattern;
        Ruling { allowed, rule: "all_queues_read", regex: Some(&resources.read) }
    }

    /// Judges a publish to an exchange.
    pub fn write_to(&self, subject: &Subject<'_>, exchange: &ExchangeName, key: &str) -> Ruling<'_> {
        if *exchange == ExchangeName::Mqtt {
            return self.write(subject, || key.into());
        }
        let ruling = self.resource(ResourceAccess::Write, exchange.resource());
        match self.row(exchange).filter(|_| ruling.allowed) {
            Some(row) => self.topic(subject, "topic_write", Some(&row.write), || key.into()),
            None => ruling,
        }
    }

    /// Judges a request that changes a queue or takes its messages. `None` if the request needs no right.
    pub fn queue_request(&self, subject: &Subject<'_>, queue: &str, request: &QueueRequest) -> Option<Ruling<'_>> {
        let on_queue = |access| self.resource(access, queue);
        Some(match request {
            QueueRequest::Inspect | QueueRequest::Cancel => return None,
            QueueRequest::Declare(_) | QueueRequest::Delete { .. } => on_queue(ResourceAccess::Configure),
            QueueRequest::DeclareWith(declaration) => {
                self.declaration(queue, declaration.dead_lettering.as_ref().map(|target| &target.exchange))
            }
            // Each dead letter is judged by its key when it enters the MQTT exchange.
            QueueRequest::DeclareFully(_, Some(target), _) if target.exchange == ExchangeName::Mqtt => {
                on_queue(ResourceAccess::Configure)
                    .and(|| on_queue(ResourceAccess::Read))
                    .and(|| self.resource(ResourceAccess::Write, target.exchange.resource()))
            }
            QueueRequest::DeclareFully(_, target, _) => {
                self.declaration(queue, target.as_ref().map(|target| &target.exchange))
            }
            QueueRequest::Purge | QueueRequest::Consume { .. } | QueueRequest::Get => on_queue(ResourceAccess::Read),
            QueueRequest::Bind(key) | QueueRequest::Unbind(key) => {
                self.binding(subject, &Destination::Queue(queue.into()), &Binding::to_mqtt(key))
            }
            QueueRequest::BindTo(binding) | QueueRequest::UnbindFrom(binding) => {
                self.binding(subject, &Destination::Queue(queue.into()), binding)
            }
        })
    }

    /// Judges a change to an exchange.
    pub fn exchange_request(
        &self,
        subject: &Subject<'_>,
        name: &ExchangeName,
        request: &ExchangeRequest,
    ) -> Ruling<'_> {
        match request {
            ExchangeRequest::Declare(settings) => self.declaration(name.resource(), settings.alternate.as_ref()),
            ExchangeRequest::Delete { .. } => self.resource(ResourceAccess::Configure, name.resource()),
            ExchangeRequest::Bind(binding) | ExchangeRequest::Unbind(binding) => {
                self.binding(subject, &Destination::Exchange(name.clone()), binding)
            }
        }
    }

    /// Judges the declaration of a queue or an exchange that may pass its messages on to `next`.
    fn declaration(&self, name: &str, next: Option<&ExchangeName>) -> Ruling<'_> {
        let configure = self.resource(ResourceAccess::Configure, name);
        match next {
            Some(next) => {
                configure.and(|| self.resource(ResourceAccess::Read, name)).and(|| self.write_every_key(next))
            }
            None => configure,
        }
    }

    fn binding(&self, subject: &Subject<'_>, destination: &Destination, binding: &Binding) -> Ruling<'_> {
        let write = match destination {
            Destination::Queue(name) => self.resource(ResourceAccess::Write, name),
            Destination::Exchange(name) => self.write_every_key(name),
        };
        write.and(|| self.read_from(subject, &binding.source, &binding.key))
    }

    fn read_from(&self, subject: &Subject<'_>, exchange: &ExchangeName, key: &str) -> Ruling<'_> {
        if *exchange == ExchangeName::Mqtt {
            return self.read(subject, key);
        }
        let ruling = self.resource(ResourceAccess::Read, exchange.resource());
        match self.row(exchange).filter(|_| ruling.allowed) {
            Some(row) => self.topic(subject, "topic_read", Some(&row.read), || key.into()),
            None => ruling,
        }
    }

    /// Judges publishing with every routing key. A user needs that to forward messages, which can have any key.
    pub fn write_every_key(&self, exchange: &ExchangeName) -> Ruling<'_> {
        let ruling = self.resource(ResourceAccess::Write, exchange.resource());
        match self.row(exchange) {
            _ if !ruling.allowed => ruling,
            Some(row) => {
                Ruling { allowed: UNLIMITED.contains(&&*row.write), rule: "all_topics_write", regex: Some(&row.write) }
            }
            None if *exchange == ExchangeName::Mqtt && !self.profile.unrestricted => {
                Ruling { allowed: false, rule: "no_topic_permissions", regex: None }
            }
            None => ruling,
        }
    }

    fn row(&self, exchange: &ExchangeName) -> Option<&TopicPermissions> {
        let name = swap_mqtt_exchange(exchange.resource());
        self.profile.topics.iter().find(|row| row.exchange == name)
    }
}

impl Ruling<'_> {
    /// The first refusal, or else the last ruling.
    fn and(self, next: impl FnOnce() -> Self) -> Self {
        if self.allowed { next() } else { self }
    }
}
