//! The requests that RabbitMQ's HTTP backend makes for an action, and the meaning of a response. No I/O.

use std::net::IpAddr;

use ciqadamq_core::ResourceAccess::{self, Configure, Read, Write};
use ciqadamq_core::{FilterPrefix, ServiceAction};
use form_urlencoded::{Serializer, byte_serialize};

/// The endpoint of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Path {
    User,
    Vhost,
    Resource,
    Topic,
}

/// One request to the service. The type has no `Debug`, because the fields can include a password.
pub(crate) struct Request {
    pub(crate) path: Path,
    /// The fields, as `application/x-www-form-urlencoded`.
    pub(crate) form: String,
}

/// What a response says.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ServiceVerdict {
    /// The tags are in lower case, with spaces between them.
    Allow {
        tags: String,
    },
    Deny,
}

/// The fields that all requests of one login have in common.
pub(crate) struct Caller {
    pub(crate) username: String,
    /// `None` for an AMQP connection.
    pub(crate) client_id: Option<String>,
    pub(crate) vhost: String,
    /// The exchange of MQTT topics.
    pub(crate) exchange: String,
    /// The user's tags, from the service's response to the password check.
    pub(crate) tags: String,
}

impl Path {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Vhost => "vhost",
            Self::Resource => "resource",
            Self::Topic => "topic",
        }
    }

    pub(crate) fn is_for_login(self) -> bool {
        matches!(self, Self::User | Self::Vhost)
    }
}

impl ServiceVerdict {
    /// Reads the body of a successful response. `None` if it is no verdict, like the page of a proxy.
    pub(crate) fn parse(path: Path, body: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(body).to_ascii_lowercase();
        if text.split_ascii_whitespace().next()? == "deny" {
            return Some(Self::Deny);
        }
        // Some services write their list of tags as `allow[management]`.
        let starts_tags = |next: char| next.is_ascii_whitespace() || next == '[';
        let rest =
            text.trim_ascii().strip_prefix("allow").filter(|rest| rest.chars().next().is_none_or(starts_tags))?;
        let tags = rest.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        // As in RabbitMQ, only the response to a password may say more than `allow`.
        Some(if path == Path::User || tags.is_empty() { Self::Allow { tags } } else { Self::Deny })
    }
}

impl Caller {
    /// The request that checks a password, which need not be text.
    pub(crate) fn login(&self, password: &[u8]) -> Request {
        let mut fields = Serializer::new(String::new());
        fields.append_pair("username", &self.username);
        // AMQP names its virtual host only after the login.
        if let Some(client_id) = &self.client_id {
            fields.append_pair("vhost", &self.vhost).append_pair("client_id", client_id);
        }
        let mut form = fields.finish() + "&password=";
        form.extend(byte_serialize(password));
        Request { path: Path::User, form }
    }

    /// The requests that must all be allowed. `None` for an action that the protocol cannot express.
    pub(crate) fn requests(&self, action: ServiceAction<'_>) -> Option<Vec<Request>> {
        Some(match action {
            ServiceAction::Connect(address) => vec![self.connect(address)],
            ServiceAction::Publish(topic) => vec![
                self.resource("exchange", &self.exchange, Write),
                self.topic(&self.exchange, &routing_key(topic), Write),
            ],
            ServiceAction::Subscribe { prefix, filter, qos } => self.subscribe(prefix, filter, qos)?,
            ServiceAction::ReplaceSession => vec![self.resource("queue", &self.session_queue(1)?, Configure)],
            ServiceAction::Queue(access, name) => vec![self.resource("queue", name, access)],
            ServiceAction::Exchange(access, name) => vec![self.resource("exchange", name, access)],
            ServiceAction::Key { access, exchange, key } => vec![self.topic(exchange, key, access)],
        })
    }

    fn connect(&self, address: Option<IpAddr>) -> Request {
        let ip = address.map(|address| address.to_canonical().to_string()).unwrap_or_default();
        self.request(Path::Vhost, &[("ip", &ip)], "client_id")
    }

    /// The requests for a subscription. For one, RabbitMQ declares a queue, binds it and consumes from it.
    fn subscribe(&self, prefix: Option<FilterPrefix<'_>>, filter: &str, qos: u8) -> Option<Vec<Request>> {
        let queue = self.session_queue(qos)?;
        let binding = |filter: &str| self.topic(&self.exchange, &routing_key(filter), Read);
        let mut requests = vec![
            self.resource("queue", &queue, Configure),
            self.resource("queue", &queue, Write),
            self.resource("exchange", &self.exchange, Read),
            binding(filter),
            self.resource("queue", &queue, Read),
        ];
        // RabbitMQ takes a prefix as part of the filter, but here the bare filter selects the messages. Both must pass.
        requests.extend(prefix.map(|prefix| match prefix {
            FilterPrefix::Share(name) => binding(&format!("$share/{name}/{filter}")),
            FilterPrefix::Exclusive => binding(&format!("$exclusive/{filter}")),
            FilterPrefix::Limit(count) => binding(&format!("$limit/{count}/{filter}")),
        }));
        Some(requests)
    }

    /// RabbitMQ gives a session one queue for QoS 0 and one for the rest.
    fn session_queue(&self, qos: u8) -> Option<String> {
        Some(format!("mqtt-subscription-{}qos{}", self.client_id.as_ref()?, qos.min(1)))
    }

    fn resource(&self, kind: &str, name: &str, access: ResourceAccess) -> Request {
        let fields = [("resource", kind), ("name", name), ("permission", permission(access))];
        self.request(Path::Resource, &fields, "client_id")
    }

    fn topic(&self, exchange: &str, key: &str, access: ResourceAccess) -> Request {
        let fields = [
            ("resource", "topic"),
            ("name", exchange),
            ("permission", permission(access)),
            ("routing_key", key),
            ("variable_map.username", &self.username),
            ("variable_map.vhost", &self.vhost),
        ];
        self.request(Path::Topic, &fields, "variable_map.client_id")
    }

    fn request(&self, path: Path, own_fields: &[(&str, &str)], client_id_field: &str) -> Request {
        let mut fields = Serializer::new(String::new());
        fields.append_pair("username", &self.username);
        fields.append_pair("vhost", &self.vhost);
        fields.extend_pairs(own_fields);
        fields.append_pair("tags", &self.tags);
        if let Some(client_id) = &self.client_id {
            fields.append_pair(client_id_field, client_id);
        }
        Request { path, form: fields.finish() }
    }
}

fn permission(access: ResourceAccess) -> &'static str {
    match access {
        Configure => "configure",
        Write => "write",
        Read => "read",
    }
}

fn routing_key(topic: &str) -> String {
    topic.replace('/', ".").replace('+', "*")
}

#[cfg(test)]
mod tests;
