//! Commands with ordinary settings.

use ciqadamq_core::Routing;
use ciqadamq_session_state::*;

pub const GROUP: RaftGroupId = RaftGroupId(7);
pub const Q0: QoS = QoS::AtMostOnce;
pub const Q1: QoS = QoS::AtLeastOnce;
pub const Q2: QoS = QoS::ExactlyOnce;
pub const LOST: Detach = Detach { publish_will: true, expiry_secs: None, truncate: false };
pub const LIMITS: Limits = Limits {
    queue_messages: 1000,
    queue_bytes: 0,
    store_messages: 0,
    store_bytes: 0,
    retained_per_user: 0,
    store_memory: MemoryLimit::None,
};
pub const NONE: [&str; 0] = [];
pub const HOUR: Millis = 3_600_000;

pub fn owner(username: &str, login: u64) -> Owner {
    Owner { username: username.into(), userid: Some(username.into()), login: ciqadamq_core::Revision(login) }
}

pub fn persistent(client_id: &str) -> Attach {
    Attach {
        client_id: client_id.into(),
        owner: owner("user", 1),
        claim: None,
        clean_start: false,
        expiry_secs: 7200,
        will: None,
        details: Blob::default(),
        window: 100.try_into().unwrap(),
        window_bytes: u64::MAX,
        sessions_max: 0,
    }
}

pub fn clean(client_id: &str) -> Attach {
    Attach { clean_start: true, expiry_secs: 0, ..persistent(client_id) }
}

pub fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

pub fn expiring_device(client_id: &str, userid: &str) -> Attach {
    Attach { owner: owner(userid, 1), ..persistent(client_id) }
}

pub fn sized(topic: &str, text: &str, size: u32) -> Message {
    Message { size: size.try_into().unwrap(), ..message(topic, Q1, text) }
}

pub fn listed(userids: &[&str]) -> Vec<ListedUser> {
    let user = |userid: &&str| ListedUser { userid: (*userid).into(), is_reached_directly: false, members: Vec::new() };
    userids.iter().map(user).collect()
}

/// A message without an expiry of its own.
pub fn lasting(topic: &str, text: &str) -> Message {
    Message { expiry_secs: u32::MAX, ..message(topic, Q1, text) }
}

pub fn will(text: &str, delay_secs: u32) -> Option<Will> {
    Some(Will { delay_secs, content: text.as_bytes().into() })
}

/// A message that counts as 10 bytes.
pub fn message(topic: &str, qos: QoS, text: &str) -> Message {
    Message {
        topic: topic.into(),
        qos,
        retain: Retain::No,
        publisher: "publisher".into(),
        expiry_secs: 7200,
        size: 10.try_into().unwrap(),
        content: text.as_bytes().into(),
        audience: Audience::All,
        members: Vec::new(),
    }
}

pub fn retained(topic: &str, text: &str) -> Message {
    Message { retain: Retain::Set { expiry_secs: 60, owner: Some(owner("user", 1)) }, ..message(topic, Q1, text) }
}

pub fn subscription(filter: &str, qos: QoS) -> Subscription {
    use ciqadamq_core::FilterPrefix;
    let (prefix, filter) = ciqadamq_core::split_prefix(filter).unwrap();
    let (share, limit) = match prefix {
        Some(FilterPrefix::Share(name)) => (Some(name.into()), None),
        Some(FilterPrefix::Exclusive) => (None, Some(1)),
        Some(FilterPrefix::Limit(limit)) => (None, Some(limit as u32)),
        None => (None, None),
    };
    let options = Options { qos, limit, is_v5: true, ..Options::default() };
    Subscription { key: SubscriptionKey { filter: filter.into(), share }, options }
}

/// Version 1 stores none of these facts.
pub const CLIENT: Client = Client { receive_max: std::num::NonZeroU16::MAX, is_superuser: false, token: None };

/// A message from an AMQP client that only queues take.
pub fn from_amqp(message: Message, routing: Routing, expiry_millis: Option<u64>, priority: u8) -> Publication {
    let from_amqp = Some(FromAmqp { routing, expiry_millis, priority });
    Publication { from_amqp, skips_sessions: true, ..Publication::new(message) }
}

/// The node's calls with the arguments that most tests need.
pub trait Shorthands {
    /// Connects as under version 1.
    fn attach(&mut self, attach: Attach) -> Result<ConnectionId, ProposeError>;
    fn publish(&mut self, version: u16, id: ConnectionId, publication: Publication) -> Result<u64, ProposeError>;
    fn submit(&mut self, command: Command) -> Result<u64, ProposeError>;
    fn submit_operation(&mut self, operation: Operation) -> Result<u64, ProposeError>;
}

impl Shorthands for Node {
    fn attach(&mut self, attach: Attach) -> Result<ConnectionId, ProposeError> {
        self.connect(1, attach, None, CLIENT)
    }

    fn publish(&mut self, version: u16, id: ConnectionId, publication: Publication) -> Result<u64, ProposeError> {
        self.propose_message(version, Submitter::Connection(id), Some(id), publication, None)
    }

    fn submit(&mut self, command: Command) -> Result<u64, ProposeError> {
        self.propose(Submitter::Node, command, Identities::default())
    }

    fn submit_operation(&mut self, operation: Operation) -> Result<u64, ProposeError> {
        self.propose_operation(Submitter::Node, operation, Identities::default())
    }
}
