//! The chat's messages. A letter goes from a phone to the backend, and one of the workers forwards it to its recipients.

/// The User Property or header that holds a list of userids.
pub const LIST: &str = "x-userids";
/// The User Property that an app's tracing library adds. Its value is the letter's id.
pub const TRACE: &str = "traceparent";
pub const TEXT_BYTES: usize = 120;

/// One of the backend's three queues with its workers. Each gets every letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Backend {
    Mqtt,
    Amqp,
    Kafka,
}

impl Backend {
    pub const ALL: [Self; 3] = [Self::Mqtt, Self::Amqp, Self::Kafka];
}

/// The userids of a letter's recipients.
#[derive(Debug, Clone)]
pub enum Address {
    Person(String),
    Room(Vec<String>),
}

impl Address {
    pub fn userids(&self) -> &[String] {
        match self {
            Self::Person(userid) => std::slice::from_ref(userid),
            Self::Room(members) => members,
        }
    }

    /// The topic that the backend publishes to.
    pub fn topic(&self) -> String {
        match self {
            Self::Person(userid) => self.topic_of(userid),
            Self::Room(_) => self.topic_of("{userid}"),
        }
    }

    /// The topic on which a recipient gets the letter.
    pub fn topic_of(&self, userid: &str) -> String {
        match self {
            Self::Person(_) => format!("chat/{userid}/inbox"),
            Self::Room(_) => format!("chat/{userid}/room"),
        }
    }

    /// The value of [`LIST`] that the backend sets.
    pub fn list(&self) -> Option<String> {
        matches!(self, Self::Room(_)).then(|| self.userids().join(","))
    }
}

/// A letter before the ledger has numbered it.
#[derive(Debug, Clone)]
pub struct Draft {
    pub to: Address,
    pub bytes: usize,
    /// The backend that forwards it. The others only record it.
    pub via: Backend,
    /// The value of a property [`LIST`] that the sender's app sets for its own purposes.
    pub own_list: Option<String>,
}

#[derive(Debug)]
pub struct Letter {
    pub id: usize,
    pub draft: Draft,
    /// Whether the sender adds [`TRACE`], for which it needs MQTT 5.
    pub is_traced: bool,
}

impl Letter {
    /// The id, repeated with spaces up to the letter's size.
    pub fn payload(&self) -> Vec<u8> {
        let word = format!("{} ", self.id);
        word.repeat(self.draft.bytes / word.len()).into_bytes()
    }

    /// The id that a payload starts with.
    pub fn id_in(payload: &[u8]) -> Option<usize> {
        let word = payload.split(|byte| *byte == b' ').next()?;
        str::from_utf8(word).ok()?.parse().ok()
    }
}
